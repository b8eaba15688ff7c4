//! The keys with a prefix and all their later changes, across failovers, compactions and restores.
//!
//! Each connection starts with a linearizable read, so the feed never returns to an earlier state of its cluster. It
//! reads the certificate files again, and so picks up renewed ones.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{RangeRequest, RangeResponse, WatchCreateRequest};
use kvorum_proto::mvccpb::event::EventType;
use kvorum_proto::mvccpb::{Event, KeyValue};
use prost::Message as _;
use tokio::sync::mpsc;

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
pub fn follow_prefix(
    mut endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    prefix: &[u8],
) -> Feed {
    for endpoint in &mut endpoints {
        endpoint.keep_alive = Some(KEEP_ALIVE);
    }

    let (updates, feed) = mpsc::channel(1);
    let reader = Reader {
        endpoints,
        user,
        prefix: Bytes::copy_from_slice(prefix),
        position: None,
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

#[derive(Clone, Copy)]
struct Position {
    cluster_id: u64,
    revision: i64,
}

struct Reader {
    /// In the order of the next attempt, so the current member is last.
    endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    prefix: Bytes,
    /// The state that has been sent; `None` if all keys have to be read.
    position: Option<Position>,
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

        // A watch on another cluster, or for a revision that this one has lost, would skip changes without an error.
        let request = RangeRequest {
            key: self.prefix.clone(),
            count_only: true,
            ..RangeRequest::default()
        };
        let current = position_of(&range(&client, request).await?);
        self.position = self.position.filter(|sent| {
            sent.cluster_id == current.cluster_id && sent.revision <= current.revision
        });

        loop {
            let position = match self.position {
                Some(position) => position,
                None => self.read_all(&client).await?,
            };
            self.watch_until_compacted(&client, position).await?;
            self.position = None;
        }
    }

    async fn connect(&mut self) -> Result<Client, Failure> {
        let connected = first_responding(&self.endpoints, CONNECT_TIMEOUT).await;
        let (position, connection) = connected.map_err(describe_unreachable)?;
        self.endpoints.rotate_left(position + 1);

        Client::new(connection).log_in(self.user.clone()).await
    }

    /// Sends all keys of the latest revision, in pages.
    async fn read_all(&mut self, client: &Client) -> Result<Position, Failure> {
        let mut request = RangeRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            limit: 1,
            ..RangeRequest::default()
        };
        let mut first = None;

        loop {
            let page = range(client, request.clone()).await?;
            let is_reset = first.is_none();
            let position = *first.get_or_insert(position_of(&page));

            match page.kvs.last().filter(|_| page.more) {
                Some(last) => {
                    request.key = [&last.key[..], b"\0"].concat().into();
                    request.revision = position.revision;
                    request.limit = next_page_keys(&page);
                }
                None => self.position = Some(position),
            }

            self.send_update(is_reset, page.kvs.into_iter().map(put).collect())
                .await;
            if self.position.is_some() {
                return Ok(position);
            }
        }
    }

    /// Sends the changes after `position`. A response never ends within a revision.
    async fn watch_until_compacted(
        &mut self,
        client: &Client,
        mut position: Position,
    ) -> Result<(), Failure> {
        let create = WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            start_revision: position.revision + 1,
            // Keeps the position of a quiet prefix ahead of the compactions.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let mut responses = watch::open(client, create).await?;

        while let Some(response) = client.next(&mut responses).await? {
            if response.compact_revision != 0 {
                return Ok(());
            }
            if response.canceled {
                return Err(Failure::error(response.cancel_reason));
            }

            if let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) {
                position.revision = last.mod_revision;
            } else if let Some(header) = response.header.filter(|_| !response.created) {
                position.revision = position.revision.max(header.revision);
            }
            self.position = Some(position);
            self.delay = RETRY_DELAY_MIN;
            self.send_update(false, response.events).await;
        }
        Err(Failure::transient("the member has ended the watch"))
    }

    async fn send_update(&self, is_reset: bool, events: Vec<Event>) {
        let update = FeedUpdate {
            is_reset,
            events,
            revision: self.position.map(|position| position.revision),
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
    client.wait(client.kv().range(request)).await
}

fn position_of(response: &RangeResponse) -> Position {
    let header = response.header.as_ref();
    Position {
        cluster_id: header.map_or(0, |header| header.cluster_id),
        revision: header.map_or(0, |header| header.revision),
    }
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
