//! Tests of root rotations: their stages, and what delays them.

use kvorum_proto::kvorumpb::{RotationForce, ca_op::Op};

use super::{Cluster, ack, certificate};
use crate::ca::{CaError, RotationStage};

#[test]
fn passes_through_all_stages_without_waiting_for_clients() {
    let mut cluster = Cluster::ready(&[1, 2, 3]);
    cluster.ack_all(1);
    cluster.must_apply(certificate(1, "ann", 1));
    assert_eq!(cluster.start_rotation().map(drop), Ok(()));
    assert_eq!(cluster.start_rotation(), Err(CaError::RotationInProgress));
    assert_eq!(cluster.ca.roots.len(), 2, "both are trusted");
    assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    assert_eq!(cluster.issue_from(2), Err(CaError::RotationNotReady));

    let bundle_version = cluster.ca.bundle_version();
    for id in [1, 2] {
        cluster.must_apply(ack(id, bundle_version, 1));
        assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    }

    let progress = cluster.ca.rotation_progress(&cluster.members);
    assert_eq!(progress.waiting_members, [3]);

    cluster.must_apply(ack(3, bundle_version, 1));
    assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));
    assert_eq!(cluster.issue_from(1), Err(CaError::RotationNotReady));

    cluster
        .issue_from(2)
        .expect("all members trust the new root");
    assert_eq!(cluster.stage(), RotationStage::ReissueMembers);
    assert_eq!(
        cluster.issue_from(1),
        Err(CaError::RotationNotReady),
        "the issuer never returns to the old root"
    );
    assert_eq!(cluster.issue_from(2), Err(CaError::RotationNotReady));
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    cluster.ack_all(2);
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
    cluster.drop_old().expect("no member needs the old root");
    assert_eq!(cluster.stage(), RotationStage::None);
    assert_eq!(Vec::from_iter(cluster.ca.roots.keys()), [&2]);
    assert_eq!(cluster.ca.client_keys.len(), 1);
    assert_eq!(cluster.drop_old(), Err(CaError::NoRotation));
}

#[test]
fn skips_the_members_that_the_leader_lists() {
    let mut cluster = Cluster::ready(&[1, 2]);
    cluster.ack_all(1);
    cluster.start_rotation().expect("rotation started");

    let bundle_version = cluster.ca.bundle_version();
    cluster.must_apply(ack(1, bundle_version, 1));
    let force = |cluster: &Cluster| RotationForce {
        expected_version: cluster.ca.version(),
        ..RotationForce::default()
    };
    let skip_unreachable = RotationForce {
        skip_unreachable: true,
        ..force(&cluster)
    };
    cluster.must_apply(Op::RotationForce(skip_unreachable));

    let rotation = |cluster: &Cluster| cluster.ca.rotation().expect("rotation in progress").clone();
    assert!(rotation(&cluster).skip_unreachable);
    assert_eq!(
        cluster.stage(),
        RotationStage::DistributeRoot,
        "the leader has not listed the unreachable members yet"
    );

    let skip_member = RotationForce {
        without_members: vec![2],
        unreachable_listed: true,
        ..force(&cluster)
    };
    cluster.must_apply(Op::RotationForce(skip_member));
    assert!(!rotation(&cluster).skip_unreachable);
    assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);

    cluster.issue_from(2).expect("allowed");
    cluster.must_apply(ack(1, bundle_version, 2));
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}
