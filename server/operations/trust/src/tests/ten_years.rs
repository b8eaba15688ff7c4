//! Simulates ten years of cluster operation with an injected clock.
//!
//! Certificates, files, the CA state and the decisions of each member are real. The network and Raft are modeled: a
//! member sees the CA state and may change it while it and another member accept each other's certificates.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_core::ca::{APPLICATION_LIFETIME_S, CaState};
use kvorum_core::cluster_time::{ClusterTime, TimeEstimator};
use kvorum_core::membership::ClusterMembership;
use kvorum_peer::WallClock;
use kvorum_pki::secret_files::PENDING_CA;
use kvorum_pki::{CertificateChain, CertificatePurpose, KeyPair, certificates_from_pem, csr};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    CaInit, CaOp, CertificateKind, ClientKey, KeyRenewal, ManagedCertificate, Revocation,
};
use kvorum_test_support::{Rng, TempDir, seeds};
use kvorum_types::Timestamp;
use prost::Message as _;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::certificates::issue::ClientCertificateOrder;
use crate::certificates::key_changes::cluster_key_update;
use crate::certificates::managed::{Due, Managed};
use crate::certificates::options::{CaOptions, CertUse};
use crate::certificates::renewal::ClusterView;
use crate::certificates::rotation::{Leader, at, start_op};
use crate::key_store::der;
use crate::{CertificateLifetimes, CertificateManager, create_ca, migrate_ca, saved_cluster_key};

const DAY_S: i64 = 24 * 3600;
const YEAR_S: i64 = 365 * DAY_S;

struct Host {
    options: CaOptions,
    /// `None` while the host is off.
    manager: Option<CertificateManager>,
    /// CA state as this member has last seen it.
    ca_state: CaState,
    address: Ipv4Addr,
    clock_offset_s: i64,
    estimator: TimeEstimator,
    uptime_s: i64,
    time: Option<ClusterTime>,
}

impl Host {
    fn manager(&self) -> &CertificateManager {
        self.manager.as_ref().expect("running")
    }

    fn accepts(&self, peer: &Self) -> bool {
        let (Some(own), Some(peer)) = (&self.manager, &peer.manager) else {
            return false;
        };

        let trusted = own.listeners.trust.borrow();
        trusted
            .verify_chain(
                &peer.certs.node().chain.certificates,
                CertificatePurpose::Peer,
            )
            .is_ok()
    }
}

struct Simulation {
    seed: u64,
    rng: Rng,
    dir: TempDir,
    built_s: i64,
    now_s: i64,
    hosts: Vec<Host>,
    members: Vec<pb::Member>,
    ca_state: CaState,
    /// Renewed by the first host.
    managed: Option<Managed>,
    /// Certificates that applications loaded on the first day: a managed one, and one that nothing renews.
    loaded_once: Vec<CertificateChain>,
    /// The roots that they loaded.
    first_roots: Vec<CertificateDer<'static>>,
    /// Client certificates that must never be accepted again.
    rejected: Vec<CertificateChain>,
}

impl Simulation {
    /// Creates a cluster of four, removes one member and revokes a client.
    fn new(seed: u64) -> Self {
        let now_s = Timestamp::now().unix_s();
        let mut sim = Self {
            seed,
            rng: Rng::with_seed(seed),
            dir: super::memory_dir(),
            built_s: now_s - DAY_S,
            now_s,
            hosts: Vec::new(),
            members: Vec::new(),
            ca_state: CaState::default(),
            managed: None,
            loaded_once: Vec::new(),
            first_roots: Vec::new(),
            rejected: Vec::new(),
        };
        fs::create_dir_all(sim.dir.join("app")).expect("creates");
        (1..=4).for_each(|id| sim.add_member(id));
        sim.settle();

        let removed = sim.hosts.pop().expect("four");
        sim.members.pop();
        sim.ca_state
            .set_removed_members(&[removed.options.member_id].into());
        sim.rejected.push(
            removed
                .manager()
                .certs
                .get(CertUse::Admin)
                .expect("issued")
                .chain
                .clone(),
        );

        let (_, revoked) = sim.issue("thief", 20 * YEAR_S, KeyRenewal::Holder);
        let revocation = Revocation {
            subject: Some(Subject::Serial(revoked.serial.as_bytes().to_vec().into())),
            ..Revocation::default()
        };
        sim.apply(&at(sim.now(), Op::Revoke(revocation)));
        sim.rejected.push(revoked);

        let (managed, chain) = sim.issue("app", 90 * DAY_S, KeyRenewal::Managed);
        fs::write(sim.dir.join("app/app.key"), "").expect("writes");
        managed.install(&chain).expect("writes");
        sim.managed = Some(managed);

        let (_, copied) = sim.issue("copied", APPLICATION_LIFETIME_S, KeyRenewal::Holder);
        sim.loaded_once = vec![chain, copied];
        sim.first_roots = sim.ca_state.root_bundle().map(der).collect();
        sim.settle();
        sim
    }

    fn add_member(&mut self, id: u8) {
        let days = |days: u64| Duration::from_secs(days * DAY_S.unsigned_abs());
        let options = CaOptions {
            tls_policy: kvorum_pki::tls::TlsPolicy::default(),
            pki_dir: self.dir.join(id.to_string()),
            member_id: MemberId(id.into()),
            lifetimes: CertificateLifetimes {
                node: days(30),
                client: days(90),
                console: days(90),
            },
            names: Vec::new(),
            client_cert_auth: true,
            serves_clients: true,
            clock: WallClock::default(),
        };

        let member = pb::Member {
            id: id.into(),
            name: format!("m{id}"),
            ..pb::Member::default()
        };

        if let Some(first) = self.hosts.first() {
            migrate_ca(
                &saved_cluster_key(&first.options.pki_dir, &self.ca_state).expect("readable"),
                &options.pki_dir,
                &self.ca_state,
                &member,
            )
            .expect("issues");
        } else {
            create_ca(&options, &member.name).expect("creates");
            let init = fs::read(options.pki_dir.join(PENDING_CA)).expect("exists");
            self.apply(&at(
                self.now(),
                Op::Init(CaInit::decode(&init[..]).expect("valid")),
            ));
        }

        self.members.push(member);
        self.hosts.push(Host {
            options,
            manager: None,
            ca_state: self.ca_state.clone(),
            address: Ipv4Addr::new(10, 0, 0, id),
            clock_offset_s: 0,
            estimator: TimeEstimator::new(Timestamp::EPOCH, None),
            uptime_s: 0,
            time: None,
        });
    }

    fn issue(
        &mut self,
        user: &str,
        lifetime_s: i64,
        renewal: KeyRenewal,
    ) -> (Managed, CertificateChain) {
        let csr_der =
            bytes::Bytes::from(csr::create(&KeyPair::generate().expect("random")).expect("signs"));
        let key = ClientKey {
            kind: CertificateKind::Client.into(),
            user: user.to_owned(),
            renewal: renewal.into(),
            ..ClientKey::default()
        };

        let chain = self.sign(
            ClientCertificateOrder {
                csr_der: csr_der.clone(),
                lifetime_s,
                key,
                renews: bytes::Bytes::new(),
            },
            self.now(),
        );

        let managed = ManagedCertificate {
            dir: self.dir.join(user).display().to_string(),
            user: user.to_owned(),
            kind: CertificateKind::Client.into(),
            lifetime_s,
            csr_der,
            key_id: chain.serial.as_bytes().to_vec().into(),
            last_record: None,
        };
        (Managed(managed), chain)
    }

    /// Returns the true time of the simulation.
    fn now(&self) -> Timestamp {
        Timestamp::from_unix_s(self.now_s)
    }

    fn sign(&mut self, order: ClientCertificateOrder, now: Timestamp) -> CertificateChain {
        let (chain, op) = order
            .sign(&self.hosts[0].manager().keys, &self.ca_state, now)
            .expect("signs");
        self.apply(&at(now, op));
        chain
    }

    fn apply(&mut self, change: &CaOp) {
        let members = ClusterMembership::initial(self.members.clone());
        let applied = self.ca_state.apply(change, &members, &mut Vec::new());
        assert!(applied.is_ok(), "seed {}: {applied:?}", self.seed);
    }

    /// Returns at least one host, and often all.
    fn random_hosts(&mut self) -> Vec<usize> {
        let mask = (1 + self.rng.i64(0..10)).min(7);
        (0..3).filter(|host| mask & (1 << host) != 0).collect()
    }

    fn boot(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        host.options.names = vec![host.address.to_string()];
        host.manager = Some(CertificateManager::open(host.options.clone()).expect("opens"));
        host.estimator = TimeEstimator::new(
            Timestamp::from_unix_s(self.built_s),
            host.time.map(|time| time.settled),
        );
        host.uptime_s = 0;
    }

    /// Advances time, then runs one certificate manager pass on each running member.
    fn tick(&mut self, seconds: i64) {
        self.now_s += seconds;
        let all = 0..self.hosts.len();
        let accepts: Vec<Vec<bool>> = self
            .hosts
            .iter()
            .map(|own| {
                self.hosts
                    .iter()
                    .map(|peer| !std::ptr::eq(own, peer) && own.accepts(peer))
                    .collect()
            })
            .collect();

        let peers_of = |own: usize| {
            all.clone()
                .filter(|peer| accepts[own][*peer] && accepts[*peer][own])
                .collect::<Vec<_>>()
        };
        let connected: Vec<usize> = all
            .clone()
            .filter(|host| !peers_of(*host).is_empty())
            .collect();
        let pick = self.rng.usize(..6);
        let leader = connected.get(pick % connected.len().max(1)).copied();

        let unreachable: Vec<MemberId> = all
            .clone()
            .filter(|host| !connected.contains(host))
            .map(|host| self.hosts[host].options.member_id)
            .collect();

        for index in all.clone() {
            let reading = |host: usize| (self.now_s + self.hosts[host].clock_offset_s) * 1000;
            let own_ms = reading(index);
            let peers_ms = peers_of(index).into_iter().map(reading).collect::<Vec<_>>();
            let host = &mut self.hosts[index];
            let is_current = connected.contains(&index);
            let Some(manager) = &mut host.manager else {
                continue;
            };

            host.uptime_s += seconds;
            let peers: Vec<_> = peers_ms
                .iter()
                .copied()
                .map(Timestamp::from_unix_ms)
                .collect();
            let time = host.estimator.estimate(
                Timestamp::from_unix_ms(own_ms),
                &peers,
                host.uptime_s.unsigned_abs() * 1000,
            );
            host.time = Some(time);
            if is_current {
                host.ca_state = self.ca_state.clone();
            }

            let view = ClusterView {
                ca_state: &host.ca_state,
                time,
                member_name: &self.members[index].name,
                members: &self.members,
                is_current,
            };
            manager.renew(&view).expect("renews");

            let step = (leader == Some(index)).then(|| {
                let leader = Leader {
                    keys: &manager.keys,
                    view: &view,
                    unreachable: &unreachable,
                    knows_reachable: true,
                };
                leader
                    .next_step()
                    .expect("decides")
                    .map(|(change, _)| change)
            });

            let reports = manager
                .reports(&view)
                .into_iter()
                .map(|op| at(time.now, op));
            let members = ClusterMembership::initial(self.members.clone());
            let key_update = cluster_key_update(&manager.keys, &host.ca_state, &members)
                .expect("encrypts")
                .filter(|_| is_current)
                .map(|op| at(time.now, op));
            for change in key_update.or(step.flatten()).into_iter().chain(reports) {
                self.apply(&change);
            }

            if let Some(managed) = self.managed.clone().filter(|_| index == 0 && is_current)
                && managed.check(&self.ca_state, time.now).expect("checks") == Due::Certificate
            {
                managed
                    .install(&self.sign(managed.order(Vec::new()), time.now))
                    .expect("writes");
            }
        }
    }

    /// Lets the cluster run for a while, in steps that are shorter than the renewal window of a member certificate.
    fn run(&mut self, seconds: i64) {
        let steps = seconds / (9 * DAY_S) + 1;
        (0..steps).for_each(|_| self.tick(seconds / steps));
    }

    /// Corrects all clocks, starts all hosts, and runs for a few seconds.
    fn settle(&mut self) {
        for host in 0..self.hosts.len() {
            self.hosts[host].clock_offset_s = 0;
            if self.hosts[host].manager.is_none() {
                self.boot(host);
            }
        }
        (0..3).for_each(|_| self.tick(2));
    }

    /// Injects a random fault and returns its description.
    fn inject_fault(&mut self) -> String {
        let hosts = self.random_hosts();
        match self.rng.i64(0..4) {
            0 => {
                let seconds = self.rng.i64(0..2 * YEAR_S);
                hosts
                    .iter()
                    .for_each(|host| self.hosts[*host].manager = None);
                // Simulate the last weeks in small steps for the members that stay up.
                let last_s = seconds.min(20 * DAY_S);
                self.tick(seconds - last_s);
                self.run(last_s);
                format!("{hosts:?} off for {} days", seconds / DAY_S)
            }
            1 | 2 => {
                let offsets = [
                    -self.now_s,
                    -DAY_S,
                    -YEAR_S,
                    70 * DAY_S,
                    400 * DAY_S,
                    30 * YEAR_S,
                ];
                let offset_s = offsets[self.rng.usize(..6)];
                let reboots = self.rng.i64(0..2) == 0;

                for host in &hosts {
                    self.hosts[*host].clock_offset_s = offset_s;
                    if reboots {
                        self.boot(*host);
                    }
                }

                let seconds = self.rng.i64(0..2 * DAY_S);
                (0..2).for_each(|_| self.tick(seconds / 2));
                format!(
                    "clocks of {hosts:?} at {:+} days, reboot: {reboots}",
                    offset_s / DAY_S
                )
            }
            _ => {
                for host in &hosts {
                    self.hosts[*host].address =
                        Ipv4Addr::from_bits(self.hosts[*host].address.to_bits() + 256);
                    self.boot(*host);
                }
                let seconds = self.rng.i64(0..60 * DAY_S);
                self.run(seconds);
                format!("{hosts:?} moved")
            }
        }
    }

    /// Checks the cluster from the perspective of members and of clients with correct clocks.
    fn check(&self) -> Result<(), Box<dyn std::error::Error>> {
        let verifier = |certificates: Vec<CertificateDer<'static>>| {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(certificates);
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()
        };
        let current_roots = certificates_from_pem(&fs::read(self.dir.join("app/ca.crt"))?)?;
        let clients = [
            verifier(current_roots)?,
            verifier(self.first_roots.clone())?,
        ];
        let app = CertificateChain::from_pem(&fs::read(self.dir.join("app/app.crt"))?)?;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s.unsigned_abs()));

        for (index, host) in self.hosts.iter().enumerate() {
            if !host.accepts(&self.hosts[(index + 1) % 3])
                || !host.accepts(&self.hosts[(index + 2) % 3])
            {
                return Err(format!("host {index} rejects a peer").into());
            }

            let node = &host.manager().certs.node().chain;
            let name = ServerName::from(std::net::IpAddr::V4(host.address));
            for client in &clients {
                client.verify_server_cert(node.leaf(), &node.certificates[1..], &name, &[], now)?;
            }

            let trusted = host.manager().listeners.trust.borrow();
            let admin = &host
                .manager()
                .certs
                .get(CertUse::Admin)
                .ok_or("no administrator")?
                .chain;
            let admit = |chain: &CertificateChain, now| {
                super::admit(&chain.certificates, &host.ca_state, &trusted, now)
            };
            admit(&app, self.now())?;
            admit(admin, self.now())?;

            let [managed, copied] = &self.loaded_once[..] else {
                unreachable!("set at the start");
            };
            admit(managed, self.now())?;
            let is_accepted = admit(copied, self.now()).is_ok();
            if is_accepted != (self.now() <= copied.validity.not_after) {
                return Err(
                    format!("host {index} ignores the end of the copied certificate").into(),
                );
            }

            // Ignore validity periods, because a member's clock may show any time.
            let is_accepted = |chain: &CertificateChain| admit(chain, Timestamp::MIN).is_ok();
            if self.rejected.iter().any(is_accepted) {
                return Err(format!("host {index} accepts a revoked certificate").into());
            }
        }

        Ok(())
    }
}

fn simulate(seed: u64) {
    let mut sim = Simulation::new(seed);
    let end_s = sim.now_s + 10 * YEAR_S;
    let mut rotations_s = [0; 3]
        .map(|_| sim.now_s + sim.rng.i64(0..8 * YEAR_S))
        .to_vec();
    rotations_s.sort_unstable_by(|a, b| b.cmp(a));

    let mut steps = Vec::new();
    while sim.now_s < end_s || !rotations_s.is_empty() {
        let is_idle = sim.ca_state.rotation().is_none();
        if is_idle && rotations_s.pop_if(|at_s| *at_s <= sim.now_s).is_some() {
            let keys = &sim.hosts[0].manager().keys;
            let op = start_op(keys, &sim.ca_state, "test").expect("generates");
            sim.apply(&at(sim.now(), op));
            steps.push("root rotation".to_owned());
        }

        steps.push(sim.inject_fault());
        sim.settle();
        if let Err(error) = sim.check() {
            panic!("seed {seed}: {error} after {steps:#?}");
        }
    }

    sim.settle();
    sim.settle();
    assert!(
        sim.ca_state.roots.keys().eq([&4]),
        "seed {seed}: the rotation does not end"
    );
}

#[test]
#[ignore = "slow tier"]
fn cluster_survives_ten_years() {
    seeds(4).for_each(simulate);
}

#[test]
#[ignore = "slow tier"]
fn many_clusters_survive_ten_years() {
    // Other seeds than those of the test above.
    seeds(34).skip(4).for_each(simulate);
}
