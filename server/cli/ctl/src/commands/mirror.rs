//! `make-mirror`: copies keys to another cluster and then replicates their changes.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use kvorum_proto::mvccpb::event::EventType;
use kvorum_proto::mvccpb::{Event, KeyValue};
use tokio::time::{Duration, Instant};

use crate::client::endpoint::Endpoint;
use crate::commands::keys::{ZERO, prefix_end};
use crate::commands::watch;
use crate::failure::Failure;
use crate::output::printer::print;
use crate::session::{Link, Session, credentials};

/// Keys read per request.
const PAGE_SIZE: i64 = 1000;
/// Interval at which the number of copied changes is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub(crate) struct MakeMirror {
    /// Client URL of the destination cluster
    #[arg(value_name = "DESTINATION")]
    args: Vec<String>,
    /// Mirror only keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Mirror only changes, starting at this revision
    #[arg(long, default_value = "0")]
    rev: i64,
    /// Maximum number of operations per transaction
    #[arg(long, default_value = "128")]
    max_txn_ops: usize,
    /// Prefix that replaces --prefix in the destination
    #[arg(long, default_value = "", hide_default_value = true)]
    dest_prefix: String,
    /// Remove --prefix from the keys in the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// PEM client certificate chain for the destination cluster
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<PathBuf>,
    /// PEM client private key for the destination cluster
    #[arg(long, value_name = "FILE")]
    dest_key: Option<PathBuf>,
    /// PEM root certificates of the destination cluster
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<PathBuf>,
    /// Destination user, as NAME or NAME:PASSWORD
    #[arg(long, value_name = "NAME")]
    dest_user: Option<String>,
    /// Password of the destination user
    #[arg(long, value_name = "TEXT")]
    dest_password: Option<String>,
}

/// Copies from one cluster to another.
struct Mirror<'a> {
    options: MakeMirror,
    source: Link<'a>,
    destination: Link<'a>,
    copied: u64,
    reported: Instant,
}

impl MakeMirror {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let [address] = self.args.as_slice() else {
            return Err(Failure::bad_args(
                "make-mirror takes one destination argument",
            ));
        };
        if self.no_dest_prefix && !self.dest_prefix.is_empty() {
            return Err(Failure::bad_args(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }

        let endpoint = Endpoint {
            address: address.clone(),
            trusted_ca: self.dest_cacert.clone(),
            cert: self.dest_cert.clone(),
            key: self.dest_key.clone(),
            dial_timeout: session.flags.dial_timeout,
            keep_alive: Some((
                session.flags.keepalive_time,
                session.flags.keepalive_timeout,
            )),
            ..Default::default()
        };

        let user = self.dest_user.as_deref();
        let password = self.dest_password.as_deref();
        let user = credentials(user, password, "Destination Password: ")?;
        let mut mirror = Mirror {
            destination: Link::open(session, vec![endpoint], user).await?,
            source: session.link().await?,
            options: self,
            copied: 0,
            reported: Instant::now(),
        };
        let start = match mirror.options.rev {
            1.. => mirror.options.rev,
            _ => mirror.copy_all().await? + 1,
        };
        mirror.follow(start).await
    }
}

impl Mirror<'_> {
    /// Returns the key range to mirror.
    fn range(&self) -> (Bytes, Bytes) {
        match self.options.prefix.as_bytes() {
            b"" => (ZERO, ZERO),
            prefix => (Bytes::copy_from_slice(prefix), prefix_end(prefix)),
        }
    }

    /// Maps a source key to its destination key.
    fn rename(&self, key: &[u8]) -> Bytes {
        let options = &self.options;
        let prefix = match options.dest_prefix.as_bytes() {
            b"" if !options.no_dest_prefix => options.prefix.as_bytes(),
            prefix => prefix,
        };
        let rest = key.strip_prefix(options.prefix.as_bytes()).unwrap_or(key);
        [prefix, rest].concat().into()
    }

    fn put(&self, kv: &KeyValue) -> Request {
        Request::RequestPut(PutRequest {
            key: self.rename(&kv.key),
            value: kv.value.clone(),
            ..Default::default()
        })
    }

    /// Copies all current keys and returns the revision they were read at.
    async fn copy_all(&mut self) -> Result<i64, Failure> {
        let (mut key, range_end) = self.range();
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: PAGE_SIZE,
                revision,
                ..Default::default()
            };
            let page = self
                .source
                .retry(async |client| client.wait(client.kv().range(request.clone())).await)
                .await?;
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }

            for kvs in page.kvs.chunks(self.options.max_txn_ops.max(1)) {
                self.write(kvs.iter().map(|kv| self.put(kv)).collect())
                    .await?;
            }

            match page.kvs.last() {
                // Continue with the smallest key after the last one.
                Some(last) if page.more => key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok(revision),
            }
        }
    }

    /// Replicates all changes, starting at `start_revision`.
    async fn follow(&mut self, mut start_revision: i64) -> Result<(), Failure> {
        loop {
            match self.follow_stream(&mut start_revision).await {
                Err(failure) if failure.is_transient => self.source.reconnect().await?,
                result => return result,
            }
        }
    }

    /// Replicates the changes of one watch stream, and advances `start_revision` past them.
    async fn follow_stream(&mut self, start_revision: &mut i64) -> Result<(), Failure> {
        let (key, range_end) = self.range();
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: *start_revision,
            ..Default::default()
        };

        let mut changes = watch::open(&self.source.client, create).await?;
        while let Some(response) = self.source.client.next(&mut changes).await? {
            if response.compact_revision != 0 {
                return Err(Failure::error(
                    "etcdserver: mvcc: required revision has been compacted",
                ));
            }
            if response.canceled {
                return Err(Failure::error(response.cancel_reason));
            }

            // Never combine revisions, as a transaction can change each key only once.
            let same_revision = |a: &Event, b: &Event| revision(a) == revision(b);
            for events in response.events.chunk_by(same_revision) {
                for events in events.chunks(self.options.max_txn_ops.max(1)) {
                    self.write(events.iter().map(|event| self.to_request(event)).collect())
                        .await?;
                }
                *start_revision = revision(&events[0]) + 1;
            }
        }

        Err(Failure::transient("the watch on the source ended"))
    }

    fn to_request(&self, event: &Event) -> Request {
        let kv = event.kv.clone().unwrap_or_default();
        match event.r#type() {
            EventType::Put => self.put(&kv),
            EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                key: self.rename(&kv.key),
                ..Default::default()
            }),
        }
    }

    async fn write(&mut self, changes: Vec<Request>) -> Result<(), Failure> {
        self.copied += changes.len() as u64;
        let operation = |request| RequestOp {
            request: Some(request),
        };
        let txn = TxnRequest {
            success: changes.into_iter().map(operation).collect(),
            ..Default::default()
        };

        // Without a timeout, because a slow write must not be overtaken by its repetition and by later changes.
        self.destination
            .retry(async |client| client.wait(client.kv().txn(txn.clone())).await)
            .await?;

        if self.reported.elapsed() > REPORT_INTERVAL {
            self.reported = Instant::now();
            print(format!("{}\n", self.copied))?;
        }

        Ok(())
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
