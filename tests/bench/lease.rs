//! Keep-alive load: one lease and one stream per slot. The next keep-alive is sent after the response to the last one.

use anyhow::{Result, bail};

use crate::{
    call_stats::CallStats,
    check,
    http2_client::{Connection, ConnectionId, Event, LoadDriver, Nanos, Path, SlotId},
    response::{self, LeaseId},
    template,
};

/// Long enough that no lease expires during a run.
const TTL_SECONDS: i64 = 3600;

#[derive(Clone, Default)]
struct Holder {
    /// Zero until granted.
    lease: LeaseId,
    streaming: bool,
    sent: Nanos,
}

pub(crate) struct Leases {
    pub(crate) stats: CallStats,
    check: bool,
    grant: Path,
    keep_alive: Path,
    holders: Vec<Vec<Holder>>,
}

impl Leases {
    pub(crate) fn new(check: bool, slots: &[u32]) -> Result<Self> {
        Ok(Self {
            stats: CallStats::new()?,
            check,
            grant: Path::new("/etcdserverpb.Lease/LeaseGrant"),
            keep_alive: Path::new("/etcdserverpb.Lease/LeaseKeepAlive"),
            holders: slots
                .iter()
                .map(|slots| vec![Holder::default(); *slots as usize])
                .collect(),
        })
    }

    fn send(&mut self, at: ConnectionId, slot: SlotId, on: &mut Connection, now: Nanos) {
        let holder = &mut self.holders[at.index()][slot.index()];
        let message = template::lease_keep_alive(holder.lease);
        if holder.streaming {
            on.send(slot, &message);
        } else {
            on.call(slot, &self.keep_alive, &message, false);
            holder.streaming = true;
        }

        holder.sent = now;
        self.stats.in_flight += 1;
    }
}

impl LoadDriver for Leases {
    fn begin(&mut self, _: ConnectionId, slot: SlotId, on: &mut Connection, _: Nanos) {
        on.call(slot, &self.grant, &template::lease_grant(TTL_SECONDS), true);
        self.stats.in_flight += 1;
    }

    fn take(
        &mut self,
        at: ConnectionId,
        on: &mut Connection,
        event: Event,
        now: Nanos,
    ) -> Result<()> {
        match event {
            Event::Message { slot, span } => {
                let holder = &mut self.holders[at.index()][slot.index()];
                let bytes = on.bytes(&span);
                if !holder.streaming {
                    holder.lease = response::lease_grant(bytes)?;
                    return Ok(());
                }

                let mut result = response::lease_keep_alive(bytes, holder.lease);
                if self.check {
                    let full = check::lease_keep_alive(bytes, holder.lease);
                    result = check::compare(result, full);
                }

                self.stats.in_flight -= 1;
                match result {
                    Ok(()) => self.stats.record(now.since(holder.sent)),
                    Err(error) => self.stats.fail(&format!("{error:#}")),
                }

                if self.stats.should_continue() {
                    self.send(at, slot, on, now);
                }
            }
            Event::End { slot, outcome } => {
                let holder = &self.holders[at.index()][slot.index()];
                match outcome {
                    Err(text) => bail!("lease call ended: {text}"),
                    Ok(()) if holder.streaming => bail!("server ended a keep-alive stream"),
                    Ok(()) => {}
                }
                self.stats.in_flight -= 1;
                self.send(at, slot, on, now);
            }
        }
        Ok(())
    }
}
