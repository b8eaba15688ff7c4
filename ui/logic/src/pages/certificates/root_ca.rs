//! Stages of a root CA rotation.

use kvorum_admin_api::RotationStage;

/// Stages in order, with their labels.
pub const STAGES: [(RotationStage, &str); 4] = [
    (RotationStage::DistributeRoot, "Distribute new root CA"),
    (RotationStage::SwitchIssuer, "Switch issuing CA"),
    (RotationStage::ReissueMembers, "Reissue member certificates"),
    (RotationStage::RemoveOldRoot, "Remove old root CA"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_are_ordered() {
        assert!(STAGES.is_sorted_by_key(|(stage, _)| *stage));
    }
}
