//! What is known about the members and backups, and which of them hold the most recent data.

use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::{BackupReport, ClusterId, MemberRole, MemberStatus};
use kvorum_types::Timestamp;

use crate::queries::recovery::RecoveryReport;
use crate::rejection::Rejection;

/// State of the cluster as seen by the responding member.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterView {
    pub(super) cluster_id: ClusterId,
    pub(super) now: Timestamp,
    /// Members join with tokens of the cluster CA.
    pub(super) has_ca: bool,
    /// Empty hosts join by themselves, with the bootstrap secret.
    pub(super) is_declared: bool,
    pub(super) backup_target: Option<String>,
    /// What remains to be done after a forced recovery.
    pub(super) remaining_steps: Option<String>,
    pub(super) members: Vec<Participant>,
}

/// Member of the cluster, with its report if it responded.
#[derive(Clone, Debug, Default)]
pub(super) struct Participant {
    pub(super) status: MemberStatus,
    pub(super) report: Option<RecoveryReport>,
}

/// Member that responded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Survivor<'a> {
    pub(super) member: &'a Participant,
    pub(super) report: &'a RecoveryReport,
}

impl Participant {
    pub(super) fn name(&self) -> String {
        match self.status.name.as_str() {
            "" => self.status.id.to_string(),
            name => name.to_owned(),
        }
    }

    pub(super) fn is_voter(&self) -> bool {
        self.status.role != MemberRole::Learner
    }

    pub(super) const fn is_reachable(&self) -> bool {
        self.status.unreachable_since_unix_ms.is_none()
    }

    /// Returns `true` if it did not respond, or if its disk has stalled, so that no command could use its files.
    pub(super) const fn is_missing(&self) -> bool {
        self.report.is_none() || self.status.is_disk_stalled
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        self.status.id == other.status.id
    }
}

impl ClusterView {
    pub(super) fn quorum(&self) -> Quorum {
        let voters = self.members.iter().filter(|member| member.is_voter());
        Quorum {
            voters: voters.clone().count(),
            online: voters.filter(|member| member.is_reachable()).count(),
        }
    }

    /// Returns `false` if the voters with usable files would not be a quorum, even if all of them returned.
    pub(super) fn can_resume(&self) -> bool {
        let voters = self.members.iter().filter(|member| member.is_voter());
        let usable = voters.filter(|member| !member.status.is_awaiting_replacement);
        usable.count() >= self.quorum().needed()
    }

    pub(super) fn survivors(&self) -> impl Iterator<Item = Survivor<'_>> {
        self.members.iter().filter_map(|member| {
            let report = member.report.as_ref()?;
            Some(Survivor { member, report })
        })
    }

    /// Returns the survivors whose data is accessible, and not known to be corrupt.
    pub(super) fn intact(&self) -> impl Iterator<Item = Survivor<'_>> {
        self.survivors()
            .filter(|survivor| !survivor.report.is_corrupt && !survivor.member.is_missing())
    }

    /// Returns the members whose disks have stalled.
    pub(super) fn stalled(&self) -> impl Iterator<Item = &Participant> {
        self.members
            .iter()
            .filter(|member| member.status.is_disk_stalled)
    }

    /// Returns the members that did not respond, or whose disks have stalled.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Participant> {
        self.members.iter().filter(|member| member.is_missing())
    }

    /// Describes the missing members whose hosts respond, but fail to authenticate, if there are such.
    pub(super) fn rejection(&self) -> Option<Rejection> {
        let missing: Vec<_> = self.missing().map(|member| &member.status).collect();
        Rejection::among(&missing)
    }

    /// Returns the voters that may hold acknowledged writes that no intact survivor has.
    pub(super) fn uncompared_voters(&self) -> impl Iterator<Item = &Participant> {
        self.members.iter().filter(|member| {
            let report = member.report.as_ref();
            member.is_voter()
                && (member.is_missing() || report.is_some_and(|report| report.is_corrupt))
        })
    }

    /// Returns the survivor with the most recent log, as in a Raft election. Among equals, it prefers one that already
    /// serves clients.
    pub(super) fn best(&self) -> Option<Survivor<'_>> {
        self.intact().max_by_key(|Survivor { member, report }| {
            let position = (report.log.last_term, report.log.last_index);
            let status = &member.status;
            (
                position,
                !status.is_arbiter,
                member.is_voter(),
                status.is_self,
            )
        })
    }

    /// Returns the newest restorable backup, and a survivor that can read it.
    pub(super) fn newest_backup(&self) -> Option<(Survivor<'_>, &BackupReport)> {
        let backups = self
            .survivors()
            .filter_map(|survivor| Some((survivor, survivor.report.backup.as_ref()?)));
        backups
            .filter(|(_, backup)| backup.archived_revision > 0)
            .max_by_key(|(survivor, backup)| {
                let member = survivor.member;
                (
                    !member.is_missing(),
                    backup.archived_revision,
                    member.status.is_self,
                )
            })
    }

    /// Returns when the voter whose failure ended the quorum was last seen, or `None` if enough are reachable.
    pub(super) fn quorum_lost_at(&self) -> Option<Timestamp> {
        let voters = self.members.iter().filter(|member| member.is_voter());
        let mut failures: Vec<_> = voters
            .filter_map(|member| member.status.unreachable_since_unix_ms)
            .map(Timestamp::from_unsigned_ms)
            .collect();
        failures.sort_unstable();

        // A member with a damaged log may need every other voter to settle what it has lost.
        let quorum = self.quorum();
        let is_in_doubt = self
            .survivors()
            .any(|survivor| survivor.report.has_damaged_log);
        let tolerated = if is_in_doubt {
            0
        } else {
            quorum.voters.saturating_sub(quorum.needed())
        };
        failures.get(tolerated).copied()
    }
}

/// Joins the names of members, as in "a, b and c".
pub(super) fn names<'a>(members: impl Iterator<Item = &'a Participant>) -> String {
    let names: Vec<_> = members.map(Participant::name).collect();
    match names.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}
