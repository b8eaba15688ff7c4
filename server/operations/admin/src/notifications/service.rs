//! Background task that tells the notifier what this member sees, and carries out its decisions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck};
use kvorum_member::{Record, RecordError};
use kvorum_notify::{Attempt, Channels, EndedOutage, Ledger, Observation, Outcome, Role, deliver};
use kvorum_settings::{NOTIFICATION_CHANNELS, SettingTopic};
use kvorum_types::Timestamp;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tracing::{info, warn};

use super::outages::{self, OutageSearch};
use super::{context, local_file};
use crate::context::Admin;
use crate::process::notifications::Standing;
use crate::queries;

static RECORD: Record<Ledger> = Record::json("notifications");
const TICK: Duration = Duration::from_secs(1);
/// Timeout of requests to the cluster, so that they cannot hold up deliveries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time before a member takes over sending, in which the previous sender reports its last results.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3);
/// Time after which a leader that cannot confirm that its record is current sends anyway.
const TAKEOVER_DELAY_MAX: Duration = Duration::from_secs(20);
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Position of this member in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Leader { term: u64 },
    Follower,
    NoQuorum,
}

struct Service {
    admin: Admin,
    checks: watch::Receiver<Vec<HealthCheck>>,
    channels: Channels,
    started: Instant,
    position: Position,
    position_since: Instant,
    /// Whether this member has confirmed, as the leader, that its record is current.
    is_caught_up: bool,
    /// Version of the record that the notifier has.
    version: u64,
    /// Time of the last attempt to save the record, if it failed.
    save_failed_at: Option<Instant>,
    deliveries: JoinSet<(Attempt, Outcome, u32)>,
    /// For each channel, a sender that ends its attempts when it is dropped.
    interrupts: BTreeMap<String, watch::Sender<()>>,
    outage_search: OutageSearch,
}

/// Sends notifications until the runtime stops. Keeps a file in `data_dir` during an outage.
pub async fn run(admin: Admin, data_dir: PathBuf) {
    let checks = admin.process.health.subscribe();
    let settings = admin.member.settings();
    settings.add_check(SettingTopic::Notifications, |view| async move {
        let channels = context::channels(&view);
        channels
            .map(drop)
            .map_err(|error| format!("{NOTIFICATION_CHANNELS}: {error}"))
    });
    let mut settings_changes = settings.subscribe();

    let file = local_file::open(data_dir, admin.member.identity().member_id.0).await;
    for entry in file.borrow().clone() {
        admin.process.notifications.notifier().add_unsaved(entry);
    }

    let mut service = Service {
        admin,
        checks,
        channels: Channels::default(),
        started: Instant::now(),
        position: Position::Follower,
        position_since: Instant::now(),
        is_caught_up: false,
        version: 0,
        save_failed_at: None,
        deliveries: JoinSet::new(),
        interrupts: BTreeMap::new(),
        outage_search: OutageSearch::default(),
    };
    service.load_channels();

    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Ok(()) = settings_changes.changed() => service.load_channels(),
            Some(Ok((attempt, outcome, checksum))) = service.deliveries.join_next() => service.finish(&attempt, outcome, checksum),
        }
        service.step().await;

        let notifier = service.admin.process.notifications.notifier();
        if *file.borrow() != notifier.unsaved() {
            file.send_replace(notifier.unsaved().to_vec());
        }
    }
}

impl Service {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Reads the channels from the settings. If they are invalid, the old ones stay.
    fn load_channels(&mut self) {
        let settings = self.admin.member.settings();
        let channels = context::channels(&settings.view());
        let failure = channels.as_ref().err().map(ToString::to_string);
        settings.report_failure(NOTIFICATION_CHANNELS, failure);
        let Ok(channels) = channels else { return };

        let old = std::mem::replace(&mut self.channels, channels);
        for channel in old.list() {
            if old.target(&channel.name) != self.channels.target(&channel.name) {
                self.interrupts.remove(&channel.name);
                self.admin
                    .process
                    .notifications
                    .notifier()
                    .retry_now(&channel.name);
            }
        }
    }

    fn load_record(&mut self) {
        let tables = self.admin.member.console();
        let version = RECORD.version(&tables);
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }

        // Notifications are still sent if the record is unreadable. They then stay in the local file.
        match RECORD.get(&tables) {
            Ok(ledger) => {
                let mut notifier = self.admin.process.notifications.notifier();
                notifier.set_saved(ledger.unwrap_or_default());
            }
            Err(error) => warn!(%error, "failed to read notification history"),
        }
    }

    async fn step(&mut self) {
        let role = self.role().await;
        let is_searching = self.outage_search.is_due(&self.admin) && role == Role::Leader;
        let ended = if is_searching {
            outages::ended(&self.admin)
        } else {
            Vec::new()
        };

        self.load_record();
        let created = self.observe(role, &ended);
        if is_searching && created.is_none() {
            self.outage_search.finish();
        }

        // A notification is saved before it is sent, so that a deposed leader does not send it.
        let is_saved = self.save(role, created.is_some()).await;
        if role == Role::Leader && self.current_position() != self.position {
            if let Some(id) = created.filter(|_| !is_saved) {
                self.admin.process.notifications.notifier().withdraw(&id);
            }
            return;
        }

        let attempts = self
            .admin
            .process
            .notifications
            .notifier()
            .attempts(role, self.now_ms());
        for attempt in attempts {
            self.start(attempt, role);
        }
    }

    fn current_position(&self) -> Position {
        let member = &self.admin.member;
        let own = member.identity().member_id.0;
        let (online, voters) = member.cluster().online_voters();

        // A learner never notices the loss of its leader.
        match member.leader() {
            leader if leader == 0 || online <= voters / 2 => Position::NoQuorum,
            leader if leader == own => Position::Leader {
                term: member.status().term,
            },
            _ => Position::Follower,
        }
    }

    async fn role(&mut self) -> Role {
        let position = self.current_position();
        if position != self.position {
            self.position = position;
            self.position_since = Instant::now();
            self.is_caught_up = false;
        }

        let list = self.channels.list();
        let is_prepared = || {
            !list.is_empty()
                && list
                    .iter()
                    .all(|channel| self.channels.target(&channel.name).is_ok())
        };
        let standing = match position {
            Position::NoQuorum if is_prepared() => Standing::Ready,
            Position::NoQuorum => Standing::Unprepared,
            Position::Leader { .. } | Position::Follower => Standing::HasQuorum,
        };
        self.admin.process.notifications.set_standing(standing);

        let elapsed = self.position_since.elapsed();
        match position {
            Position::NoQuorum => {
                let is_first = self.exchange_outage_reports(standing).await;
                Role::NoQuorum {
                    is_sender: is_first && elapsed >= TAKEOVER_DELAY,
                }
            }
            Position::Leader { .. } if elapsed >= TAKEOVER_DELAY => {
                if !self.is_caught_up {
                    let barrier = timeout(REQUEST_TIMEOUT, self.admin.member.read_barrier()).await;
                    self.is_caught_up =
                        matches!(barrier, Ok(Ok(()))) || elapsed >= TAKEOVER_DELAY_MAX;
                }
                if self.is_caught_up {
                    Role::Leader
                } else {
                    Role::Follower
                }
            }
            Position::Leader { .. } | Position::Follower => Role::Follower,
        }
    }

    /// Learns what the reachable members have reported about the outage. Returns `true` if this member is the one to
    /// send: the one with the lowest ID among those with the best standing.
    async fn exchange_outage_reports(&self, standing: Standing) -> bool {
        let admin = &self.admin;
        let peers = admin.member.peers().into_iter();
        let queries = peers
            .filter(|peer| peer.is_connected)
            .map(|peer| async move {
                let report = admin.queries.query_one(peer.id, queries::Outage);
                Some((peer.id, report.await.ok()?))
            });

        let own = (standing, admin.member.identity().member_id);
        let mut is_first = true;
        for (id, report) in join_all(queries).await.into_iter().flatten() {
            is_first &= own < (report.standing, id);
            for entry in report.entries {
                admin.process.notifications.notifier().add_unsaved(entry);
            }
        }

        is_first
    }

    /// Returns the ID of a new notification.
    fn observe(&self, role: Role, ended: &[EndedOutage]) -> Option<String> {
        let member = &self.admin.member;
        let (election_timeout, _) = member.election_timeouts();
        let channels: Vec<String> = self
            .channels
            .list()
            .iter()
            .map(|channel| channel.name.clone())
            .collect();

        // A drill must not alert the people who run the original. It only tells them that it saves no backups.
        let is_drill = member.settings().view().is_restore_drill();
        let mut checks = self.checks.borrow().clone();
        for check in &mut checks {
            if is_drill && check.name != CheckName::RestoreDrill {
                check.severity = CheckSeverity::Unknown;
            }
        }
        let ended = if is_drill { &[] } else { ended };

        let seen = Observation {
            now_ms: self.now_ms(),
            time: Timestamp::now(),
            member: &member.identity().name,
            role,
            election_timeout_ms: u64::try_from(election_timeout.as_millis()).unwrap_or(u64::MAX),
            checks: &checks,
            channels: &channels,
        };
        let mut notifier = self.admin.process.notifications.notifier();
        let created = notifier.observe(&seen, context::new_id);
        created.or_else(|| notifier.report_outage(ended, &seen))
    }

    /// Writes the record if it has changed. Returns `true` if it was written.
    async fn save(&mut self, role: Role, is_urgent: bool) -> bool {
        let is_waiting = self
            .save_failed_at
            .is_some_and(|at| at.elapsed() < SAVE_RETRY_INTERVAL);
        let ledger = self.admin.process.notifications.notifier().to_save(role);
        let Some(ledger) = ledger.filter(|_| is_urgent || !is_waiting) else {
            return false;
        };

        let put = RECORD.replace(&self.admin.member, self.version, Some(&ledger));
        let result = timeout(REQUEST_TIMEOUT, put).await;
        self.load_record();

        let error = match result {
            Ok(Ok(())) => {
                self.save_failed_at = None;
                return true;
            }
            // The next step merges again.
            Ok(Err(RecordError::Changed)) => return false,
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        if self.save_failed_at.replace(Instant::now()).is_none() {
            warn!(error, "failed to save notification history; retrying");
        }
        false
    }

    /// Starts a delivery in its own task, so that a hanging channel delays nothing else.
    fn start(&mut self, attempt: Attempt, role: Role) {
        let target = self.channels.target(&attempt.channel);
        let mut channels = self.channels.list().iter();
        // Without a quorum, this member may only not know the channel yet.
        let is_removed =
            role == Role::Leader && channels.all(|channel| channel.name != attempt.channel);
        let origin = context::origin(&self.admin);
        let checksum = self.channels.checksum(&attempt.channel);
        let interrupt = self.interrupts.entry(attempt.channel.clone()).or_default();
        let mut interrupt = interrupt.subscribe();

        self.deliveries.spawn(async move {
            let outcome = match target {
                Err(_) if is_removed => Outcome::Rejected("the channel was removed".to_owned()),
                Err(error) => Outcome::Unavailable(error.to_string()),
                Ok(target) => {
                    let (notification, recipients) = (&attempt.notification, &attempt.recipients);
                    tokio::select! {
                        biased;
                        result = deliver(&target, &origin, notification, recipients) => {
                            result.map_or_else(Outcome::from, |()| Outcome::Delivered)
                        }
                        _ = interrupt.changed() => Outcome::Unavailable("the channel was changed".to_owned()),
                    }
                }
            };
            (attempt, outcome, checksum)
        });
    }

    fn finish(&mut self, attempt: &Attempt, outcome: Outcome, checksum: u32) {
        let mut notifier = self.admin.process.notifications.notifier();
        let result = (outcome.clone(), checksum);
        if !notifier.finish(attempt, result, self.now_ms(), Timestamp::now()) {
            return;
        }

        let (channel, summary) = (&attempt.channel, attempt.notification.summary());
        match outcome {
            Outcome::Delivered => info!(channel, summary, "sent notification"),
            Outcome::Partial { error, .. } => {
                warn!(
                    channel,
                    summary, error, "sent notification to only some recipients"
                )
            }
            Outcome::Unavailable(error) | Outcome::Throttled(error, _) => warn!(
                channel,
                summary, error, "failed to send notification; retrying"
            ),
            Outcome::Rejected(error) => {
                warn!(channel, summary, error, "failed to send notification")
            }
        }
    }
}
