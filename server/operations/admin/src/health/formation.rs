//! Checks of the hosts that join with a bootstrap secret.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity::{Advice, Critical, Warning};
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_core::ca::REPLACEMENTS_FREE;
use kvorum_core::formation::ADMISSION_ACTOR;
use kvorum_member::MemberHandle;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_trust::MemberCa as _;
use kvorum_types::Timestamp;

use super::membership::START_GRACE;

/// How long a replacement is shown.
const REPLACED_WINDOW: Duration = Duration::from_hours(1);

/// Returns this member's `formation` check.
pub(super) fn formation(handle: &MemberHandle) -> Option<HealthCheck> {
    let name = CheckName::Formation;
    if let Some(voters) = handle.cluster().awaited_founders() {
        if handle.uptime_ms() < START_GRACE.as_secs() * 1000 {
            return Some(HealthCheck::unknown(name));
        }

        let detail = format!(
            "The new cluster serves no clients until it has {voters} voters. Run `kvorum status` on the hosts that have not \
             joined yet."
        );
        return Some(HealthCheck::new(
            name,
            Critical,
            "Cluster is forming",
            detail,
        ));
    }

    let detail = "The bootstrap secret was disabled because a compromised host may have had it, so no host can \
                  join with it. Generate another with `openssl rand -hex 32`, and put it into bootstrap-secret-file \
                  on all hosts.";
    let is_disabled = handle.ca().has_disabled_secret();
    is_disabled.then(|| {
        HealthCheck::new(
            name,
            Warning,
            "Bootstrap secret disabled",
            detail.to_owned(),
        )
    })
}

/// Returns a check for each recent replacement. They follow from the audit log, so that all members agree on them.
pub(super) fn replacements(handle: &MemberHandle) -> Vec<HealthCheck> {
    let now = handle.time().now.whole_second();
    let is_recent = |event: &&AuditEvent| {
        Timestamp::from_unix_ms(event.unix_ms).distance(now) < REPLACED_WINDOW
            && event.actor == ADMISSION_ACTOR
            && event.operation == AuditOperation::MemberReplaced.as_str()
    };
    let check = |event: &AuditEvent| {
        let detail = format!(
            "A host at {} had no usable data, and has joined as {}. If you swapped its disk, the old disk still holds \
             the cluster's private keys: wipe it, or run `kvorum member remove` with the old ID and `--compromised`.",
            event.from, event.detail
        );
        HealthCheck::new(CheckName::MemberReplaced, Advice, "Member replaced", detail)
            .about(&event.detail)
    };
    handle
        .console()
        .events(u64::MAX)
        .filter(is_recent)
        .map(check)
        .chain(repeated_replacements(handle, now))
        .collect()
}

/// Returns a warning for each host that keeps replacing its member.
fn repeated_replacements(handle: &MemberHandle, now: Timestamp) -> Vec<HealthCheck> {
    let ca_state = handle.ca_state();
    let mut hosts: BTreeMap<&str, (usize, Timestamp)> = BTreeMap::new();
    for replacement in ca_state.recent_replacements(now.unix_ms()) {
        let (count, last) = hosts.entry(&replacement.name).or_default();
        (*count, *last) = (*count + 1, Timestamp::from_unix_ms(replacement.unix_ms));
    }

    // Longer than the longest delay, so that the warning lasts from one replacement to the next.
    hosts.retain(|_, (count, last)| {
        *count > REPLACEMENTS_FREE && last.distance(now) < 2 * REPLACED_WINDOW
    });
    let check = |(name, (count, _))| {
        let detail = format!(
            "{name} was replaced {count} times within a day, so further replacements are delayed. Check its disk, and \
             that no other host has its name and address. Then run `kvorum member admit {name}`."
        );
        HealthCheck::new(
            CheckName::MemberReplaced,
            Warning,
            "Repeated replacements",
            detail,
        )
        .about(name)
    };
    hosts.into_iter().map(check).collect()
}
