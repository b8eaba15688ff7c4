//! Records large deletions by clients in the audit log, with the revision from which they can be undone.
//!
//! A member counts only the requests that it serves, but every member sees the store shrink. If that is more than its own
//! count explains, the members add up their counts in a record, and one of them takes the sum out and audits it.

use std::net::IpAddr;
use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_proto::{AuditOperation, common_folder};
use kvorum_telemetry::clients::{DeletingClient, Deletion};
use prost::Message;

use crate::handle::MemberHandle;
use crate::record::{Record, RecordError};

/// Number of keys from which a deletion is recorded.
const LARGE_KEYS: u64 = 100;
/// A series of small deletions ends after one interval without any, or after this many intervals.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVALS_MAX: u32 = 30;
/// Number of intervals without shrinkage after which the series of all members have ended, and the longest wait for that.
const QUIET_INTERVALS: u32 = 3;
const SUM_INTERVALS_MAX: u32 = 10;
/// Age at which a sum is discarded, because its members must have stopped, in milliseconds.
const SUM_AGE_MAX_MS: u64 = 60_000;
/// Maximum number of users with a sum, so that the record fits into its limit.
const SUMS_MAX: usize = 32;

static SUMS: Record<Sums> = Record::protobuf("deletion-sums");

#[derive(Message)]
struct Sums {
    #[prost(message, repeated, tag = "1")]
    users: Vec<Sum>,
}

/// What a user has deleted, through one or more members.
#[derive(Clone, Message)]
struct Sum {
    #[prost(string, tag = "1")]
    user: String,
    /// Address of the client; empty if there are several.
    #[prost(string, tag = "2")]
    from: String,
    #[prost(bytes = "vec", tag = "3")]
    prefix: Vec<u8>,
    #[prost(uint64, tag = "4")]
    keys: u64,
    /// Revision before the first deletion.
    #[prost(int64, tag = "5")]
    revision: i64,
    /// Number of keys that the store has lost meanwhile.
    #[prost(uint64, tag = "6")]
    shrinkage: u64,
    /// Time at which the first part ended.
    #[prost(int64, tag = "7")]
    unix_ms: i64,
}

impl Sum {
    fn add(&mut self, part: &Self) {
        if self.from != part.from {
            self.from.clear();
        }
        let folder = common_folder(&self.prefix, &part.prefix);
        self.prefix.truncate(folder.len());
        self.keys += part.keys;
        self.revision = self.revision.min(part.revision);
        self.shrinkage = self.shrinkage.max(part.shrinkage);
    }

    /// Queues and locks delete keys all the time, but the store does not shrink.
    const fn is_large(&self) -> bool {
        self.keys >= LARGE_KEYS && self.shrinkage >= self.keys / 2
    }
}

impl MemberHandle {
    /// Notes a client's deletion. A large one is audited before this returns, so that its event is as durable as the
    /// acknowledged deletion. A series of small ones is audited when it ends.
    pub async fn record_deletion(&self, user: &str, from: Option<IpAddr>, deletion: Deletion) {
        let client = (user.to_owned(), from);
        if deletion.keys >= LARGE_KEYS {
            // The task continues if the client cancels its call. It fails only if the member is stopping.
            let sum = self.sum_of(client, deletion, 0);
            _ = tokio::spawn(self.clone().audit_deletion(sum)).await;
            return;
        }

        let keys = deletion.keys;
        if self.telemetry().deletions().add(&client, deletion) {
            let keys_before = self.status().keys + keys;
            tokio::spawn(self.clone().follow_series(client, keys_before));
        }
    }

    async fn follow_series(self, client: DeletingClient, keys_before: u64) {
        let series = self.telemetry().deletions();
        let shrinkage = || keys_before.saturating_sub(self.status().keys);
        for _ in 0..INTERVALS_MAX {
            let (deleted, lost) = (series.keys(&client), shrinkage());
            tokio::time::sleep(INTERVAL).await;

            // A large deletion ends when the store stops shrinking, which all members see at the same time.
            let is_deleting = series.keys(&client) != deleted && shrinkage() < LARGE_KEYS / 2;
            if !is_deleting && shrinkage() <= lost {
                break;
            }
        }

        let Some(deletion) = series.end(&client) else {
            return;
        };
        let part = self.sum_of(client, deletion, shrinkage());
        let is_whole = part.is_large() && part.keys >= part.shrinkage;
        let sum = if is_whole || part.shrinkage < LARGE_KEYS / 2 {
            Some(part)
        } else {
            self.add_up(&part).await.unwrap_or(Some(part))
        };

        if let Some(sum) = sum.filter(Sum::is_large) {
            self.audit_deletion(sum).await;
        }
    }

    fn sum_of(&self, (user, from): DeletingClient, deletion: Deletion, shrinkage: u64) -> Sum {
        let from = from.map(|from| from.to_canonical().to_string());
        Sum {
            user,
            from: from.unwrap_or_default(),
            prefix: deletion.prefix,
            keys: deletion.keys,
            revision: deletion.revision,
            shrinkage,
            unix_ms: self.time().now.unix_ms(),
        }
    }

    /// Adds this member's part to the user's sum. Returns the sum once it is complete, unless another member was faster.
    async fn add_up(&self, part: &Sum) -> Result<Option<Sum>, RecordError> {
        let mut is_added = false;
        let add = |sums: &mut Option<Sums>| {
            let users = &mut sums.get_or_insert_default().users;
            users.retain(|sum| sum.unix_ms.abs_diff(part.unix_ms) < SUM_AGE_MAX_MS);

            let known = users.iter().position(|sum| sum.user == part.user);
            is_added = known.is_some() || users.len() < SUMS_MAX;
            match known {
                Some(position) => users[position].add(part),
                None => users.extend(is_added.then(|| part.clone())),
            }
        };
        SUMS.update(self, add).await?;
        if !is_added {
            return Ok(Some(part.clone()));
        }

        self.wait_for_other_series().await;
        let mut taken = None;
        let take = |sums: &mut Option<Sums>| {
            let users = &mut sums.get_or_insert_default().users;
            taken = users.extract_if(.., |sum| sum.user == part.user).last();
        };
        SUMS.update(self, take).await?;
        Ok(taken)
    }

    /// Waits until the other members' series have ended too. Each notices the end of the shrinkage at its own intervals.
    async fn wait_for_other_series(&self) {
        // This member's series has ended with such an interval.
        let mut quiet_intervals = 1;
        for _ in 0..SUM_INTERVALS_MAX {
            let keys = self.status().keys;
            tokio::time::sleep(INTERVAL).await;

            quiet_intervals = if self.status().keys < keys {
                0
            } else {
                quiet_intervals + 1
            };
            if quiet_intervals == QUIET_INTERVALS {
                break;
            }
        }
    }

    async fn audit_deletion(self, sum: Sum) {
        let Sum {
            user,
            from,
            prefix,
            keys,
            revision,
            ..
        } = sum;
        let detail = format!(
            "{} keys after revision {revision}, with prefix {:?}",
            format::count(keys),
            String::from_utf8_lossy(&prefix)
        );
        let event = AuditEvent {
            actor: user.clone(),
            from,
            operation: AuditOperation::KeysDeleted.into(),
            result: "ok".to_owned(),
            detail,
            prefix_change: Some(PrefixChange {
                prefix: prefix.into(),
                revision,
                is_restored: false,
            }),
            ..AuditEvent::default()
        };

        if let Err(error) = self.audit(event).await {
            tracing::warn!(%error, user, keys, revision, "failed to record a large deletion");
        }
    }
}
