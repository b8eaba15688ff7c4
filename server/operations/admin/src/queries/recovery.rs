//! A member's input to the recovery plan. Needs no quorum.

use kvorum_admin_api::BackupReport;
use kvorum_admin_api::recovery::LogStatus;
use kvorum_member::{MemberHandle, data_loss};
use kvorum_proto::etcdserverpb::AlarmType;
use serde::{Deserialize, Serialize};

use crate::process::ProcessInfo;
use crate::process::host::Launch;

/// Response to `queries::Recovery`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RecoveryReport {
    pub(crate) has_leader: bool,
    pub(crate) is_corrupt: bool,
    /// True while the member may lack entries that it has acknowledged.
    pub(crate) has_damaged_log: bool,
    pub(crate) log: LogStatus,
    pub(crate) backup: Option<BackupReport>,
    pub(crate) launch: Launch,
}

impl RecoveryReport {
    pub(super) fn new(handle: &MemberHandle, process: &ProcessInfo) -> Self {
        let status = handle.status();
        let own_id = handle.identity().member_id.0;
        let mut alarms = status.alarms.iter();

        Self {
            has_leader: status.leader != 0,
            is_corrupt: alarms
                .any(|alarm| alarm.member_id == own_id && alarm.alarm() == AlarmType::Corrupt),
            has_damaged_log: handle.local_checks().is_set(data_loss::LOG_DAMAGED),
            log: LogStatus {
                last_term: status.last_term,
                last_index: status.last_index,
                commit_index: status.committed,
                revision: status.revision,
            },
            backup: process.backups.borrow().clone(),
            launch: process.host.launch.clone(),
        }
    }
}
