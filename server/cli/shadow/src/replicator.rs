//! Applies changes to the target so that each gets the same revision as in the source.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use kvorum_ctl::extension::ZERO;
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::mvccpb::Event;
use tonic::Code;

use crate::call::{Interruption, call, try_call};
use crate::changes::{lease, mod_revision};
use crate::leases::Leases;
use crate::transaction::{after_predecessor, change, no_op, revision_of, transaction};
use crate::{compare, large_revision};

/// Replication state for one pair of connections.
pub(crate) struct Replicator {
    pub(crate) source: Client,
    pub(crate) target: Client,
    /// Revision that the target has reached.
    pub(crate) revision: i64,
    leases: Leases,
    /// Maximum number of concurrent transactions on the target.
    max_in_flight: usize,
}

impl Replicator {
    /// Verifies that the target is a copy of the source, and resumes at the target's revision.
    pub(crate) async fn start(
        source: Client,
        target: Client,
        max_in_flight: usize,
    ) -> Result<Self, Interruption> {
        // Transactions from a broken connection may still be in the target's log. A no-op write is ordered after them.
        let barrier = call(target.kv().txn(no_op())).await?;
        let revision = revision_of(barrier.header.as_ref());
        let source_revision = current_revision(&source).await?;
        if revision > source_revision {
            let changed = compare::key_changed_at(&target, source_revision + 1).await?;
            return Err(Failure::error(format!(
                "the target is at revision {revision}, ahead of the source at {source_revision}: the target must start as a \
                 copy of the source, and no other client may write to it{changed}"
            ))
            .into());
        }

        compare::contents(&source, &target, revision).await?;
        Ok(Self {
            leases: Leases::of(&target).await?,
            source,
            target,
            revision,
            max_in_flight,
        })
    }

    /// Applies events, with one transaction per revision.
    pub(crate) async fn apply(&mut self, events: &[Event]) -> Result<(), Interruption> {
        let leases = events.iter().map(lease).filter(|lease| *lease != 0);
        self.leases
            .ensure(leases.collect(), &self.source, &self.target)
            .await?;

        let revisions = events.chunk_by(|a, b| mod_revision(a) == mod_revision(b));
        let revisions: Vec<_> = revisions.collect();
        let mut remaining = revisions.as_slice();
        while let Some(first) = remaining.first() {
            // Reserve one operation for the ordering guard.
            let small = remaining
                .iter()
                .take(self.max_in_flight)
                .take_while(|events| events.len() < large_revision::MAX_TXN_OPS)
                .count();
            let applied = match remaining.get(..small) {
                Some(small @ [_, ..]) => self.apply_pipelined(small).await?,
                _ => {
                    let assigned =
                        large_revision::apply(first, &self.target, &mut self.leases).await;
                    let assigned =
                        assigned.map_err(|rejection| rejection_context(rejection, first))?;
                    self.advance(first, assigned).await?;
                    1
                }
            };
            remaining = remaining.get(applied..).unwrap_or_default();
        }

        Ok(())
    }

    /// Sends several revisions concurrently. The target rejects any that arrive before their predecessor. Returns the
    /// number of leading revisions that were applied; the others had no effect.
    async fn apply_pipelined(&mut self, revisions: &[&[Event]]) -> Result<usize, Interruption> {
        let send = |events: &&[Event]| {
            let mut target = self.target.kv();
            let txn = match self.max_in_flight {
                1 => transaction(events.iter().map(change)),
                _ => after_predecessor(events),
            };
            try_call(async move { target.txn(txn).await })
        };
        let mut responses: FuturesOrdered<_> = revisions.iter().map(send).collect();
        let mut applied = 0;

        for events in revisions {
            match responses.next().await.transpose()? {
                Some(Ok(response)) => {
                    let assigned = revision_of(response.header.as_ref());
                    self.advance(events, assigned).await?;
                    applied += 1;
                }
                // Arrived out of order, and will be retried. That cannot happen to the first, whose predecessor is
                // applied.
                Some(Err(status)) if status.code() == Code::OutOfRange && applied > 0 => {}
                Some(Err(status)) => {
                    return Err(rejection_context(Interruption::of(&status), events));
                }
                None => break,
            }
        }

        Ok(applied)
    }

    /// Checks that the target assigned the same revision as the source, and advances to it.
    async fn advance(&mut self, events: &[Event], assigned: i64) -> Result<(), Interruption> {
        let revision = events.first().map_or(0, mod_revision);
        let next = self.revision + 1;
        if assigned != revision || revision != next {
            let changed = compare::key_changed_at(&self.target, next).await?;
            return Err(Failure::error(format!(
                "source revision {revision} became revision {assigned} in the target: another client wrote to the \
                 target{changed}, or a lease expired there. If clients have been switched to the target, do not run this \
                 command again. Otherwise import the source again"
            ))
            .into());
        }

        self.revision = revision;
        Ok(())
    }

    /// Returns the number of revisions by which the target is behind.
    pub(crate) async fn lag(&self) -> Result<i64, Interruption> {
        Ok(current_revision(&self.source).await? - self.revision)
    }

    /// Compares the clusters at the target's current revision and returns it. Replication can continue meanwhile.
    pub(crate) fn compare(&self) -> impl Future<Output = Result<i64, Interruption>> + use<> {
        let source = self.source.clone();
        let target = self.target.clone();
        let revision = self.revision;
        async move {
            compare::contents(&source, &target, revision).await?;
            Ok(revision)
        }
    }

    /// Synchronizes the target's leases with the source's.
    pub(crate) async fn sync_leases(&mut self) -> Result<(), Interruption> {
        self.leases.sync(&self.source, &self.target).await
    }

    /// Checks that leases have the same TTL in both clusters.
    pub(crate) async fn check_leases(&self) -> Result<(), Interruption> {
        self.leases.check_ttls(&self.source, &self.target).await
    }
}

fn rejection_context(rejection: Interruption, events: &[Event]) -> Interruption {
    rejection.context(&format!(
        "the target rejected the {} changes of revision {}: configure it with the source's limits, such as max-txn-ops",
        events.len(),
        events.first().map_or(0, mod_revision)
    ))
}

/// Returns a cluster's current revision. The read is linearizable, so it waits for the member to catch up.
pub(crate) async fn current_revision(client: &Client) -> Result<i64, Interruption> {
    let request = RangeRequest {
        key: ZERO,
        count_only: true,
        ..Default::default()
    };
    let response = call(client.kv().range(request)).await?;
    Ok(revision_of(response.header.as_ref()))
}
