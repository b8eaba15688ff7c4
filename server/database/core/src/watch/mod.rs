//! Watches: every change of an interval is delivered once, in order, and in whole revisions. (etcd:
//! server/storage/mvcc/watchable_store.go, watcher_group.go)
//!
//! A `WatchHub` serves the streams of one I/O thread. The replica publishes each apply pass to every hub. Watchers at
//! the latest revision (*synced*) are grouped by selector, and the events of each group are encoded once. A watcher
//! that starts in the past, or whose client reads too slowly, is *unsynced*: it reads history until it reaches the
//! latest revision.
//!
//! Queued responses are charged to their client's [buffers](crate::buffers). A watcher whose client may have no more becomes
//! unsynced too, and continues with fewer revisions at a time, or with pieces of one.
//!
//! Start reading at [`WatchHub::publish`] for synced watchers and [`WatchHub::sync_watchers`] for unsynced ones.

mod authorization;
mod blocked;
mod event_buffer;
mod event_encoding;
mod group;
mod history;
mod hub;
mod requests;
mod stream;
mod transfer;

#[cfg(test)]
mod tests;

pub use group::WatcherKey;
pub use history::{HistoryPage, HistoryReader, missing_history};
pub use hub::{
    EventBatch, HubStatus, StreamStatus, WatchHub, WatchResponseHeader, WatcherLag, WatcherStatus,
    watcher_bytes,
};
pub use stream::{StreamId, WatchFrame};
