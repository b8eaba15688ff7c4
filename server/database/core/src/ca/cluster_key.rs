//! Holders of the cluster key. One rule decides them: they are the current members, and when one of them is gone, the
//! key gets a new generation.

use kvorum_proto::kvorumpb::{ClusterKeyUpdate, KeyHolder};

use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Number of former holders that are remembered, so that they can still be named as stolen.
const FORMER_HOLDERS_MAX: usize = 64;

/// Change of the cluster key that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// A member has yet to receive the key.
    Grant,
    /// A host that is no longer a member has the key.
    Replace,
}

fn is_same(first: &KeyHolder, second: &KeyHolder) -> bool {
    (first.member_id, &first.public_key) == (second.member_id, &second.public_key)
}

impl CaState {
    /// Returns the holders of the current generation.
    #[must_use]
    pub fn key_holders(&self) -> &[KeyHolder] {
        &self.cluster_key.holders
    }

    /// Returns the latest holders that have lost the key, oldest first.
    #[must_use]
    pub fn former_key_holders(&self) -> &[KeyHolder] {
        &self.cluster_key.former_holders
    }

    /// Returns the update that gives the key to every member whose public key is known, without the envelopes.
    #[must_use]
    pub fn due_key_update(&self, members: &ClusterMembership) -> ClusterKeyUpdate {
        let holder = |id: u64| {
            let status = self.member_statuses.get(&MemberId(id));
            let reported = status
                .filter(|status| !status.public_key.is_empty())
                .map(|status| (&status.member_name, &status.public_key));
            let known = self
                .key_holders()
                .iter()
                .find(|known| known.member_id == id);
            let (name, key) =
                reported.or(known.map(|known| (&known.member_name, &known.public_key)))?;
            Some(KeyHolder {
                member_id: id,
                member_name: name.clone(),
                public_key: key.clone(),
                ..KeyHolder::default()
            })
        };

        let holders: Vec<_> = members
            .iter()
            .filter_map(|member| holder(member.id))
            .collect();
        let stays = |old: &KeyHolder| holders.iter().any(|new| is_same(old, new));
        ClusterKeyUpdate {
            expected_version: self.cluster_key.version,
            is_new_generation: !self.key_holders().iter().all(stays),
            holders,
        }
    }

    /// Returns the members that hold the current generation.
    #[must_use]
    pub fn members_with_key(&self, members: &ClusterMembership) -> Vec<MemberId> {
        let due = self.due_key_update(members).holders.into_iter();
        let holding = due.filter(|new| self.key_holders().iter().any(|old| is_same(old, new)));
        holding.map(|holder| MemberId(holder.member_id)).collect()
    }

    /// Returns the change that is due, if any.
    #[must_use]
    pub fn key_step(&self, members: &ClusterMembership) -> Option<KeyStep> {
        let due = self.due_key_update(members);
        if due.is_new_generation {
            Some(KeyStep::Replace)
        } else {
            (due.holders.len() > self.key_holders().len()).then_some(KeyStep::Grant)
        }
    }

    /// Applies an update, unless the members or their keys have changed since it was prepared.
    pub(super) fn update_cluster_key(
        &mut self,
        update: &ClusterKeyUpdate,
        members: &ClusterMembership,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let due = self.due_key_update(members);
        let mut pairs = update.holders.iter().zip(&due.holders);
        let is_current = update.expected_version == due.expected_version
            && (update.is_new_generation || !due.is_new_generation)
            && update.holders.len() == due.holders.len()
            && pairs.all(|(first, second)| is_same(first, second));
        if !is_current || update.holders.is_empty() {
            return Err(CaError::VersionMismatch);
        }

        self.metadata.key_generation += u64::from(update.is_new_generation);
        self.set_holders(&update.holders, now_unix_s);
        debug_assert_eq!(
            self.key_step(members),
            None,
            "the holders are the current members"
        );
        Ok(())
    }

    pub(super) fn set_holders(&mut self, holders: &[KeyHolder], now_unix_s: i64) {
        let record = &mut self.cluster_key;
        let previous = std::mem::take(&mut record.holders);
        for new in holders {
            let old = previous.iter().find(|old| is_same(old, new));
            record.holders.push(KeyHolder {
                since_unix_s: old.map_or(now_unix_s, |old| old.since_unix_s),
                ..new.clone()
            });
        }

        for mut old in previous {
            if !holders.iter().any(|new| is_same(&old, new)) {
                old.envelope.clear();
                record.former_holders.push(old);
            }
        }
        let excess = record
            .former_holders
            .len()
            .saturating_sub(FORMER_HOLDERS_MAX);
        record.former_holders.drain(..excess);

        record.version += 1;
        self.writes.push(CaTableKey::ClusterKey.put(record));
    }
}
