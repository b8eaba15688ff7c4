//! The replicated record: reported alerts, and recent notifications with their deliveries.

use kvorum_admin_api::health::CheckSeverity;
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Notification};
use serde::{Deserialize, Serialize};

use super::entry::{DROPPED, Entry};

/// Takes the place of a check's name in the notification of an outage that has ended.
pub(super) const OUTAGE: &str = "outage";
pub(super) const ENTRIES_MAX: usize = 50;
/// Number of newest entries that are kept in preference to older undelivered ones.
const RECENT_ENTRIES: usize = 5;
/// Number of resolved alerts that are remembered, to detect flapping and to recognize outdated entries.
const RESOLVED_MAX: usize = 24;
/// A record holds at most 64 KiB.
const ENCODED_BYTES_MAX: usize = 60 << 10;
/// An alert that fires again within this time of its resolution is flapping.
const FLAP_WINDOW_MS: u64 = 30 * 60_000;

/// Last reported state of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Alert {
    pub(super) check: String,
    pub(super) subject: String,
    pub(super) title: String,
    pub(super) severity: CheckSeverity,
    pub(super) since_unix_ms: u64,
    /// `None` while the alert is active.
    resolved_unix_ms: Option<u64>,
    /// Number of consecutive times that it fired soon after a resolution.
    pub(super) flaps: u32,
    /// False if there was no channel when it last changed, so that it is only an event.
    pub(super) is_sent: bool,
    /// Generation of the entry that last changed it.
    generation: u64,
}

impl Alert {
    pub(super) const fn is_active(&self) -> bool {
        self.resolved_unix_ms.is_none()
    }

    fn headline(&self) -> String {
        match self.subject.as_str() {
            "" => self.title.clone(),
            subject => format!("{} ({subject})", self.title),
        }
    }
}

/// Reported alerts and recent notifications. It changes only by merging entries, which is idempotent, so any member can
/// add what it knows at any time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    pub(super) alerts: Vec<Alert>,
    /// Oldest first.
    pub(super) entries: Vec<Entry>,
}

impl Ledger {
    /// Returns the record as it is stored.
    pub(super) fn encode(&self) -> Vec<u8> {
        // These types have no map keys or custom serializers, so this cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the notifications, oldest first.
    pub fn notifications(&self) -> impl DoubleEndedIterator<Item = &Notification> {
        self.entries.iter().map(|entry| &entry.notification)
    }

    pub(super) fn entry(&self, id: &str) -> Option<&Entry> {
        self.entries
            .iter()
            .find(|entry| entry.notification.id == id)
    }

    pub(super) fn alert(&self, check: &str, subject: &str) -> Option<&Alert> {
        let mut alerts = self.alerts.iter();
        alerts.find(|alert| alert.check == check && alert.subject == subject)
    }

    /// Returns `true` if an alert of this check began within a period, in Unix milliseconds, and lasted until its end. One
    /// that is held open from before has not reported it.
    pub(super) fn has_reported(&self, check: &str, (start, end): (u64, u64)) -> bool {
        let latest = self
            .alert(check, "")
            .map(|alert| alert.since_unix_ms..=alert.resolved_unix_ms.unwrap_or(u64::MAX));

        // Earlier alerts remain only as their notifications.
        let earlier = self.notifications().filter_map(|notification| {
            let mut changes = notification.changes.iter();
            let resolution = changes
                .find(|change| change.check == check && change.event == AlertEvent::Resolved)?;
            Some(resolution.since_unix_ms..=notification.unix_ms)
        });
        earlier
            .chain(latest)
            .any(|span| *span.start() >= start && span.contains(&end))
    }

    pub(super) fn next_generation(&self) -> u64 {
        let generations = self.alerts.iter().map(|alert| alert.generation);
        generations.max().unwrap_or(0) + 1
    }

    /// Adds an entry, or the newer delivery results of a known one.
    pub(super) fn merge(&mut self, entry: &Entry) {
        let id = &entry.notification.id;
        let mut entries = self.entries.iter_mut();
        match entries.find(|known| known.notification.id == *id) {
            Some(known) => known.merge_results(entry),
            None => self.insert(entry.clone()),
        }
        self.trim();
    }

    fn insert(&mut self, mut entry: Entry) {
        let mut is_news = false;
        for change in &entry.notification.changes {
            is_news |= match change.check.as_str() {
                // An outage has already ended, so it leaves no alert to resolve.
                OUTAGE => true,
                // Only `trim` creates these, so a later one has replaced it.
                DROPPED => false,
                _ => self.apply(change, &entry),
            };
        }

        // A test, or another member has reported the same. Keep what was sent as history, and send no more.
        if !is_news {
            let deliveries = &mut entry.notification.deliveries;
            deliveries.retain(|delivery| !delivery.state.is_queued());
            if deliveries.is_empty() {
                return;
            }
        }

        self.entries.push(entry);
    }

    /// Returns `false` if the change is outdated or already known.
    fn apply(&mut self, change: &AlertChange, entry: &Entry) -> bool {
        let (generation, unix_ms) = (entry.generation, entry.notification.unix_ms);
        let is_sent = !entry.notification.deliveries.is_empty();
        let old = self.alert(&change.check, &change.subject);
        let active = old.filter(|old| old.is_active());
        let is_resolved = change.event == AlertEvent::Resolved;
        let is_news = match active {
            Some(active) => {
                is_resolved || change.severity > active.severity || is_sent && !active.is_sent
            }
            None => !is_resolved,
        };
        if !is_news || old.is_some_and(|old| old.generation >= generation) {
            return false;
        }

        let flaps = old.map_or(0, |old| match old.resolved_unix_ms {
            Some(resolved) if resolved.abs_diff(unix_ms) < FLAP_WINDOW_MS => {
                old.flaps.saturating_add(1)
            }
            Some(_) => 0,
            None => old.flaps,
        });
        self.alerts
            .retain(|alert| alert.check != change.check || alert.subject != change.subject);
        self.alerts.push(Alert {
            check: change.check.clone(),
            subject: change.subject.clone(),
            title: change.title.clone(),
            severity: change.severity,
            since_unix_ms: change.since_unix_ms,
            resolved_unix_ms: is_resolved.then_some(unix_ms),
            flaps,
            is_sent,
            generation,
        });
        true
    }

    fn trim(&mut self) {
        let is_resolved = |alert: &Alert| !alert.is_active();
        while self
            .alerts
            .iter()
            .filter(|alert| is_resolved(alert))
            .count()
            > RESOLVED_MAX
            && let Some(oldest) = self.alerts.iter().position(is_resolved)
        {
            self.alerts.remove(oldest);
        }

        while self.entries.len() > ENTRIES_MAX
            || (self.entries.len() > 1 && self.encode().len() > ENCODED_BYTES_MAX)
        {
            let older = &self.entries[..self.entries.len().saturating_sub(RECENT_ENTRIES)];
            match older.iter().position(|entry| !entry.is_queued()) {
                Some(finished) => drop(self.entries.remove(finished)),
                None => self.drop_oldest(),
            }
        }
    }

    /// Removes the oldest notification. If a channel still lacks it, a notice in its place reports that.
    fn drop_oldest(&mut self) {
        let has_notice = self.entries[0].dropped > 0 && self.entries[0].is_queued();
        let oldest = self.entries.remove(usize::from(has_notice));
        if !oldest.is_queued() {
            return;
        }

        // Later changes of the other alerts have notifications of their own.
        let alerts = self.alerts.iter();
        let failing =
            alerts.filter(|alert| alert.is_active() && alert.generation <= oldest.generation);
        let failing = Vec::from_iter(failing.map(Alert::headline));

        let earlier = has_notice.then(|| self.entries.remove(0));
        self.entries
            .insert(0, oldest.into_notice(earlier, &failing));
    }
}
