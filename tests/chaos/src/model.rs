//! What the tester has done to a cluster, and what the cluster must therefore be able to do. No I/O.

use std::collections::BTreeSet;

/// The number of a host, from 1.
pub(crate) type HostId = usize;

/// The largest shape, and a spare host.
pub(crate) const HOSTS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Arbiter,
}

/// A condition of a host that lasts until the end of the episode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Down,
    Frozen,
    DiskFull,
    Stalled,
}

/// What was done to the files of a member. Only a member with such damage may stop or replace itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// The member must notice it when it starts or contacts its peers.
    Evident,
    /// The member may notice it at any later read, so it lasts until the member is replaced.
    Latent,
}

#[derive(Clone, Debug)]
pub(crate) struct Voter {
    pub(crate) host: HostId,
    pub(crate) role: Role,
    pub(crate) fault: Option<Fault>,
    pub(crate) damage: Option<Damage>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    pub(crate) voters: Vec<Voter>,
    /// Pairs of hosts of which the first cannot connect to the second.
    pub(crate) cuts: BTreeSet<(HostId, HostId)>,
    /// Hosts that were damaged in this episode while they reached no quorum. Their lost entries may have had no other copy.
    pub(crate) damaged_without_quorum: BTreeSet<HostId>,
    pub(crate) has_rotated: bool,
    /// True if the hosts have formed the cluster from one list, which the round does not change.
    pub(crate) is_listed: bool,
    /// Set by a recovery or a reported loss. The clients' history cannot be checked across it, so the round ends.
    pub(crate) has_timeline_ended: bool,
}

impl Model {
    pub(crate) fn voter(&self, host: HostId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.host == host)
    }

    pub(crate) fn voter_mut(&mut self, host: HostId) -> &mut Voter {
        let voter = self.voters.iter_mut().find(|voter| voter.host == host);
        voter.expect("the host has a member")
    }

    pub(crate) fn hosts(&self, filter: impl Fn(&Voter) -> bool) -> Vec<HostId> {
        let voters = self.voters.iter().filter(|voter| filter(voter));
        voters.map(|voter| voter.host).collect()
    }

    pub(crate) fn all(&self) -> Vec<HostId> {
        self.hosts(|_| true)
    }

    pub(crate) fn servers(&self) -> Vec<HostId> {
        self.hosts(|voter| voter.role == Role::Server)
    }

    /// Returns the hosts without a fault or damage. They may be partitioned.
    pub(crate) fn intact(&self) -> Vec<HostId> {
        self.hosts(|voter| voter.fault.is_none() && voter.damage.is_none())
    }

    /// Returns a host without a member.
    pub(crate) fn spare(&self) -> Option<HostId> {
        (1..=HOSTS).find(|host| self.voter(*host).is_none())
    }

    pub(crate) fn is_single(&self) -> bool {
        self.voters.len() == 1
    }

    /// Returns `true` if nothing is wrong.
    pub(crate) fn is_calm(&self) -> bool {
        self.cuts.is_empty() && self.intact().len() == self.voters.len()
    }

    /// Returns `true` if one more member may lose files: a majority keeps them, or a single member reports the loss.
    pub(crate) fn allows_damage(&self) -> bool {
        let damaged = self.hosts(|voter| voter.damage.is_some()).len();
        let limit = (self.voters.len() - 1) / 2;
        !self.intact().is_empty() && (damaged < limit || self.is_single())
    }

    /// Records that the files of an intact member were changed.
    pub(crate) fn record_damage(&mut self, host: HostId, damage: Damage) {
        if !self.can_lead(host, &self.intact()) {
            self.damaged_without_quorum.insert(host);
        }
        self.voter_mut(host).damage = Some(damage);
    }

    /// Returns `true` if one of these hosts can lead the others.
    pub(crate) fn has_quorum(&self, hosts: &[HostId]) -> bool {
        hosts.iter().any(|leader| self.can_lead(*leader, hosts))
    }

    /// Returns `true` if those of `hosts` that are connected to `leader` in both directions are a majority of the voters.
    fn can_lead(&self, leader: HostId, hosts: &[HostId]) -> bool {
        let is_linked = |a, b| !self.cuts.contains(&(a, b)) && !self.cuts.contains(&(b, a));
        let linked = hosts.iter().filter(|host| is_linked(leader, **host));
        linked.count() > self.voters.len() / 2
    }

    /// Returns `true` if a quorum remains whichever `failures` of these hosts fail.
    pub(crate) fn tolerates(&self, hosts: &[HostId], failures: usize) -> bool {
        let without = |failed: &HostId| -> Vec<HostId> {
            let others = hosts.iter().filter(|host| *host != failed);
            others.copied().collect()
        };

        self.has_quorum(hosts)
            && (failures == 0
                || hosts
                    .iter()
                    .all(|host| self.tolerates(&without(host), failures - 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(size: usize, cuts: &[(HostId, HostId)]) -> Model {
        let voter = |host| Voter {
            host,
            role: Role::Server,
            fault: None,
            damage: None,
        };
        Model {
            voters: (1..=size).map(voter).collect(),
            cuts: cuts.iter().copied().collect(),
            ..Model::default()
        }
    }

    #[test]
    fn tolerance_depends_on_hosts_and_links() {
        let tolerance = |model: Model, hosts: &[HostId]| {
            (0..=HOSTS).rfind(|failures| model.tolerates(hosts, *failures))
        };

        assert_eq!(tolerance(cluster(1, &[]), &[1]), Some(0));
        assert_eq!(tolerance(cluster(5, &[]), &[1, 2, 3, 4, 5]), Some(2));
        assert_eq!(tolerance(cluster(5, &[]), &[1, 2, 3, 4]), Some(1));
        assert_eq!(tolerance(cluster(3, &[(2, 3)]), &[1, 2, 3]), Some(0));
        assert_eq!(tolerance(cluster(3, &[(2, 3)]), &[2, 3]), None);
    }

    #[test]
    fn damage_without_quorum_depends_on_hosts_and_links() {
        let is_recorded = |cuts: &[(HostId, HostId)], fault| {
            let mut model = cluster(3, cuts);
            model.voter_mut(2).fault = fault;
            model.record_damage(1, Damage::Evident);
            model.damaged_without_quorum.contains(&1)
        };

        assert!(!is_recorded(&[(1, 3)], None));
        assert!(!is_recorded(&[], Some(Fault::Down)));
        assert!(is_recorded(&[(1, 3)], Some(Fault::Down)));
        assert!(is_recorded(&[(1, 2), (3, 1)], None));
    }

    #[test]
    fn damage_is_limited_to_a_minority() {
        let mut model = cluster(3, &[]);
        assert!(model.allows_damage());

        model.voter_mut(1).damage = Some(Damage::Latent);
        assert!(!model.allows_damage());
        assert!(!cluster(2, &[]).allows_damage());
    }
}
