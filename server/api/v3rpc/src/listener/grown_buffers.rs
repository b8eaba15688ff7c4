//! Charges a client for what hyper and h2 keep after large headers or a burst of calls. They never shrink a buffer, so the
//! charge lasts as long as the connection.

use std::io;
use std::rc::Rc;

use http::HeaderMap;
use kvorum_member::StandingMemory;

use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::limits::backlog::BacklogItem;

/// Growth that the charge of every connection includes, in bytes.
const COVERED_BYTES: usize = 16 * 1024;

/// Charge of one connection.
pub(crate) struct GrownBuffers {
    cx: Rc<IoContext>,
    info: Rc<ConnectionInfo>,
    /// Growth that is paid for, in bytes.
    bytes: usize,
    held: Vec<StandingMemory>,
    /// Growth for which the client had no room. It slows the client's calls until the connection has closed.
    excess: Vec<BacklogItem>,
}

impl GrownBuffers {
    pub(crate) fn new(cx: &Rc<IoContext>, info: &Rc<ConnectionInfo>) -> Self {
        Self {
            cx: Rc::clone(cx),
            info: Rc::clone(info),
            bytes: COVERED_BYTES,
            held: Vec::new(),
            excess: Vec::new(),
        }
    }

    /// Raises the charge to at least `total_bytes`. Fails if that or an earlier growth did not fit; close the connection then.
    pub(crate) fn cover(&mut self, total_bytes: usize) -> io::Result<()> {
        if total_bytes > self.bytes {
            // In large steps, because each one takes the pool's lock.
            let more_bytes = (total_bytes - self.bytes).max(self.bytes / 2);
            self.bytes += more_bytes;

            let (client, origin) = (
                &self.info.limiter.memory,
                self.info.origin(&HeaderMap::new()),
            );
            match (self.cx.handle).hold_reserved_memory(client, &origin, more_bytes) {
                Ok(memory) => self.held.push(memory),
                Err(_) => self.excess.push(self.info.small_calls.hold(more_bytes)),
            }
        }

        if self.excess.is_empty() {
            Ok(())
        } else {
            Err(io::ErrorKind::OutOfMemory.into())
        }
    }
}
