//! Records large deletions by clients in the audit log, with the revision from which they can be undone.

use std::net::IpAddr;
use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_telemetry::clients::{DeletingClient, Deletion};

use crate::handle::MemberHandle;

/// Number of keys from which a deletion is recorded.
const LARGE_KEYS: u64 = 100;
/// A series of small deletions ends after one interval without any, or after this many intervals.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVALS_MAX: u32 = 30;

impl MemberHandle {
    /// Notes a client's deletion. A large one is audited before this returns, so that its event is as durable as the
    /// acknowledged deletion. A series of small ones is audited when it ends.
    pub async fn record_deletion(&self, user: &str, from: Option<IpAddr>, deletion: Deletion) {
        let client = (user.to_owned(), from);
        if deletion.keys >= LARGE_KEYS {
            // The task continues if the client cancels its call. It fails only if the member is stopping.
            _ = tokio::spawn(self.clone().audit_deletion(client, deletion)).await;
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
        let deleted = || series.keys(&client);
        for _ in 0..INTERVALS_MAX {
            let before = deleted();
            tokio::time::sleep(INTERVAL).await;
            if deleted() == before {
                break;
            }
        }

        // Queues and locks delete keys all the time, but the store does not shrink.
        let shrinkage = keys_before.saturating_sub(self.status().keys);
        let sum = series.end(&client);
        if let Some(sum) = sum.filter(|sum| sum.keys >= LARGE_KEYS && shrinkage >= sum.keys / 2) {
            self.audit_deletion(client, sum).await;
        }
    }

    async fn audit_deletion(self, (user, from): DeletingClient, deletion: Deletion) {
        let Deletion {
            prefix,
            keys,
            revision,
        } = deletion;
        let detail = format!(
            "{} keys after revision {revision}, with prefix {:?}",
            format::count(keys),
            String::from_utf8_lossy(&prefix)
        );
        let event = AuditEvent {
            actor: user.clone(),
            from: from
                .map(|from| from.to_canonical().to_string())
                .unwrap_or_default(),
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
