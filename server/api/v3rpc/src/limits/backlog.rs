//! Small items that a connection or a stream holds for its client, charged until each is dropped.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use kvorum_core::buffers::{Backlog, BufferAccount, Need};

/// Backlog that the parts of one connection share.
#[derive(Clone, Debug)]
pub(crate) struct SharedBacklog(Rc<RefCell<State>>);

#[derive(Debug)]
struct State {
    backlog: Backlog,
    /// Task that waits for an item to be dropped.
    waiter: Option<Waker>,
}

impl SharedBacklog {
    /// Creates an empty backlog, of which `free_bytes` are never charged.
    pub(crate) fn new(account: &Arc<BufferAccount>, free_bytes: usize) -> Self {
        Self(Rc::new(RefCell::new(State {
            backlog: Backlog::new(account, free_bytes),
            waiter: None,
        })))
    }

    /// Returns the size of all items, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.borrow().backlog.bytes()
    }

    /// Returns `true` if another small item fits.
    pub(crate) fn has_room(&self, need: Need) -> bool {
        self.0.borrow().backlog.has_room(need)
    }

    /// Ready once the client has room to spare, or has taken most items.
    pub(crate) fn poll_room(&self, task: &Context<'_>) -> Poll<()> {
        if self.has_room(Need::Ahead) {
            return Poll::Ready(());
        }

        self.0.borrow_mut().waiter = Some(task.waker().clone());
        Poll::Pending
    }

    /// Adds an item, even beyond the budget.
    pub(crate) fn hold(&self, bytes: usize) -> BacklogItem {
        self.0.borrow_mut().backlog.add(bytes);
        self.item(bytes)
    }

    /// Adds an item, unless that is more than the client may have.
    pub(crate) fn try_hold(&self, bytes: usize) -> Option<BacklogItem> {
        let fits = self.0.borrow_mut().backlog.try_add(bytes, Need::Next);
        fits.then(|| self.item(bytes))
    }

    fn item(&self, bytes: usize) -> BacklogItem {
        BacklogItem {
            backlog: self.clone(),
            bytes,
        }
    }
}

/// Memory of one item. Released on drop.
#[derive(Debug)]
pub(crate) struct BacklogItem {
    backlog: SharedBacklog,
    bytes: usize,
}

impl Drop for BacklogItem {
    fn drop(&mut self) {
        let mut state = self.backlog.0.borrow_mut();
        state.backlog.remove(self.bytes);
        if let Some(waiter) = state.waiter.take() {
            waiter.wake();
        }
    }
}
