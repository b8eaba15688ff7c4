//! Identically configured hosts form a cluster while they boot, crash, are wiped and are partitioned.
//!
//! Each event is one message or one decision of one host, and hosts run at very different speeds, so any fault can fall
//! between any two steps of the protocol. The checks:
//!
//! - No cluster is created while a host has data or is about to get it, or has evidence of an earlier cluster.
//! - A new cluster serves clients only once a majority of the list has voted in it.
//! - No connected member is replaced, and no removed name is admitted.
//! - Once the faults end, all hosts become voters of one cluster. An operator is needed only where `status` asks for one.

mod cluster;

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use kvorum_core::MemberId;
use kvorum_core::formation::{
    Applicant, DeclaredHost, Evidence, HostList, HostState, Step, plan_admission,
};
use kvorum_core::membership::Role;
use kvorum_oracle::generate::SeededRandom;
use kvorum_proto::kvorumpb::{HostAdmission, MemberChange, MemberHost, MemberOp, member_op};

use crate::check::{Checked, Violation, fail};
use crate::config::SimRequest;
use crate::report::RunStats;
use crate::trace::Trace;
use cluster::Cluster;

/// Steps of each host in which the cluster must be complete after the faults.
const HEAL_STEPS: usize = 200;

/// Index of a cluster, and the ID of a member in it.
type Identity = (usize, MemberId);

/// Next step of a host without data.
#[derive(Debug)]
enum Phase {
    /// Responses of the current round so far.
    Querying(Vec<Option<HostState>>),
    Decided(Step),
    /// The host was admitted, and the response is on its way.
    Admitted(Identity),
}

enum Process {
    Stopped,
    /// With the ID that follows from its key.
    Waiting(Box<Applicant>, MemberId, Phase),
    Member,
}

struct Host {
    entry: DeclaredHost,
    data: Option<Identity>,
    /// Whether a managed directory has certificates.
    has_evidence: bool,
    process: Process,
    /// The host takes one of this many turns.
    slowness: u64,
}

struct Simulation {
    rng: SeededRandom,
    list: HostList,
    hosts: Vec<Host>,
    clusters: Vec<Cluster>,
    /// Pairs of hosts of which the first cannot connect to the second.
    cuts: BTreeSet<(usize, usize)>,
    /// Join requests that have timed out, and may still arrive: sender, receiver and ID.
    delayed: Vec<(usize, usize, MemberId)>,
    is_start_empty_requested: bool,
    has_faults: bool,
    stats: RunStats,
    trace: Trace,
}

/// Runs one seed. Returns its statistics, the hash of its trace, and the violation.
pub(crate) fn run(params: SimRequest, print_trace: bool) -> (RunStats, u64, Option<Violation>) {
    let mut site = Simulation::new(params.seed, print_trace);
    let result = site.run_with_faults(params.ops).and_then(|()| site.heal());
    (site.stats, site.trace.hash(), result.err())
}

impl Simulation {
    fn new(seed: u64, print_trace: bool) -> Self {
        let mut rng = SeededRandom::new(seed);
        let (size, has_arbiter) = rng.pick(&[(1, false), (3, false), (5, false), (3, true)]);
        let arbiter = has_arbiter.then(|| rng.index(size));
        let entry = |index| DeclaredHost {
            name: format!("h{index}"),
            host: format!("h{index}.site"),
            port: 2380,
            is_arbiter: Some(index) == arbiter,
        };
        let list = HostList::new((0..size).map(entry).collect()).expect("the names are distinct");

        let host = |entry: &DeclaredHost| Host {
            entry: entry.clone(),
            data: None,
            has_evidence: false,
            process: Process::Stopped,
            slowness: 1,
        };
        Self {
            rng,
            hosts: list.iter().map(host).collect(),
            list,
            clusters: Vec::new(),
            cuts: BTreeSet::new(),
            delayed: Vec::new(),
            is_start_empty_requested: false,
            has_faults: true,
            stats: RunStats {
                seeds: 1,
                ..RunStats::default()
            },
            trace: Trace::new(print_trace),
        }
    }

    fn note(&mut self, host: usize, event: impl FnOnce() -> String) {
        self.trace.mix(&[self.stats.events, host as u64]);
        self.trace
            .line(self.stats.events * 1000, format_args!("h{host}"), event);
    }

    fn run_with_faults(&mut self, events: u64) -> Checked {
        let fault_rarity = self.rng.pick(&[5, 15, 50, 150]);
        for _ in 0..events {
            self.stats.events += 1;
            let host = self.rng.index(self.hosts.len());
            if self.rng.one_in(fault_rarity) {
                self.inject_fault(host)?;
            } else if self.rng.one_in(self.hosts[host].slowness) {
                self.step(host)?;
            }
        }
        Ok(())
    }

    fn inject_fault(&mut self, host: usize) -> Checked {
        let other = self.rng.index(self.hosts.len());
        match self.rng.below(20) {
            0 => self.hosts[host].process = Process::Stopped,
            1..=3 => self.wipe(host),
            4 => {
                self.note(host, || format!("cannot reach h{other}"));
                self.stats.cuts += u64::from(host != other && self.cuts.insert((host, other)));
            }
            5..=7 => self.cuts.clear(),
            8..=13 => self.hosts[host].slowness = self.rng.pick(&[1, 1, 1, 4, 100]),
            14 => self.remove(host, other),
            15 => self.admit_all(),
            16 => self.request_start_empty(host),
            17 => self.wipe_stranded(),
            _ => {
                if let Some((from, to, id)) = self.delayed.pop() {
                    self.request_admission(from, to, id)?;
                }
            }
        }
        Ok(())
    }

    /// Empties the data directory, or swaps the whole host.
    fn wipe(&mut self, index: usize) {
        self.note(index, || "is wiped".to_owned());
        let host = &mut self.hosts[index];
        host.process = Process::Stopped;
        host.data = None;
        host.has_evidence &= self.rng.one_in(2);
    }

    /// Wipes the members that were removed, or whose cluster has lost its majority permanently.
    fn wipe_stranded(&mut self) {
        let ids = self
            .hosts
            .iter()
            .filter_map(|host| Some(host.data?.1))
            .collect();
        for host in 0..self.hosts.len() {
            if let Some((cluster, id)) = self.hosts[host].data
                && (self.clusters[cluster].members().is_removed(id)
                    || !self.clusters[cluster].has_quorum(&ids))
            {
                self.wipe(host);
            }
        }
    }

    fn request_start_empty(&mut self, host: usize) {
        if let Process::Waiting(applicant, ..) = &mut self.hosts[host].process {
            applicant.start_empty();
            self.is_start_empty_requested = true;
        }
    }

    fn remove(&mut self, host: usize, through: usize) {
        let Some(((cluster, id), connected)) = self.quorum_at(through) else {
            return;
        };
        let cluster = &mut self.clusters[cluster];
        let name = &self.hosts[host].entry.name;
        let Some(member) = cluster.members().iter().find(|member| member.name == *name) else {
            return;
        };

        let op = Some(member_op::Op::Remove(member.id));
        let change = MemberChange {
            ops: vec![MemberOp { op }],
            ..MemberChange::default()
        };
        if cluster.change(id, &connected, &change).is_ok() {
            cluster.barred.insert(name.clone());
            self.stats.removed += 1;
            self.note(host, || "is removed".to_owned());
        }
    }

    fn admit_all(&mut self) {
        if let Some(cluster) = self.clusters.last_mut() {
            cluster
                .barred
                .clone()
                .iter()
                .for_each(|name| cluster.admit(name));
        }
    }

    /// Returns the member that runs on a host. A removed one has exited.
    fn member_at(&self, host: usize) -> Option<Identity> {
        let host = &self.hosts[host];
        let identity = host
            .data
            .filter(|_| matches!(host.process, Process::Member));
        identity.filter(|(cluster, id)| !self.clusters[*cluster].members().is_removed(*id))
    }

    /// Returns the member of a host and those that it is connected to, if they can commit.
    fn quorum_at(&self, host: usize) -> Option<(Identity, BTreeSet<MemberId>)> {
        let own = self.member_at(host)?;
        let is_linked = |other: &usize| {
            !self.cuts.contains(&(host, *other)) && !self.cuts.contains(&(*other, host))
        };
        let linked = (0..self.hosts.len()).filter(is_linked);
        let connected = linked
            .filter_map(|other| Some(self.member_at(other)?.1))
            .collect();
        self.clusters[own.0]
            .has_quorum(&connected)
            .then_some((own, connected))
    }

    fn step(&mut self, host: usize) -> Checked {
        if matches!(self.hosts[host].process, Process::Member) {
            return self.step_member(host);
        }

        self.hosts[host].process =
            match std::mem::replace(&mut self.hosts[host].process, Process::Stopped) {
                Process::Waiting(mut applicant, mut id, phase) => {
                    match self.step_waiting(host, &mut applicant, &mut id, phase)? {
                        Some(next) => Process::Waiting(applicant, id, next),
                        None => Process::Stopped,
                    }
                }
                _ => self.boot(host),
            };
        Ok(())
    }

    fn boot(&mut self, host: usize) -> Process {
        self.note(host, || "boots".to_owned());
        self.stats.starts += 1;
        if self.hosts[host].data.is_some() {
            return Process::Member;
        }

        let applicant = Applicant::new(self.list.clone(), &self.hosts[host].entry.name);
        Process::Waiting(applicant.into(), MemberId(self.rng.any()), self.new_round())
    }

    fn new_round(&self) -> Phase {
        Phase::Querying(vec![None; self.hosts.len() - 1])
    }

    fn step_member(&mut self, host: usize) -> Checked {
        let Some(((cluster, id), connected)) = self.quorum_at(host) else {
            return Ok(());
        };
        let cluster = &mut self.clusters[cluster];
        cluster.advance(id, &self.hosts[host].entry.name, &connected);

        if cluster.members().awaited_founders().is_none() {
            if cluster.voters_max <= self.hosts.len() / 2 {
                return fail("a cluster serves clients before a majority of the hosts has joined");
            }
            self.hosts[host].has_evidence = !self.hosts[host].entry.is_arbiter;
        }
        Ok(())
    }

    /// Returns the next phase, or `None` once the host has data.
    fn step_waiting(
        &mut self,
        host: usize,
        applicant: &mut Applicant,
        id: &mut MemberId,
        phase: Phase,
    ) -> Result<Option<Phase>, Violation> {
        match phase {
            Phase::Querying(mut states) => {
                let open: Vec<_> = (0..states.len())
                    .filter(|slot| states[*slot].is_none())
                    .collect();
                if open.is_empty() {
                    let step = applicant.decide(&states.into_iter().flatten().collect::<Vec<_>>());
                    self.note(host, || format!("{step:?}"));
                    return Ok(Some(Phase::Decided(step)));
                }

                let slot = self.rng.pick(&open);
                states[slot] = Some(self.query(host, slot + usize::from(slot >= host)));
                return Ok(Some(Phase::Querying(states)));
            }
            Phase::Decided(Step::Wait(_)) => {}
            Phase::Decided(Step::Inspect) => {
                let evidence = if self.hosts[host].has_evidence {
                    Evidence::Found("certificates".to_owned())
                } else {
                    Evidence::None
                };
                applicant.consent(evidence, NonZeroU64::MIN | self.rng.any());
            }
            Phase::Decided(Step::Join(members)) => {
                let name = self.rng.pick(&members).name;
                let to = self
                    .list
                    .iter()
                    .position(|entry| entry.name == name)
                    .expect("it is listed");
                if self.cuts.contains(&(host, to)) || (self.has_faults && self.rng.one_in(8)) {
                    self.delayed.push((host, to, *id));
                } else if let Some(identity) = self.request_admission(host, to, *id)? {
                    return Ok(Some(Phase::Admitted(identity)));
                } else if self.rng.one_in(2) {
                    *id = MemberId(self.rng.any());
                }
            }
            Phase::Decided(Step::Create) => return self.create(host, *id).map(|()| None),
            Phase::Admitted(identity) => {
                self.hosts[host].data = Some(identity);
                return Ok(None);
            }
        }
        Ok(Some(self.new_round()))
    }

    fn query(&mut self, from: usize, to: usize) -> HostState {
        self.stats.messages += 1;
        match (&self.hosts[to].process, self.member_at(to)) {
            _ if self.cuts.contains(&(from, to)) => HostState::Unknown("timed out".to_owned()),
            (Process::Waiting(applicant, ..), _) => HostState::Empty(applicant.state().clone()),
            (_, Some((cluster, _))) => HostState::Member(MemberHost {
                cluster_id: cluster as u64,
                ..MemberHost::default()
            }),
            _ => HostState::Unknown("connection refused".to_owned()),
        }
    }

    fn create(&mut self, host: usize, id: MemberId) -> Checked {
        let is_requested = self.is_start_empty_requested;
        for other in &self.hosts {
            let name = &other.entry.name;
            if other.data.is_some()
                || matches!(other.process, Process::Waiting(_, _, Phase::Admitted(_)))
            {
                return fail(format!(
                    "two clusters: h{host} creates one while {name} belongs to another"
                ));
            }
            if other.has_evidence && !is_requested {
                return fail(format!(
                    "h{host} creates a cluster while {name} has the certificates of another"
                ));
            }
        }

        // A request lasts as long as the process that has received it.
        let has_request = |host: &Host| matches!(&host.process, Process::Waiting(own, ..) if own.state().start_empty);
        self.is_start_empty_requested = self.hosts.iter().any(has_request);
        self.stats.formed += 1;
        self.hosts[host].data = Some((self.clusters.len(), id));
        self.clusters.push(Cluster::new(
            &self.hosts[host].entry,
            id,
            self.list.majority(),
        ));
        Ok(())
    }

    /// Delivers a join request. Returns the new identity if it is accepted.
    fn request_admission(
        &mut self,
        from: usize,
        to: usize,
        id: MemberId,
    ) -> Result<Option<Identity>, Violation> {
        let Some(((index, receiver), connected)) = self.quorum_at(to) else {
            return Ok(None);
        };
        let cluster = &mut self.clusters[index];
        let entry = &self.hosts[from].entry;
        let admission = HostAdmission {
            name: entry.name.clone(),
            ..HostAdmission::default()
        };

        if let Some(change) = plan_admission(cluster.members(), entry, id, admission) {
            self.stats.changes += 1;
            if cluster.change(receiver, &connected, &change).is_err() {
                return Ok(None);
            }
            self.stats.swapped += u64::from(change.ops.len() > 1);
        }

        if cluster.barred.contains(&entry.name) {
            return fail(format!("h{from} is admitted after its removal"));
        }
        if connected.iter().any(|id| cluster.members().is_removed(*id)) {
            return fail(format!(
                "a request of h{from} has replaced a connected member"
            ));
        }
        self.note(from, || format!("is admitted by h{to}"));
        Ok(Some((index, id)))
    }

    /// Ends the faults, does what `status` would advise, and checks that the cluster becomes complete.
    fn heal(&mut self) -> Checked {
        self.has_faults = false;
        self.cuts.clear();
        self.admit_all();

        for step in 0..HEAL_STEPS {
            self.stats.events += 1;
            (0..self.hosts.len()).try_for_each(|host| self.step(host))?;
            // After the responses in flight have arrived.
            if step == 1 {
                self.wipe_stranded();
            }
            if self.hosts.iter().any(|host| host.has_evidence) {
                self.request_start_empty(0);
            }
        }

        for (index, host) in self.hosts.iter().enumerate() {
            let role = if host.entry.is_arbiter {
                Role::Arbiter
            } else {
                Role::Voter
            };
            let is_complete = self.member_at(index).is_some_and(|(cluster, id)| {
                let members = self.clusters[cluster].members();
                members.role(id) == Some(role)
                    && members.voters().count() == self.hosts.len()
                    && members.awaited_founders().is_none()
            });
            if !is_complete {
                return fail(format!(
                    "h{index} is not a voter of a complete cluster after the faults have ended"
                ));
            }
        }
        Ok(())
    }
}
