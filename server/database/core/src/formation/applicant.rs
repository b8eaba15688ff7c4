//! What a declared host without data does: join, create the cluster, or wait.
//!
//! The host queries all others in rounds. One round in which all are empty proves nothing, because the responses are from
//! different moments: B responds, then joins C, and C is wiped before it responds. So each host publishes a random number
//! as its *consent*, which ends when it tries to join, and with its process. If two consecutive rounds return the same
//! numbers, all consents were valid between those rounds. (This is the double collect of an atomic snapshot: Afek et al.,
//! "Atomic Snapshots of Shared Memory", 1993.) From then on no member exists that could admit a host, and only one host
//! may create a cluster.
//!
//! A host with unusable files never consents, and joins only a cluster that `readmission` accepts.

use std::num::NonZeroU64;

use kvorum_proto::kvorumpb::EmptyHost;

use super::host_list::{DeclaredHost, HostList};
use super::host_state::{HostState, is_same_cluster};
use super::readmission::OldMember;
use crate::mutants::{self, Mutant};

/// What a host without data does after it has queried all other hosts once, which is called a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Request admission from these hosts, one after the other.
    Join(Vec<DeclaredHost>),
    /// Search this host for evidence of an earlier cluster, and call [`Applicant::consent`].
    Inspect,
    /// Create the cluster.
    Create,
    /// Start another round later.
    Wait(WaitReason),
}

/// Result of a host's search for evidence that the site has had a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Nothing was found, and the host has no backup target.
    None,
    /// Nothing was found, also in the backup target.
    EmptyTarget,
    /// Nothing was found, and the backup target is left to the hosts that write backups.
    UnsearchedTarget,
    /// Describes what was found.
    Found(String),
    /// Says why the backup target, which may have backups, cannot be read.
    Unreadable(String),
}

/// Why a host neither joins nor creates a cluster. Hosts are given by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// These hosts have not responded, or have another bootstrap secret.
    Unknown(Vec<String>),
    /// These hosts are members of different clusters.
    TwoClusters(String, String),
    /// The first host's address leads to the second host.
    WrongHost(String, String),
    /// The named host is configured with a different host list, which is the second field.
    DifferentList(String, String),
    /// The named host has found evidence of an earlier cluster, which the second field describes.
    EarlierCluster(String, String),
    /// The named host cannot read the backup target, for the reason in the second field.
    UnreadableTarget(String, String),
    /// The named host leaves its backup target to others, and none of those has searched it.
    UnsearchedTarget(String),
    /// The named host has the files of a member that cannot run.
    OldFiles(String),
    /// The local host has unusable files, and too few hosts serve one cluster for it to be readmitted.
    NoMajority,
    /// These hosts are empty, but have not seen all others yet.
    NoConsent(Vec<String>),
    /// All hosts agree, and the named one is about to create the cluster.
    Creator(String),
}

/// A declared host without data. Lives as long as its process.
#[derive(Clone, Debug)]
pub struct Applicant {
    hosts: HostList,
    own: EmptyHost,
    /// Consents of all hosts in the previous round, if it allowed a new cluster.
    previous: Option<Vec<u64>>,
    /// True if the previous round has waited while this host's search was incomplete.
    must_search_again: bool,
    /// What this host's unusable files show, if it has any.
    old: Option<OldMember>,
}

impl Applicant {
    /// Creates the state of the host `name`.
    ///
    /// # Panics
    /// Panics if the host is not listed.
    #[must_use]
    pub fn new(hosts: HostList, name: &str) -> Self {
        assert!(hosts.get(name).is_some(), "{name} is not in {hosts}");
        let own = EmptyHost {
            name: name.to_owned(),
            hosts: hosts.to_string(),
            ..EmptyHost::default()
        };
        Self {
            hosts,
            own,
            previous: None,
            must_search_again: false,
            old: None,
        }
    }

    /// Sets the random number by which a member tells this process from another one with its name.
    #[must_use]
    pub const fn with_instance(mut self, instance: u64) -> Self {
        self.own.instance = instance;
        self
    }

    /// Records that this host has the files of a member that cannot run.
    #[must_use]
    pub fn with_old_files(mut self, old: Option<OldMember>) -> Self {
        self.own.has_old_files = old.is_some();
        self.old = old;
        self
    }

    /// Returns the response to the queries of other hosts.
    #[must_use]
    pub const fn state(&self) -> &EmptyHost {
        &self.own
    }

    /// Returns the hosts to query in each round.
    pub fn others(&self) -> impl Iterator<Item = &DeclaredHost> {
        self.hosts.iter().filter(|host| host.name != self.own.name)
    }

    /// Completes [`Step::Inspect`]. The host publishes `random` as its consent to the creation of a cluster, so that number
    /// must never be used again.
    pub fn consent(&mut self, evidence: Evidence, random: NonZeroU64) {
        self.own.is_target_unreadable = matches!(evidence, Evidence::Unreadable(_));
        self.own.is_target_empty = evidence == Evidence::EmptyTarget;
        self.own.needs_target_search = evidence == Evidence::UnsearchedTarget;
        self.own.earlier_cluster = match evidence {
            Evidence::None | Evidence::EmptyTarget | Evidence::UnsearchedTarget => String::new(),
            Evidence::Found(text) | Evidence::Unreadable(text) => text,
        };
        self.own.consent = random.get();
    }

    /// Ends the consent, because this host may be about to receive data.
    pub const fn withdraw(&mut self) {
        self.own.consent = 0;
    }

    /// Records an administrator's request to disregard the evidence of an earlier cluster, on all hosts. It ends when a
    /// member responds.
    pub const fn start_empty(&mut self) {
        self.own.start_empty = true;
    }

    /// Decides on the results of a round, which must have begun after the previous call.
    ///
    /// # Panics
    /// Panics unless there is one result for each of [`others`](Self::others), whose order they must have.
    pub fn decide(&mut self, states: &[HostState]) -> Step {
        assert_eq!(states.len(), self.others().count());
        if let Some(old) = &self.old {
            let others: Vec<_> = self.others().zip(states).collect();
            return match old.choose_cluster(&others) {
                Some(hosts) => Step::Join(hosts),
                None => Step::Wait(self.two_clusters(states).unwrap_or(WaitReason::NoMajority)),
            };
        }
        let previous = self.previous.take();

        let others = match self.all_empty(states) {
            Ok(others) => others,
            Err(step) => {
                if !mutants::on(Mutant::ConsentKeptWhileJoining) {
                    self.withdraw();
                }
                // With `start_empty`, an administrator has agreed to give up the data of an earlier cluster. If a
                // member responds, a cluster exists now, and that permission does not extend to its data. Clear the
                // flag, or losing this cluster too would silently create another empty one.
                self.own.start_empty &= !states
                    .iter()
                    .any(|state| matches!(state, HostState::Member(_)));
                return step;
            }
        };
        if std::mem::take(&mut self.must_search_again) || self.own.consent == 0 {
            return Step::Inspect;
        }

        let all = [&[&self.own], &others[..]].concat();
        if let Some(reason) = objection(&all) {
            self.must_search_again = self.own.is_target_unreadable;
            return Step::Wait(reason);
        }

        let consents: Vec<u64> = all.iter().map(|host| host.consent).collect();
        let creator = &self.hosts.creator().name;
        let is_creator = *creator == self.own.name || mutants::on(Mutant::CreatedByAnyHost);
        let is_confirmed = previous.as_ref() == Some(&consents);
        self.previous = Some(consents);
        if is_creator && is_confirmed {
            Step::Create
        } else {
            Step::Wait(WaitReason::Creator(creator.clone()))
        }
    }

    /// Returns the other hosts if all are empty and configured like this one; otherwise what to do instead.
    fn all_empty<'a>(&self, states: &'a [HostState]) -> Result<Vec<&'a EmptyHost>, Step> {
        if let Some(reason) = self.two_clusters(states) {
            return Err(Step::Wait(reason));
        }

        let mut members = Vec::new();
        let mut empty = Vec::new();
        let mut unknown = Vec::new();
        for (host, state) in self.others().zip(states) {
            match state {
                HostState::Member(_) => members.push(host.clone()),
                HostState::Empty(state) => empty.push((host, state)),
                HostState::Unknown(_) | HostState::OtherSecret => unknown.push(host.name.clone()),
            }
        }
        if !members.is_empty() {
            return Err(Step::Join(members));
        }

        for (host, state) in &empty {
            let name = host.name.clone();
            if state.hosts != self.own.hosts {
                return Err(Step::Wait(WaitReason::DifferentList(
                    name,
                    state.hosts.clone(),
                )));
            }
            // With a wrong DNS record, an empty host could respond in place of one that has data. Check that the
            // response is from the host that was queried.
            if state.name != name {
                return Err(Step::Wait(WaitReason::WrongHost(name, state.name.clone())));
            }
        }

        let is_enough = mutants::on(Mutant::CreatedByMajority) && unknown.len() <= empty.len();
        if !unknown.is_empty() && !is_enough {
            return Err(Step::Wait(WaitReason::Unknown(unknown)));
        }
        Ok(empty.into_iter().map(|(_, state)| state).collect())
    }

    /// Names two hosts that are members of different clusters, if there are such.
    fn two_clusters(&self, states: &[HostState]) -> Option<WaitReason> {
        let hosts = self.others().zip(states);
        let mut members = hosts.filter_map(|(host, state)| match state {
            HostState::Member(cluster) => Some((host, cluster)),
            _ => None,
        });

        let (first, cluster) = members.next()?;
        let (second, _) = members.find(|(_, other)| !is_same_cluster(other, cluster))?;
        Some(WaitReason::TwoClusters(
            first.name.clone(),
            second.name.clone(),
        ))
    }
}

/// Returns why empty hosts must not create a cluster yet.
fn objection(all: &[&EmptyHost]) -> Option<WaitReason> {
    if let Some(host) = all.iter().find(|host| host.has_old_files) {
        return Some(WaitReason::OldFiles(host.name.clone()));
    }

    let is_overruled =
        all.iter().any(|host| host.start_empty) || mutants::on(Mutant::CreatedDespiteEvidence);
    let witnesses = all.iter().filter(|host| !host.earlier_cluster.is_empty());
    let witness = witnesses.min_by_key(|host| host.is_target_unreadable);
    if let Some(host) = witness.filter(|_| !is_overruled) {
        let (name, text) = (host.name.clone(), host.earlier_cluster.clone());
        return Some(if host.is_target_unreadable {
            WaitReason::UnreadableTarget(name, text)
        } else {
            WaitReason::EarlierCluster(name, text)
        });
    }

    let undecided: Vec<_> = all
        .iter()
        .filter(|host| host.consent == 0)
        .map(|host| host.name.clone())
        .collect();
    if !undecided.is_empty() {
        return Some(WaitReason::NoConsent(undecided));
    }

    let is_searched = all.iter().any(|host| host.is_target_empty);
    let relying = all.iter().find(|host| host.needs_target_search);
    relying
        .filter(|_| !is_searched && !is_overruled)
        .map(|host| WaitReason::UnsearchedTarget(host.name.clone()))
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::MemberHost;

    use super::*;

    /// The simulator covers boots, wipes and partitions. These are the inputs that it does not produce, or too rarely.
    #[test]
    fn creates_only_after_two_equal_rounds_with_all_hosts() {
        let host = |name: &str| DeclaredHost {
            name: name.into(),
            host: name.into(),
            port: 1,
            is_arbiter: false,
        };
        let hosts = HostList::new(["c", "a", "b"].map(host).into()).expect("valid");
        let empty = |name: &str, list: &str, consent| {
            HostState::Empty(EmptyHost {
                name: name.into(),
                hosts: list.into(),
                consent,
                ..EmptyHost::default()
            })
        };
        let member = |cluster_id| {
            HostState::Member(MemberHost {
                cluster_id,
                ..MemberHost::default()
            })
        };
        let list = &hosts.to_string();
        let round = |consent| [empty("b", list, 1), empty("c", list, consent)];

        let mut creator = Applicant::new(hosts, "a");
        assert_eq!(creator.decide(&round(1)), Step::Inspect);
        creator.consent(Evidence::None, NonZeroU64::MIN);
        let pending = WaitReason::Creator("a".into());
        assert_eq!(creator.decide(&round(1)), Step::Wait(pending.clone()));

        for (states, reason) in [
            (round(2), pending),
            (
                [empty("b", list, 1), empty("b", list, 1)],
                WaitReason::WrongHost("c".into(), "b".into()),
            ),
            (
                [empty("b", list, 1), empty("c", "x", 1)],
                WaitReason::DifferentList("c".into(), "x".into()),
            ),
            (
                [member(1), member(2)],
                WaitReason::TwoClusters("b".into(), "c".into()),
            ),
            (
                [empty("b", list, 1), HostState::OtherSecret],
                WaitReason::Unknown(vec!["c".into()]),
            ),
        ] {
            assert_eq!(creator.clone().decide(&states), Step::Wait(reason));
        }

        let mut returning = creator.clone().with_old_files(Some(OldMember::default()));
        assert_eq!(
            returning.decide(&[member(1), member(2)]),
            Step::Wait(WaitReason::TwoClusters("b".into(), "c".into()))
        );

        // An unreadable target is searched again after each round that has waited for it.
        let mut blind = creator.clone();
        let two = NonZeroU64::MIN.saturating_add(1);
        blind.consent(Evidence::Unreadable("down".into()), two);
        let mut overruled = blind.clone();
        let unreadable = WaitReason::UnreadableTarget("a".into(), "down".into());
        assert_eq!(blind.decide(&round(1)), Step::Wait(unreadable));
        assert_eq!(blind.decide(&round(1)), Step::Inspect);

        // A host that writes no backups relies on another's search.
        let mut relying = creator.clone();
        relying.consent(Evidence::UnsearchedTarget, two);
        let unsearched = WaitReason::UnsearchedTarget("a".into());
        assert_eq!(relying.decide(&round(1)), Step::Wait(unsearched));
        let mut searched = round(1);
        if let HostState::Empty(host) = &mut searched[0] {
            host.is_target_empty = true;
        }
        relying.decide(&searched);
        assert_eq!(relying.decide(&searched), Step::Create);

        overruled.start_empty();
        overruled.decide(&round(1));
        assert_eq!(overruled.decide(&round(1)), Step::Create);

        assert_eq!(creator.decide(&round(1)), Step::Create);

        creator.start_empty();
        creator.decide(&[member(1), empty("c", list, 1)]);
        assert!(!creator.state().start_empty);
    }
}
