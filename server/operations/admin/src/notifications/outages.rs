//! Looks for recorded outages to report, some time after the record or the leader has changed.

use std::time::Duration;

use kvorum_notify::EndedOutage;
use kvorum_telemetry::history::availability::Pause;
use kvorum_types::Timestamp;
use tokio::time::Instant;

use crate::availability;
use crate::context::Admin;

/// Time in which the other members start, and contribute the alerts that they have sent.
const DELAY: Duration = Duration::from_secs(15);

/// When the leader next looks for outages.
#[derive(Debug, Default)]
pub(super) struct OutageSearch {
    /// Term, and the version of the record.
    seen: (u64, u64),
    due: Option<Instant>,
}

impl OutageSearch {
    /// Returns `true` from some time after an election or a pause, until [`Self::finish`].
    pub(super) fn is_due(&mut self, admin: &Admin) -> bool {
        let member = &admin.member;
        let seen = (member.status().term, availability::record_version(admin));
        if std::mem::replace(&mut self.seen, seen) != seen {
            self.due = Some(Instant::now() + DELAY);
        }

        self.due.is_some_and(|due| Instant::now() >= due)
    }

    /// Records that no outage is left to report.
    pub(super) fn finish(&mut self) {
        self.due = None;
    }
}

/// Returns the outages that have ended, oldest first.
pub(super) fn ended(admin: &Admin) -> Vec<EndedOutage> {
    let mut pauses = availability::recorded(admin);
    pauses.retain(|pause| !pause.is_brief);

    // Receivers may use the ID to detect repetitions, so it must differ between sites.
    let site = site_number(
        admin.member.identity().cluster_id.0,
        admin.member.ca_state().trust_domain(),
        &admin.overview().identity.cluster_name,
    );
    let now = admin.member.time().now;
    let convert = |pause: Pause| {
        let end = Timestamp::from_unsigned_ms(pause.end_unix_ms);
        EndedOutage {
            id: format!("{:016x}", site ^ pause.id()),
            outage: pause.outage,
            end,
            age: now.distance(end),
        }
    };
    pauses.into_iter().map(convert).collect()
}

/// Returns a number that tells sites apart. Identically configured ones share their cluster ID, so this adds the trust
/// domain, or the name if there is no CA. The hash is FNV-1a, because all releases must derive the same number.
fn site_number(cluster_id: u64, trust_domain: &[u8], name: &str) -> u64 {
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;

    let site = if trust_domain.is_empty() {
        name.as_bytes()
    } else {
        trust_domain
    };

    // The cluster ID comes last, so that similar names differ in more than the low bits, as terms do.
    let id = cluster_id.to_le_bytes();
    site.iter().chain(&id).fold(FNV_OFFSET, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME)
    })
}

#[cfg(test)]
mod tests {
    use super::site_number;

    #[test]
    fn sites_with_the_same_cluster_id_differ() {
        assert_ne!(site_number(7, &[1; 16], "a"), site_number(7, &[2; 16], "a"));
        assert_ne!(site_number(7, &[], "a"), site_number(7, &[], "b"));

        // With a CA, a new name does not repeat a notification.
        assert_eq!(site_number(7, &[1; 16], "a"), site_number(7, &[1; 16], "b"));
    }
}
