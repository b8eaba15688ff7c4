//! The keys with a prefix and all their later changes, across failovers, compactions and restores.
//!
//! Each connection starts with a linearizable read of all keys. Nothing cheaper shows that a member continues the history that the
//! feed has sent: after its disk was reverted, the cluster has the same ID and soon the same revisions. Each connection also reads
//! the certificate files again, and so picks up renewed ones.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest};
use kvorum_proto::mvccpb::event::EventType;
use kvorum_proto::mvccpb::{Event, KeyValue};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use crate::client::connection::first_responding;
use crate::client::endpoint::Endpoint;
use crate::client::error::{CallError, ConnectError};
use crate::commands::keys::prefix_end;
use crate::commands::watch::{self, requiring_leader};
use crate::failure::Failure;
use crate::session::{Client, Credentials};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of the pings, without which a watch would stay on a frozen or unreachable member.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
/// Delay before the first attempt to reconnect. It doubles up to the maximum, which keeps a wrong password below the
/// default limit of failed logins.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);
/// Size that a page of keys aims for, in bytes.
const PAGE_BYTES: usize = 256 * 1024;
const PAGE_KEYS_MAX: usize = 128;

/// One step of a feed.
pub struct FeedUpdate {
    /// True if the feed starts over, so that all earlier updates are void.
    pub is_reset: bool,
    pub events: Vec<Event>,
    /// The revision that all updates so far add up to; `None` while the feed has read only some of the keys.
    pub revision: Option<i64>,
    /// The member that has sent it.
    pub member: Option<Endpoint>,
}

/// Updates, and the failures between them, after each of which the feed reconnects. Dropping it stops the feed.
pub type Feed = mpsc::Receiver<Result<FeedUpdate, Failure>>;

/// Starts the feed of a prefix that is not empty. Requires a runtime.
///
/// If a read finds no key that `counts`, the deletions that the history still has follow it. They show whether the keys were
/// deleted, or whether this cluster has never had them.
pub fn follow_prefix(
    mut endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    prefix: &[u8],
    counts: impl Fn(&KeyValue) -> bool + Send + Sync + 'static,
) -> Feed {
    for endpoint in &mut endpoints {
        endpoint.keep_alive = Some(KEEP_ALIVE);
    }

    let (updates, feed) = mpsc::channel(1);
    let reader = Reader {
        endpoints,
        user,
        prefix: Bytes::copy_from_slice(prefix),
        counts: Box::new(counts),
        delay: RETRY_DELAY_MIN,
        updates: updates.clone(),
    };
    tokio::spawn(async move {
        tokio::select! {
            () = updates.closed() => {}
            () = reader.run() => {}
        }
    });
    feed
}

struct Reader {
    /// In the order of the next attempt, so the current member is last.
    endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    prefix: Bytes,
    /// Returns `true` for a key that the receiver uses.
    counts: Box<dyn Fn(&KeyValue) -> bool + Send + Sync>,
    /// Delay before the next attempt to reconnect.
    delay: Duration,
    updates: mpsc::Sender<Result<FeedUpdate, Failure>>,
}

impl Reader {
    async fn run(mut self) {
        loop {
            let Err(failure) = self.follow_one_member().await;
            self.send(Err(failure)).await;

            tokio::time::sleep(self.delay).await;
            self.delay = RETRY_DELAY_MAX.min(2 * self.delay);
        }
    }

    async fn follow_one_member(&mut self) -> Result<Infallible, Failure> {
        let client = self.connect().await?;

        loop {
            let (revision, has_keys) = self.read_all(&client).await?;
            let mut start = if has_keys { revision + 1 } else { 1 };

            // The earlier deletions begin at the oldest revision that is left. A later compaction has removed changes.
            while start <= revision + 1 {
                start = self.watch_until_compacted(&client, start, revision).await?;
            }
        }
    }

    async fn connect(&mut self) -> Result<Client, Failure> {
        let connected = first_responding(&self.endpoints, CONNECT_TIMEOUT).await;
        let (position, connection) = connected.map_err(describe_unreachable)?;
        self.endpoints.rotate_left(position + 1);

        Client::new(connection).log_in(self.user.clone()).await
    }

    /// Sends all keys of the latest revision, in pages. Returns that revision, and whether any of the keys counts.
    async fn read_all(&self, client: &Client) -> Result<(i64, bool), Failure> {
        let mut request = RangeRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            limit: 1,
            ..RangeRequest::default()
        };
        let mut has_keys = false;

        loop {
            let page = range(client, request.clone()).await?;
            let is_reset = request.revision == 0;
            if is_reset {
                request.revision = page.header.as_ref().map_or(0, |header| header.revision);
            }
            has_keys |= page.kvs.iter().any(&self.counts);

            let next = page.kvs.last().filter(|_| page.more);
            if let Some(last) = next {
                request.key = [&last.key[..], b"\0"].concat().into();
                request.limit = next_page_keys(&page);
            }

            let revision = next.is_none().then_some(request.revision);
            let events = page.kvs.into_iter().map(put).collect();
            self.send_update(is_reset, events, revision).await;
            if let Some(revision) = revision {
                return Ok((revision, has_keys));
            }
        }
    }

    /// Sends the changes after `read_revision`, and the deletions from `start` on. A response never ends within a revision.
    ///
    /// Returns the oldest revision that a compaction has left.
    async fn watch_until_compacted(
        &mut self,
        client: &Client,
        start: i64,
        read_revision: i64,
    ) -> Result<i64, Failure> {
        let create = WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            start_revision: start,
            ..WatchCreateRequest::default()
        };
        let mut responses = watch::open(client, create).await?;
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);

        while let Some(mut response) = client.next(&mut responses).await? {
            if response.compact_revision != 0 {
                return Ok(response.compact_revision.max(start + 1));
            }
            if response.canceled {
                // If the permission was revoked, the next read reports that.
                return Err(Failure::transient(response.cancel_reason));
            }

            self.delay = RETRY_DELAY_MIN;
            let events = &mut response.events;
            events.retain(|event| {
                revision_of(event) > read_revision || event.r#type() == EventType::Delete
            });
            if let Some(last) = events.last() {
                let revision = read_revision.max(revision_of(last));
                self.send_update(false, response.events, Some(revision))
                    .await;
            }
        }
        Err(Failure::transient("the member has ended the watch"))
    }

    async fn send_update(&self, is_reset: bool, events: Vec<Event>, revision: Option<i64>) {
        let update = FeedUpdate {
            is_reset,
            events,
            revision,
            member: self.endpoints.last().cloned(),
        };
        self.send(Ok(update)).await;
    }

    async fn send(&self, update: Result<FeedUpdate, Failure>) {
        // Without a receiver, the task is about to end.
        let _ = self.updates.send(update).await;
    }
}

async fn range(client: &Client, request: RangeRequest) -> Result<RangeResponse, Failure> {
    let request = requiring_leader(request);
    let response = client.kv().range(request).await;

    // A compaction between two pages, or a busy member, is no fault of this client.
    let response = response.map_err(|status| match status.code() {
        Code::OutOfRange | Code::ResourceExhausted => Status::unavailable(status.message()),
        _ => status,
    });
    client.wait(std::future::ready(response)).await
}

/// Returns the limit for the page after this one. A request cannot limit the bytes, so this assumes similar values.
fn next_page_keys(page: &RangeResponse) -> i64 {
    let fitting = PAGE_BYTES * page.kvs.len() / page.encoded_len();
    fitting.min(2 * page.kvs.len()).clamp(1, PAGE_KEYS_MAX) as i64
}

fn put(kv: KeyValue) -> Event {
    Event {
        r#type: EventType::Put.into(),
        kv: Some(kv),
        prev_kv: None,
    }
}

fn describe_unreachable(errors: Vec<ConnectError>) -> Failure {
    let is_invalid_file = |error: &ConnectError| matches!(error, ConnectError::TlsConfig(_));
    match errors.iter().find(|error| is_invalid_file(error)) {
        Some(error) => Failure::error(error),
        None => Failure::transient(CallError::Unreachable(errors)),
    }
}
