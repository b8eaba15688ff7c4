//! Input of the cluster's checks.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_admin_api::health::HealthCheck;
use kvorum_admin_api::{MemberId, MemberReport, MemberStatus, Overview};

use crate::process::member_health::{MemberHealth, TransferReport};

/// Everything that an evaluation reads.
pub(super) struct ClusterInput<'a> {
    pub(super) overview: &'a Overview,
    pub(super) reports: &'a [MemberReport<MemberHealth>],
    /// Time since the first evaluation, by the monotonic clock.
    pub(super) elapsed: Duration,
    /// Learners that become voters once they have caught up.
    pub(super) pending_promotions: BTreeSet<MemberId>,
    /// Members whose memory cannot hold the keys.
    pub(super) too_small: BTreeSet<MemberId>,
    /// Snapshot transfers of this member. Without a member list, `reports` is empty.
    pub(super) own_transfers: Vec<TransferReport>,
    /// What this member observes while it has no data, or while no member reaches it.
    pub(super) wait: Option<String>,
    /// Set while the members look healthy, but commit no write.
    pub(super) failing_writes: Option<HealthCheck>,
    /// Description of the wrong clocks, if there are any.
    pub(super) clock_notice: Option<String>,
    /// Description of the users whose last certificate is about to expire, if there are any.
    pub(super) last_certificates: Option<String>,
    /// Checks that were evaluated elsewhere: the last lockout until it is dismissed, recent replacements, and those of
    /// single applications.
    pub(super) events: Vec<HealthCheck>,
    /// True if a notification channel is configured.
    pub(super) has_channels: bool,
    /// A check for each channel that notifications do not reach.
    pub(super) failing_channels: Vec<HealthCheck>,
    /// Names of the checks whose advice is dismissed.
    pub(super) dismissed: Vec<String>,
}

impl ClusterInput<'_> {
    /// Returns the report of a member; `None` if it is unreachable or has not sent one.
    pub(super) fn report(&self, member: &MemberStatus) -> Option<&MemberHealth> {
        let mut reports = self.reports.iter();
        let report = reports.find(|report| report.member_id == member.id)?;
        let responds = member.unreachable_since_unix_ms.is_none()
            || member.is_disk_stalled
            || member.is_cut_off;
        report.report().filter(|_| responds)
    }

    /// Returns the members that have reported, with their reports.
    pub(super) fn reporting(&self) -> impl Iterator<Item = (&MemberStatus, &MemberHealth)> {
        let members = self.overview.members.iter();
        members.filter_map(|member| Some((member, self.report(member)?)))
    }

    /// Returns `true` if every member has reported.
    pub(super) fn is_complete(&self) -> bool {
        self.reporting().count() == self.overview.members.len()
    }
}
