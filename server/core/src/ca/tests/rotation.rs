//! Tests of root rotations: their stages, and what delays them.

use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificatesSeen, RotationForce, RotationProgress, ca_op::Op,
    revocation::Subject,
};

use super::{Cluster, DAY, NOW, ack, bytes, certificate, deny, renewed};
use crate::ca::{CaError, RotationStage, SEEN_CERTIFICATES_MAX};

/// Returns the user of each certificate that the rotation waits for.
fn old_users(progress: &RotationProgress) -> Vec<&str> {
    let old = progress.old_certificates.iter();
    let certificates = old.flat_map(|old| &old.certificate);
    certificates.map(|entry| &*entry.subject).collect()
}

#[test]
fn waits_for_all_certificates_of_user() {
    let mut cluster = Cluster::ready(&[1, 2, 3]);
    cluster.ack_all(1);
    for serial in [1, 2, 3] {
        cluster.must_apply(certificate(serial, "apiserver", 1));
    }

    cluster.start_rotation(30 * DAY).expect("rotation started");
    cluster.ack_all(1);
    cluster
        .issue_from(2)
        .expect("all members trust the new root");
    cluster.ack_all(2);

    // A new certificate with the same name does not replace another.
    cluster.must_apply(certificate(7, "apiserver", 2));
    for (serial, old) in [(4, 1), (5, 2), (6, 2)] {
        cluster.must_apply(renewed(serial, old, "apiserver"));
        let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
        assert_eq!(old_users(&progress), ["apiserver"; 3]);
    }

    cluster.must_apply(renewed(8, 3, "apiserver"));
    cluster.now += 3 * DAY;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn waits_for_presented_certificate_until_grace_period_ends() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.ack_all(1);
    cluster.must_apply(certificate(1, "ann", 1));
    let seen = |byte: u8| {
        let serials = vec![bytes(byte, 16)];
        Op::CertificatesSeen(CertificatesSeen { serials })
    };
    assert_eq!(cluster.apply(seen(1)), Err(CaError::NoRotation));

    cluster.start_rotation(30 * DAY).expect("rotation started");
    cluster.ack_all(1);
    cluster
        .issue_from(2)
        .expect("all members trust the new root");
    cluster.ack_all(2);

    let stage_and_deadlines = |cluster: &Cluster| {
        let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
        let until = progress.old_certificates.iter().map(|old| old.until_unix_s);
        (progress.stage(), until.collect::<Vec<_>>())
    };
    assert_eq!(
        stage_and_deadlines(&cluster),
        (RotationStage::ClientGracePeriod, vec![0])
    );

    cluster.must_apply(renewed(2, 1, "ann"));
    assert_eq!(
        stage_and_deadlines(&cluster),
        (RotationStage::ClientGracePeriod, vec![NOW + 3 * DAY])
    );

    // The response was lost, or a copy is in use on another host.
    for day in (2..30).step_by(2) {
        cluster.now = NOW + day * DAY;
        assert_eq!(
            cluster.stage(),
            RotationStage::ClientGracePeriod,
            "day {day}"
        );

        cluster.must_apply(seen(1));
        // Other certificates are not recorded, as they do not delay the rotation.
        cluster.must_apply(seen(2));
        cluster.must_apply(seen(9));
        assert_eq!(stage_and_deadlines(&cluster).1, [cluster.now + 3 * DAY]);
        assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));
        assert_eq!(cluster.restored(), cluster.ca);
    }

    cluster.now = NOW + 30 * DAY;
    assert_eq!(
        cluster.stage(),
        RotationStage::RemoveOldRoot,
        "the grace period is an upper bound"
    );

    let many = vec![bytes(1, 16); SEEN_CERTIFICATES_MAX + 1];
    let many = cluster.apply(Op::CertificatesSeen(CertificatesSeen { serials: many }));
    assert_eq!(many, Err(CaError::Malformed));

    cluster.must_apply(Op::Revoke(deny(Subject::Serial(bytes(1, 16)))));
    assert_eq!(
        stage_and_deadlines(&cluster),
        (RotationStage::RemoveOldRoot, vec![])
    );
}

#[test]
fn waits_for_certificate_replaced_before_rotation() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.ack_all(1);
    cluster.must_apply(certificate(1, "ann", 1));
    let Op::CertificateIssued(next) = renewed(2, 1, "ann") else {
        panic!("expected Op::CertificateIssued");
    };

    cluster.must_apply(Op::CertificateIssued(CertificateEntry { root: 1, ..next }));
    cluster.now += 40 * DAY;
    cluster.start_rotation(10 * DAY).expect("rotation started");
    cluster.ack_all(1);
    cluster
        .issue_from(2)
        .expect("all members trust the new root");
    cluster.ack_all(2);
    cluster.must_apply(renewed(3, 2, "ann"));

    let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
    assert_eq!(progress.old_certificates.len(), 2);
    cluster.now += DAY;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn skipping_members_does_not_end_grace_period() {
    let mut cluster = Cluster::ready(&[1, 2]);
    cluster.ack_all(1);
    cluster.must_apply(certificate(1, "ann", 1));
    cluster.start_rotation(30 * DAY).expect("rotation started");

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
    assert_eq!(
        cluster.stage(),
        RotationStage::ClientGracePeriod,
        "the grace period still applies"
    );

    let end = RotationForce {
        end_grace: true,
        ..force(&cluster)
    };
    cluster.must_apply(Op::RotationForce(end));
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn passes_through_all_stages() {
    let mut cluster = Cluster::ready(&[1, 2, 3]);
    cluster.ack_all(1);
    cluster.must_apply(certificate(1, "ann", 1));
    assert_eq!(cluster.start_rotation(30 * DAY).map(drop), Ok(()));
    assert_eq!(cluster.start_rotation(0), Err(CaError::RotationInProgress));
    assert_eq!(cluster.ca.roots.len(), 2, "both are trusted");
    assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    assert_eq!(cluster.issue_from(2), Err(CaError::RotationNotReady));

    let bundle_version = cluster.ca.bundle_version();
    for id in [1, 2] {
        cluster.must_apply(ack(id, bundle_version, 1));
        assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    }

    let waiting = cluster
        .ca
        .rotation_progress(&cluster.members, NOW)
        .waiting_members;
    assert_eq!(waiting, [3]);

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

    cluster.ack_all(2);
    let progress = cluster.ca.rotation_progress(&cluster.members, NOW);
    assert_eq!(progress.stage(), RotationStage::ClientGracePeriod);
    assert_eq!(old_users(&progress), ["ann"]);
    assert_eq!(progress.grace_until_unix_s, NOW + 30 * DAY);
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    // Ann receives a certificate of the new root.
    cluster.must_apply(renewed(2, 1, "ann"));
    let progress = cluster.ca.rotation_progress(&cluster.members, NOW);
    assert_eq!(
        (progress.stage(), progress.old_certificates.len()),
        (RotationStage::ClientGracePeriod, 1)
    );
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    // She may not have received it yet.
    cluster.now += 3 * DAY - 1;
    assert_eq!(cluster.stage(), RotationStage::ClientGracePeriod);

    cluster.now += 1;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
    cluster.drop_old().expect("old root is unused");
    assert_eq!(cluster.stage(), RotationStage::None);
    assert_eq!(
        cluster.ca.roots.values().map(|r| r.id).collect::<Vec<_>>(),
        [2]
    );
    assert_eq!(cluster.drop_old(), Err(CaError::NoRotation));
}

#[test]
fn grace_period_ends_by_timeout_or_force() {
    for force in [false, true] {
        let mut cluster = Cluster::ready(&[1, 2]);
        cluster.must_apply(certificate(1, "ann", 1));
        cluster.start_rotation(DAY).expect("allowed");
        let bundle_version = cluster.ca.bundle_version();
        cluster.must_apply(ack(1, bundle_version, 1));

        if !force {
            cluster.must_apply(ack(2, bundle_version, 1));
        } else {
            let force = RotationForce {
                expected_version: cluster.ca.version(),
                without_members: vec![2],
                end_grace: true,
                ..RotationForce::default()
            };
            cluster.must_apply(Op::RotationForce(force));
        }

        assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);
        cluster.issue_from(2).expect("allowed");
        cluster.must_apply(ack(1, bundle_version, 2));
        if !force {
            assert_eq!(cluster.stage(), RotationStage::ReissueMembers);
            cluster.must_apply(ack(2, bundle_version, 2));
            assert_eq!(cluster.stage(), RotationStage::ClientGracePeriod);
            cluster.now += DAY;
        }

        assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
        cluster.drop_old().expect("grace period ended");
    }
}
