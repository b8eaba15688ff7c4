//! Copies changes so that each gets the same revision in the target.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::mvccpb::Event;
use tonic::Code;

use super::call::{Interruption, answer, call};
use super::changes::{lease, mod_revision};
use super::leases::Leases;
use super::transaction::{after_predecessor, change, revision_of, transaction, without_effect};
use super::{compare, large_revision};
use crate::commands::keys::ZERO;
use crate::failure::Failure;
use crate::session::Client;

/// Copy in progress.
pub(super) struct Copy {
    pub(super) source: Client,
    pub(super) target: Client,
    /// Revision that the target has reached.
    pub(super) revision: i64,
    leases: Leases,
    /// Transactions that are sent at once.
    at_once: usize,
}

impl Copy {
    /// Begins where the target is, after a comparison. `at_once` transactions may be on their way to the target.
    pub(super) async fn begin(
        source: Client,
        target: Client,
        at_once: usize,
    ) -> Result<Self, Interruption> {
        // Transactions of a connection that broke off can still be in the log of the target: this one is behind them.
        let settled = call(target.kv().txn(without_effect())).await?;
        let revision = revision_of(settled.header.as_ref());
        let source_revision = newest_revision(&source).await?;
        if revision > source_revision {
            let changed = compare::key_changed_at(&target, source_revision + 1).await?;
            return Err(Failure::error(format!(
                "the target is at revision {revision}, and the source only at {source_revision}: the target must begin as \
                 a copy of the source, and nobody else may write to it{changed}"
            ))
            .into());
        }

        compare::contents(&source, &target, revision).await?;
        Ok(Self {
            leases: Leases::of(&target).await?,
            source,
            target,
            revision,
            at_once,
        })
    }

    /// Copies changes: those of each revision as one transaction.
    pub(super) async fn apply(&mut self, events: &[Event]) -> Result<(), Interruption> {
        let leases = events.iter().map(lease).filter(|lease| *lease != 0);
        self.leases
            .ensure(leases.collect(), &self.source, &self.target)
            .await?;

        let revisions = events.chunk_by(|a, b| mod_revision(a) == mod_revision(b));
        let revisions: Vec<_> = revisions.collect();
        let mut left = revisions.as_slice();
        while let Some(first) = left.first() {
            // One operation more is the condition.
            let small = left
                .iter()
                .take(self.at_once)
                .take_while(|events| events.len() < large_revision::OPS_MAX)
                .count();
            let applied = match left.get(..small) {
                Some(small @ [_, ..]) => self.apply_at_once(small).await?,
                _ => {
                    let reached =
                        large_revision::apply(first, &self.target, &mut self.leases).await;
                    let reached = reached.map_err(|refusal| explain(refusal, first))?;
                    self.advance(first, reached).await?;
                    1
                }
            };
            left = left.get(applied..).unwrap_or_default();
        }

        Ok(())
    }

    /// Sends several revisions at once. Should they arrive in another order, the target refuses those that come before
    /// their predecessor. Returns how many it has applied, from the first on; the others have changed nothing.
    async fn apply_at_once(&mut self, revisions: &[&[Event]]) -> Result<usize, Interruption> {
        let send = |events: &&[Event]| {
            let mut target = self.target.kv();
            let txn = match self.at_once {
                1 => transaction(events.iter().map(change)),
                _ => after_predecessor(events),
            };
            answer(async move { target.txn(txn).await })
        };
        let mut answers: FuturesOrdered<_> = revisions.iter().map(send).collect();
        let mut applied = 0;

        for events in revisions {
            match answers.next().await.transpose()? {
                Some(Ok(response)) => {
                    let reached = revision_of(response.header.as_ref());
                    self.advance(events, reached).await?;
                    applied += 1;
                }
                // The first one has its predecessor.
                Some(Err(status)) if status.code() == Code::OutOfRange && applied > 0 => {}
                Some(Err(status)) => return Err(explain(Interruption::of(&status), events)),
                None => break,
            }
        }

        Ok(applied)
    }

    /// Checks the revision that the target has given to the changes of one revision.
    async fn advance(&mut self, events: &[Event], reached: i64) -> Result<(), Interruption> {
        let revision = events.first().map_or(0, mod_revision);
        let next = self.revision + 1;
        if reached != revision || revision != next {
            let changed = compare::key_changed_at(&self.target, next).await?;
            return Err(Failure::error(format!(
                "the change of revision {revision} has revision {reached} in the target: somebody else writes to it{changed}, \
                 or a lease ended there. If clients have moved to it, end this command for good. Otherwise import the \
                 source again"
            ))
            .into());
        }

        self.revision = revision;
        Ok(())
    }

    /// Returns how many revisions the target lacks.
    pub(super) async fn behind(&self) -> Result<i64, Interruption> {
        Ok(newest_revision(&self.source).await? - self.revision)
    }

    /// Compares the whole contents at the revision that the target has now, and returns that. Copying can go on meanwhile.
    pub(super) fn compare(&self) -> impl Future<Output = Result<i64, Interruption>> + use<> {
        let source = self.source.clone();
        let target = self.target.clone();
        let revision = self.revision;
        async move {
            compare::contents(&source, &target, revision).await?;
            Ok(revision)
        }
    }

    /// Lets the target have the leases of the source.
    pub(super) async fn follow_leases(&mut self) -> Result<(), Interruption> {
        self.leases.follow(&self.source, &self.target).await
    }

    /// Checks that the leases of the target last as long as those of the source.
    pub(super) async fn check_leases(&self) -> Result<(), Interruption> {
        self.leases
            .check_lifetimes(&self.source, &self.target)
            .await
    }
}

fn explain(refusal: Interruption, events: &[Event]) -> Interruption {
    refusal.explain(&format!(
        "the target refuses the {} changes of revision {}: give it the limits of the source, such as max-txn-ops",
        events.len(),
        events.first().map_or(0, mod_revision)
    ))
}

/// Returns the current revision of a cluster, once the member that is asked has it.
pub(super) async fn newest_revision(client: &Client) -> Result<i64, Interruption> {
    let request = RangeRequest {
        key: ZERO,
        count_only: true,
        ..Default::default()
    };
    let response = call(client.kv().range(request)).await?;
    Ok(revision_of(response.header.as_ref()))
}
