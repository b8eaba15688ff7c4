//! Upgrades and rollbacks. A simulated build is the real code with another range of feature levels.

use kvorum_core::MemberId;
use kvorum_core::feature_level::{FeatureLevel, SupportedLevels, Unsupported};
use kvorum_core::replica::PeerBuild;

use crate::check::{Checked, fail};
use crate::member::VERSION;
use crate::simulation::Simulation;

/// Waiting period before the feature level is raised.
pub(crate) const WAIT_MS: u64 = 3000;

impl Simulation {
    /// Returns what a member reports to its peers.
    pub(crate) fn build_of(&self, id: u64) -> PeerBuild {
        PeerBuild {
            version: VERSION.into(),
            levels: SupportedLevels::up_to(self.members[&id].level_max),
        }
    }

    /// Upgrades the member with the oldest build.
    pub(crate) fn upgrade(&mut self) {
        let members = self.members.values().filter(|m| !m.retired);
        if let Some(oldest) = members.min_by_key(|m| m.level_max) {
            self.install_build(oldest.id, oldest.level_max + 1);
        }
    }

    pub(crate) fn roll_back(&mut self, id: u64) {
        self.install_build(id, (self.members[&id].level_max - 1).max(1));
    }

    fn install_build(&mut self, id: u64, level_max: u32) {
        self.trace_line(id, || format!("gets a build for levels up to {level_max}"));
        if self.members[&id].running.is_some() {
            self.crash(id, false);
        }

        if let Some(member) = self.members.get_mut(&id) {
            member.level_max = level_max;
            member.level_max_ever = member.level_max_ever.max(level_max);
        }

        // The peers notice that their connections are closed.
        for peer in self.members.values_mut().filter_map(|m| m.running.as_mut()) {
            peer.connected.remove(&id);
            peer.replica.on_disconnected(MemberId(id));
        }
    }

    /// A member has stopped because of its build. The operator follows the advice and installs a newer one.
    pub(crate) fn unsupported(&mut self, id: u64, reason: &Unsupported) -> Checked {
        self.trace_line(id, || format!("stops: {reason}"));
        let Unsupported::LevelTooHigh { level, .. } = reason else {
            return fail(format!("member {id} stops: {reason}"));
        };
        self.stats.unsupported += 1;
        self.install_build(id, level.0);
        Ok(())
    }

    /// Checks a member's feature level after entry `index`. It must be the same on all members, and may increase only
    /// if every remaining founding member has at some point run a build that supports it.
    pub(crate) fn check_level(
        &mut self,
        id: u64,
        index: u64,
        level: FeatureLevel,
        has_version: bool,
    ) -> Checked {
        let latest = self.levels.values().next_back().copied();
        let (expected, _) = *self.levels.entry(index).or_insert((level, has_version));
        if level != expected {
            return fail(format!(
                "member {id} has level {level} at entry {index}, but another member has {expected}"
            ));
        }

        // Until a new cluster has a version, its leader chooses the initial level, without waiting for absent founders.
        let is_increase =
            latest.is_some_and(|(highest, had_version)| had_version && level > highest);
        if !is_increase {
            return Ok(());
        }

        self.stats.level_increases += 1;
        let founders = self
            .member_ids()
            .into_iter()
            .filter(|id| *id <= self.config.members);
        match founders
            .into_iter()
            .find(|id| self.members[id].level_max_ever < level.0)
        {
            Some(old) => fail(format!(
                "the level rose to {level}, which member {old} never supported"
            )),
            None => Ok(()),
        }
    }
}
