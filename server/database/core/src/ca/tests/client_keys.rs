//! Invariants of the records of client keys, under random issuance, renewals, revocations and purges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CertificateIssued, CertificateKind, ClientKey, KeyHost, KeyRenewal, PurgeExpired, ca_op::Op,
    revocation::Subject,
};
use kvorum_test_support::{Rng, seeds};

use super::{Cluster, DAY, bytes, deny};
use crate::ca::{APPLICATION_LIFETIME_S, CaError, RenewalError, access_end};

const RENEWALS: [KeyRenewal; 4] = [
    KeyRenewal::Holder,
    KeyRenewal::Timer,
    KeyRenewal::Managed,
    KeyRenewal::None,
];

/// Returns a request for a certificate that is valid for `days`, with the serial number `serial`.
fn request(cluster: &Cluster, key: u8, serial: u32, days: i64) -> ClientKey {
    ClientKey {
        sha256: bytes(key, 32),
        serial: serial.to_be_bytes().to_vec().into(),
        kind: CertificateKind::Client.into(),
        user: "shop".into(),
        not_after_unix_s: cluster.now + days * DAY,
        root: 1,
        ..ClientKey::default()
    }
}

fn issued(key: ClientKey, renews: Option<u8>) -> Op {
    Op::CertificateIssued(CertificateIssued {
        key: Some(key),
        renews: renews.map(|key| bytes(key, 32)).unwrap_or_default(),
    })
}

#[test]
fn access_ends_only_on_a_chosen_date() {
    use CertificateKind::{Admin, Client};

    for kind in [Client, Admin] {
        for renewal in RENEWALS {
            let mut cluster = Cluster::ready(&[1]);
            let key = ClientKey {
                kind: kind.into(),
                renewal: renewal.into(),
                ..request(&cluster, 1, 1, 7)
            };
            cluster.must_apply(issued(key, None));

            let expected_s = match (kind, renewal) {
                (Client, KeyRenewal::Timer | KeyRenewal::Managed) => APPLICATION_LIFETIME_S,
                _ => 7 * DAY,
            };
            let key = &cluster.ca.client_keys[&bytes(1, 32)];
            assert_eq!(access_end(key) - cluster.now, expected_s, "{key:?}");
        }
    }
}

#[test]
fn key_is_renewable_until_its_access_ends() {
    let mut cluster = Cluster::ready(&[1]);
    let key = ClientKey {
        renewal: KeyRenewal::Holder.into(),
        ..request(&cluster, 1, 1, 7)
    };
    cluster.must_apply(issued(key, None));

    let renewal_at = |unix_s| cluster.ca.renewable(&bytes(1, 32), unix_s).map(drop);
    let end = cluster.now + 7 * DAY;
    assert_eq!(renewal_at(end), Ok(()));
    assert_eq!(renewal_at(end + 1), Err(RenewalError::Ended));
}

#[test]
fn replaced_key_ends_within_ninety_days() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.must_apply(issued(request(&cluster, 1, 1, 3650), None));
    cluster.must_apply(issued(request(&cluster, 2, 2, 3650), Some(1)));

    let ends = cluster.ca.client_keys.values().map(access_end);
    let days: Vec<_> = ends.map(|end| (end - cluster.now) / DAY).collect();
    assert_eq!(days, [90, 3650]);
}

#[test]
fn renewals_do_not_grow_the_state() {
    let mut cluster = Cluster::ready(&[1]);
    cluster.must_apply(issued(request(&cluster, 1, 1, 3), None));
    for serial in 2..2000 {
        cluster.now += 2 * DAY;
        cluster.must_apply(issued(request(&cluster, 1, serial, 3), Some(1)));
    }

    let stored: usize = cluster.meta.values().map(Bytes::len).sum();
    assert!(stored < 2000, "{stored} bytes");
    assert!(cluster.ca.key_with_serial(&1_u32.to_be_bytes()).is_some());
}

/// What an administrator has granted to a series: the type and the user, with the member's host.
fn grant(key: &ClientKey) -> (i32, String, KeyHost) {
    (key.kind, key.user.clone(), key.hosts[0].clone())
}

#[test]
fn holders_gain_nothing_and_revoked_keys_stay_revoked() {
    let mut rejections = BTreeSet::new();
    for seed in seeds(200) {
        let mut rng = Rng::with_seed(seed);
        let mut cluster = Cluster::ready(&[1]);
        let mut grants = BTreeMap::new();
        // Latest expiry of the certificates of each revoked key.
        let mut revoked: BTreeMap<Bytes, i64> = BTreeMap::new();

        for serial in 1..150 {
            cluster.now += rng.u64(..20).cast_signed() * DAY;
            let days = [1, 90, 3650][rng.u64(..3) as usize];
            let key = ClientKey {
                kind: 2 + i32::from(rng.u8(..2)),
                user: format!("u{}", rng.u64(..2)),
                hosts: vec![KeyHost {
                    member_id: rng.u64(..2),
                    ..KeyHost::default()
                }],
                renewal: RENEWALS[rng.u64(..4) as usize].into(),
                ..request(&cluster, rng.u8(..12), serial, days)
            };

            let earlier = rng.u32(..serial).to_be_bytes();
            let op = match rng.u64(..8) {
                0 | 1 => issued(key, None),
                2..=5 => issued(key, Some(rng.u8(..12))),
                6 => Op::Revoke(deny(Subject::Serial(earlier.to_vec().into()))),
                _ => Op::PurgeExpired(PurgeExpired::default()),
            };
            if let Err(error) = cluster.apply(op) {
                rejections.insert(error.to_string());
            }

            let ca = &cluster.ca;
            assert_eq!(cluster.restored(), *ca, "seed {seed}");
            for key in ca.client_keys.values() {
                let first = grants.entry(key.series.clone()).or_insert(grant(key));
                assert_eq!(*first, grant(key), "seed {seed}");
                if ca.is_key_revoked(key) {
                    let until = key.certified_until_unix_s;
                    let known = revoked.entry(key.sha256.clone()).or_insert(until);
                    assert_eq!(*known, until, "seed {seed}: a revoked key was renewed");
                }
            }

            // Once its record is purged, an administrator can certify the key again.
            revoked.retain(|digest, until| {
                let key = ca.client_keys.get(digest);
                assert!(
                    key.map_or(*until < cluster.now, |key| ca.is_key_revoked(key)),
                    "seed {seed}: a revoked key is accepted again"
                );
                key.is_some()
            });
        }
    }

    let expected = [CaError::KeyRevoked, CaError::KeyInUse].map(|error| error.to_string());
    assert_eq!(rejections, expected.into());
}
