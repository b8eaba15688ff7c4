//! Progress of a root CA rotation: what it is waiting for and how to unblock it.

use kvorum_admin_api::{RotationStage, RotationStatus};

use crate::output::escape::escape_for_terminal;

pub(super) fn format_status(status: Option<&RotationStatus>) -> String {
    let Some(status) = status else {
        return "no rotation in progress\n".to_owned();
    };

    let stage = match status.stage {
        RotationStage::DistributeRoot => "1 of 4: distributing the new root to members",
        RotationStage::SwitchIssuer => "2 of 4: switching the issuing CA to the new root",
        RotationStage::ReissueMembers => "3 of 4: reissuing member certificates",
        RotationStage::RemoveOldRoot => "4 of 4: removing the old root",
    };
    let mut lines = format!("rotation, step {stage}\n");

    // The last step also waits for members that are unreachable.
    let is_last_step = status.stage == RotationStage::RemoveOldRoot;
    let unreachable = status.unreachable_members.iter().filter(|_| is_last_step);
    let awaited: Vec<_> = status.pending_members.iter().chain(unreachable).collect();
    for member in &awaited {
        lines.push_str(&format!(
            "  waiting for member {}\n",
            escape_for_terminal(member)
        ));
    }

    if !awaited.is_empty() {
        lines.push_str(
            "  to continue without unreachable members, run `kvorum ca rotate --skip-unreachable`\n",
        );
    }

    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_blockers_with_remedies() {
        assert_eq!(format_status(None), "no rotation in progress\n");

        let status = RotationStatus {
            stage: RotationStage::RemoveOldRoot,
            unreachable_members: vec!["ff".into()],
            ..RotationStatus::default()
        };
        let lines = format_status(Some(&status));
        for part in ["step 4 of 4", "member ff", "--skip-unreachable"] {
            assert!(lines.contains(part), "{part:?} is not in {lines}");
        }
    }
}
