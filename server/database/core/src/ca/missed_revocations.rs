//! The revocations that a cluster has missed because it went back to an earlier state, as changes that it can apply.

use std::collections::BTreeSet;

use kvorum_proto::kvorumpb::{CaOp, Revocation, ca_op::Op, revocation::Subject};

use super::removed_members::self_issuer;
use super::{CaState, SectionId, merge_timelines};
use crate::types::MemberId;

impl CaState {
    /// Returns `other`, another state of this site, without the revocations that do not apply to this one.
    ///
    /// Those are the ones that this state has lifted. A saved state also lists the own keys of all members as revoked, because
    /// a restore replaces the members, which is not true of the `survivors`.
    #[must_use]
    pub fn applicable_part_of(&self, other: &Self, survivors: &BTreeSet<MemberId>) -> Self {
        let mut applicable = self.without_lifted(other);

        let keys = self.client_keys.values().chain(other.client_keys.values());
        let serials: BTreeSet<_> = keys
            .filter(|key| self_issuer(key).is_some_and(|id| survivors.contains(&id)))
            .flat_map(|key| super::serials(key).chain([&key.series]))
            .collect();
        applicable
            .revoked_serials
            .retain(|serial, revocation| !(revocation.is_by_removal && serials.contains(serial)));
        applicable
    }

    /// Returns the changes that add the revocations of `other`, which is another state of this site. Each change has the time
    /// of the original one.
    #[must_use]
    pub fn missed_revocations(&self, other: &Self, survivors: &BTreeSet<MemberId>) -> Vec<CaOp> {
        let applicable = self.applicable_part_of(other, survivors);
        let limits = self.missed_limits(&applicable);
        let merged = merge_timelines(&[self.clone(), applicable], 0).ca;

        let is_missed = |revocation: &&Revocation| match &revocation.subject {
            Some(Subject::Serial(serial)) => self.revoked_serials.get(serial) != Some(revocation),
            Some(Subject::User(user)) => self.revoked_users.get(user) != Some(revocation),
            None => false,
        };
        let all = merged.revoked_serials.values();
        let all = all.chain(merged.revoked_users.values());
        let revocations = all.filter(is_missed).map(|revocation| CaOp {
            now_unix_s: revocation.since_unix_s,
            op: Some(Op::Revoke(revocation.clone())),
        });

        let by_date = merged.date_revocations.values();
        let by_date = by_date
            .filter(|row| self.date_revocations.get(&row.user) != Some(row))
            .map(|row| CaOp {
                now_unix_s: row.issued_before_unix_s,
                op: Some(match &*row.user {
                    "" => Op::RejectedKeysPurge(true),
                    user => Op::UserCutoff(user.to_owned()),
                }),
            });

        limits
            .into_iter()
            .chain(revocations)
            .chain(by_date)
            .collect()
    }

    /// Returns the changes that reduce a section to the version of `other`, if that has ended the one in effect here. They precede
    /// its marks, which would end the whole section.
    fn missed_limits(&self, other: &Self) -> Vec<CaOp> {
        let limit = |id: SectionId| {
            let own = self
                .section(&id)
                .filter(|own| other.ending_of(own).is_some())?;
            let later = other.section(&id).filter(|later| *later != own)?;
            Some(CaOp {
                now_unix_s: 0,
                op: Some(Op::SectionLimit(later.clone())),
            })
        };
        let ids = self
            .section_ids()
            .into_iter()
            .filter(|_| self.has_sections());
        ids.filter_map(limit).collect()
    }

    /// Returns `true` if `other` is a state of this site with a lockout that this state lacks.
    #[must_use]
    pub fn lacks_lockout_of(&self, other: &Self) -> bool {
        super::timelines::lacks_lockout_of(self, other)
    }
}
