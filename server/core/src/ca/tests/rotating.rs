//! Tests of root rotations: their stages, and what delays them.

use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificatesSeen, RotationForce, ca_op::Op, revocation::Subject,
};

use super::{Cluster, DAY, NOW, ack, bytes, certificate, deny, renewed};
use crate::ca::{CaError, RotationStage, SEEN_CERTIFICATES_MAX};

#[test]
fn a_rotation_waits_for_every_certificate_of_a_user() {
    let mut cluster = Cluster::ready(&[1, 2, 3]);
    cluster.ack_all(1);
    for serial in [1, 2, 3] {
        cluster.does(certificate(serial, "apiserver", 1));
    }

    cluster.begin(30 * DAY).expect("begun");
    cluster.ack_all(1);
    cluster.issue_from(2).expect("all trust it");
    cluster.ack_all(2);

    // A new certificate with the same name does not replace another.
    cluster.does(certificate(7, "apiserver", 2));
    for (serial, old) in [(4, 1), (5, 2), (6, 2)] {
        cluster.does(renewed(serial, old, "apiserver"));
        let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
        assert_eq!(progress.old_users, ["apiserver"]);
    }

    cluster.does(renewed(8, 3, "apiserver"));
    cluster.now += 3 * DAY;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn a_certificate_that_is_shown_on_is_waited_for_to_the_end_of_the_grace_period() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.ack_all(1);
    cluster.does(certificate(1, "ann", 1));
    let seen = |of: u8| {
        let serials = vec![bytes(of, 16)];
        Op::Seen(CertificatesSeen { serials })
    };
    assert_eq!(cluster.apply(seen(1)), Err(CaError::NoRotation));

    cluster.begin(30 * DAY).expect("begun");
    cluster.ack_all(1);
    cluster.issue_from(2).expect("all trust it");
    cluster.ack_all(2);

    let waited = |cluster: &Cluster| {
        let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
        let until = progress.old_certificates.iter().map(|old| old.until_unix_s);
        (progress.stage(), until.collect::<Vec<_>>())
    };
    assert_eq!(
        waited(&cluster),
        (RotationStage::ClientGracePeriod, vec![0])
    );

    cluster.does(renewed(2, 1, "ann"));
    assert_eq!(
        waited(&cluster),
        (RotationStage::ClientGracePeriod, vec![NOW + 3 * DAY])
    );

    // The response was lost, or a copy is in use on another machine.
    for day in (2..30).step_by(2) {
        cluster.now = NOW + day * DAY;
        assert_eq!(
            cluster.stage(),
            RotationStage::ClientGracePeriod,
            "day {day}"
        );

        cluster.does(seen(1));
        // Other certificates are not recorded, as they do not delay the rotation.
        cluster.does(seen(2));
        cluster.does(seen(9));
        assert_eq!(waited(&cluster).1, [cluster.now + 3 * DAY]);
        assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));
        assert_eq!(cluster.restored(), cluster.ca);
    }

    cluster.now = NOW + 30 * DAY;
    assert_eq!(
        cluster.stage(),
        RotationStage::RemoveOldRoot,
        "no longer than was promised"
    );

    let many = vec![bytes(1, 16); SEEN_CERTIFICATES_MAX + 1];
    let many = cluster.apply(Op::Seen(CertificatesSeen { serials: many }));
    assert_eq!(many, Err(CaError::Malformed));

    cluster.does(Op::Deny(deny(Subject::Serial(bytes(1, 16)))));
    assert_eq!(waited(&cluster), (RotationStage::RemoveOldRoot, vec![]));
}

#[test]
fn one_that_was_replaced_before_the_root_changed_is_watched_before_it_is_given_up() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.ack_all(1);
    cluster.does(certificate(1, "ann", 1));
    let Op::Issued(next) = renewed(2, 1, "ann") else {
        panic!("a certificate");
    };

    cluster.does(Op::Issued(CertificateEntry { root: 1, ..next }));
    cluster.now += 40 * DAY;
    cluster.begin(10 * DAY).expect("begun");
    cluster.ack_all(1);
    cluster.issue_from(2).expect("all trust it");
    cluster.ack_all(2);
    cluster.does(renewed(3, 2, "ann"));

    let progress = cluster.ca.rotation_progress(&cluster.members, cluster.now);
    assert_eq!(progress.old_certificates.len(), 2);
    cluster.now += DAY;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn to_go_on_without_members_and_to_end_the_grace_period_are_two_decisions() {
    let mut cluster = Cluster::ready(&[1, 2]);
    cluster.ack_all(1);
    cluster.does(certificate(1, "ann", 1));
    cluster.begin(30 * DAY).expect("begun");

    let bundle = cluster.ca.bundle_version();
    cluster.does(ack(1, bundle, 1));
    let force = |cluster: &Cluster| RotationForce {
        after: cluster.ca.version(),
        ..RotationForce::default()
    };
    let wish = RotationForce {
        without_unreached: true,
        ..force(&cluster)
    };
    cluster.does(Op::RotationForce(wish));

    let rotation = |cluster: &Cluster| cluster.ca.rotation().expect("goes on").clone();
    assert!(rotation(&cluster).without_unreached);
    assert_eq!(
        cluster.stage(),
        RotationStage::DistributeRoot,
        "the leader has not said which"
    );

    let named = RotationForce {
        without_members: vec![2],
        unreached_named: true,
        ..force(&cluster)
    };
    cluster.does(Op::RotationForce(named));
    assert!(!rotation(&cluster).without_unreached);
    assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);

    cluster.issue_from(2).expect("allowed");
    cluster.does(ack(1, bundle, 2));
    assert_eq!(
        cluster.stage(),
        RotationStage::ClientGracePeriod,
        "clients have their time"
    );

    let end = RotationForce {
        end_grace: true,
        ..force(&cluster)
    };
    cluster.does(Op::RotationForce(end));
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
}

#[test]
fn a_rotation_goes_through_its_stages_and_skips_none() {
    let mut cluster = Cluster::ready(&[1, 2, 3]);
    cluster.ack_all(1);
    cluster.does(certificate(1, "ann", 1));
    assert_eq!(cluster.begin(30 * DAY).map(drop), Ok(()));
    assert_eq!(cluster.begin(0), Err(CaError::RotationInProgress));
    assert_eq!(cluster.ca.roots.len(), 2, "both are trusted");
    assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    assert_eq!(cluster.issue_from(2), Err(CaError::RotationNotReady));

    // The old root can still sign until then.
    cluster.issue_from(1).expect("of the old root");
    let bundle = cluster.ca.bundle_version();
    for id in [1, 2] {
        cluster.does(ack(id, bundle, 1));
        assert_eq!(cluster.stage(), RotationStage::DistributeRoot);
    }

    let waiting = cluster
        .ca
        .rotation_progress(&cluster.members, NOW)
        .waiting_members;
    assert_eq!(waiting, [3]);

    cluster.does(ack(3, bundle, 1));
    assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    cluster.issue_from(2).expect("all trust it");
    assert_eq!(cluster.stage(), RotationStage::ReissueMembers);
    assert_eq!(
        cluster.issue_from(1),
        Err(CaError::RotationNotReady),
        "never back"
    );

    cluster.ack_all(2);
    let progress = cluster.ca.rotation_progress(&cluster.members, NOW);
    assert_eq!(progress.stage(), RotationStage::ClientGracePeriod);
    assert_eq!(progress.old_users, ["ann"]);
    assert_eq!(progress.grace_until_unix_s, NOW + 30 * DAY);
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    // Ann receives a certificate of the new root.
    cluster.does(renewed(2, 1, "ann"));
    let progress = cluster.ca.rotation_progress(&cluster.members, NOW);
    assert_eq!(
        (progress.stage(), progress.old_users.len()),
        (RotationStage::ClientGracePeriod, 1)
    );
    assert_eq!(cluster.drop_old(), Err(CaError::RotationNotReady));

    // She may not have received it yet.
    cluster.now += 3 * DAY - 1;
    assert_eq!(cluster.stage(), RotationStage::ClientGracePeriod);

    cluster.now += 1;
    assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
    cluster.drop_old().expect("nothing needs it");
    assert_eq!(cluster.stage(), RotationStage::None);
    assert_eq!(
        cluster.ca.roots.values().map(|r| r.id).collect::<Vec<_>>(),
        [2]
    );
    assert_eq!(cluster.drop_old(), Err(CaError::NoRotation));
}

#[test]
fn the_grace_period_ends_by_itself_or_by_force() {
    for force in [false, true] {
        let mut cluster = Cluster::ready(&[1, 2]);
        cluster.does(certificate(1, "ann", 1));
        cluster.begin(DAY).expect("allowed");
        let bundle = cluster.ca.bundle_version();
        cluster.does(ack(1, bundle, 1));

        if !force {
            cluster.does(ack(2, bundle, 1));
        } else {
            let force = RotationForce {
                after: cluster.ca.version(),
                without_members: vec![2],
                end_grace: true,
                ..RotationForce::default()
            };
            cluster.does(Op::RotationForce(force));
        }

        assert_eq!(cluster.stage(), RotationStage::SwitchIssuer);
        cluster.issue_from(2).expect("allowed");
        cluster.does(ack(1, bundle, 2));
        if !force {
            assert_eq!(cluster.stage(), RotationStage::ReissueMembers);
            cluster.does(ack(2, bundle, 2));
            assert_eq!(cluster.stage(), RotationStage::ClientGracePeriod);
            cluster.now += DAY;
        }

        assert_eq!(cluster.stage(), RotationStage::RemoveOldRoot);
        cluster.drop_old().expect("over");
    }
}
