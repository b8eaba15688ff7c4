//! Tests of the lessor.

use super::{Lessor, RenewResult, SMALL_REVOCATION_BYTES};
use crate::error::Error;
use crate::types::LeaseId;

const ID: LeaseId = LeaseId(7);

fn leader() -> Lessor {
    let mut lessor = Lessor::new(2);
    lessor.promote(0, 0);
    lessor
}

#[test]
fn grant_validates_id_and_ttl() {
    let mut l = leader();
    assert_eq!(
        l.grant(LeaseId(0), 10, None, 0).err(),
        Some(Error::LeaseNotFound)
    );
    assert_eq!(
        l.grant(ID, 9_000_000_001, None, 0).err(),
        Some(Error::LeaseTtlTooLarge)
    );
    assert_eq!(l.grant(ID, -5, None, 0).map(|(ttl, _)| ttl), Ok(2));
    assert_eq!(l.grant(ID, 10, None, 0).err(), Some(Error::LeaseExists));
}

#[test]
fn expired_lease_is_proposed_once() {
    let mut l = leader();
    l.grant(ID, 10, None, 1000).expect("fresh id");
    assert!(l.take_expired(10_999, 10).is_empty());
    assert_eq!(l.take_expired(11_000, 10), [ID]);
    assert!(l.take_expired(12_000, 10).is_empty());
    assert_eq!(l.renew(ID, 12_000), RenewResult::Expiring);
    l.retry_expiry(&[ID]);
    assert_eq!(l.take_expired(12_000, 10), [ID]);
}

#[test]
fn renewal_counts_from_now() {
    let mut l = leader();
    l.grant(ID, 10, None, 0).expect("fresh id");
    let renewed = RenewResult::Renewed {
        ttl_s: 10,
        clear_checkpoint: false,
    };
    assert_eq!(l.renew(ID, 9_000), renewed);
    assert!(l.take_expired(18_999, 10).is_empty());
    assert_eq!(
        l.time_to_live(ID, false, 12_500).map(|t| t.remaining_s),
        Some(6)
    );
    assert_eq!(l.renew(LeaseId(8), 0), RenewResult::Unknown);
}

#[test]
fn new_leader_resumes_from_checkpoint() {
    let mut l = leader();
    l.grant(ID, 600, None, 0).expect("fresh id");
    assert_eq!(l.due_checkpoints(100_000, 60, 10), [(ID, 500)]);
    assert!(l.checkpoint(ID, 500).is_some());
    assert!(
        l.due_checkpoints(100_000, 60, 10).is_empty(),
        "checkpoint is up to date"
    );

    l.demote();
    assert!(
        l.take_expired(u64::MAX, 10).is_empty(),
        "only the leader expires leases"
    );
    assert_eq!(l.renew(ID, 0), RenewResult::NotPrimary);

    l.promote(1_000_000, 1000);
    assert!(l.take_expired(1_500_999, 10).is_empty());
    assert_eq!(
        l.renew(ID, 1_400_000),
        RenewResult::Renewed {
            ttl_s: 600,
            clear_checkpoint: true
        }
    );
}

#[test]
fn abandoned_lease_expires_despite_leader_changes() {
    for (renews, leaders) in [(true, 20), (false, 3)] {
        let mut l = leader();
        l.grant(ID, 30, None, 0).expect("fresh id");
        let mut now_ms = 0;
        let mut count = 1;
        while l.take_expired(now_ms, 10).is_empty() && count < 20 {
            now_ms += 5000;
            for (id, left_s) in l.due_checkpoints(now_ms, 60, 10) {
                assert!(!renews, "renewed leases are not checkpointed");
                l.checkpoint(id, left_s);
            }

            if renews && now_ms % 10_000 == 0 {
                l.renew(ID, now_ms);
            }
            if now_ms % 15_000 == 0 {
                count += 1;
                l.demote();
                l.promote(now_ms, 0);
            }
        }

        assert_eq!(count, leaders, "renews: {renews}");
    }
}

#[test]
fn report_lists_leases_by_deadline() {
    let mut l = leader();
    for number in 1..=300 {
        l.grant(LeaseId(number), 1000 - number, None, 0)
            .expect("fresh id");
    }

    l.attach(LeaseId(300), b"a");
    l.attach(LeaseId(299), b"secret");
    for key in [&[b'x'; 300][..], b"b", b"c", b"d", b"e"] {
        l.attach(LeaseId(298), key);
    }

    l.renew(LeaseId(300), 400_000);
    let may_read = |id, _| id != LeaseId(299);
    let report = l.report(None, 400_000, may_read);
    assert_eq!((report.total, report.overdue, report.keys), (300, 99, 7));
    assert_eq!((report.leases.len(), report.is_truncated), (200, true));

    let first = &report.leases[0];
    assert_eq!((first.id, first.remaining_ms), (LeaseId(298), 302_000));
    assert!(first.is_overdue);
    assert_eq!((first.key_count, first.keys.len()), (5, 3), "{first:?}");

    let ids = [299, 300, 999].map(LeaseId);
    let by_id = l.report(Some(&ids), 400_000, may_read);
    let [renewed] = &by_id.leases[..] else {
        panic!("{by_id:?}")
    };

    assert_eq!((renewed.id, renewed.remaining_ms), (LeaseId(300), 700_000));
    assert!(!renewed.is_overdue && !by_id.is_truncated);
    l.demote();
    assert_eq!(l.report(None, 0, may_read).total, 0);
}

#[test]
fn key_memory_follows_the_largest_lease() {
    let mut lessor = leader();
    let key = |byte| vec![byte; SMALL_REVOCATION_BYTES / 5];
    let other = LeaseId(8);
    for (id, keys) in [(ID, 0..4), (other, 4..7)] {
        lessor.grant(id, 10, None, 0).expect("fresh id");
        keys.for_each(|byte| lessor.attach(id, &key(byte)));
    }
    let largest = |lessor: &Lessor| lessor.key_memory().largest_revocation_bytes();
    assert_eq!(largest(&lessor), lessor.revocation_bytes(ID));

    lessor.revoke(ID).expect("it exists");
    assert_eq!(largest(&lessor), lessor.revocation_bytes(other));

    (0..7).for_each(|byte| lessor.detach(other, &key(byte)));
    assert_eq!(largest(&lessor), SMALL_REVOCATION_BYTES);
    assert_eq!(lessor.key_memory().attached_bytes(), 0);
}

/// A restore can put such a lease into a cluster at level 3, whose entries every release must apply in the same way.
#[test]
fn stored_owner_has_no_effect_below_level_4() {
    let mut owning = Lessor::new(1);
    owning.enable_owners();
    let (_, granted) = owning.grant(ID, 10, Some("shop"), 0).expect("fresh id");
    let crate::backend::MetadataWrite::LeasePut(_, row) = granted else {
        panic!("{granted:?}");
    };

    let mut restored = Lessor::new(1);
    restored.restore(ID, &row);
    assert_eq!(restored.owner(ID), None);
    assert_eq!(restored.disown("shop"), []);

    let mut unowned = Lessor::new(1);
    unowned.grant(ID, 10, None, 0).expect("fresh id");
    assert_eq!(restored.checkpoint(ID, 5), unowned.checkpoint(ID, 5));
    assert_ne!(owning.checkpoint(ID, 5), unowned.checkpoint(ID, 5));

    restored.restore(ID, &row);
    restored.enable_owners();
    assert_eq!(restored.owner(ID), Some("shop"));
}
