//! Deletion of expired rows.
//!
//! The leader proposes the purge as a separate operation, using its settled time. Other changes delete nothing, because
//! they carry the proposer's current time, which may be ahead.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{ClientKey, JoinToken, PurgeExpired};

use super::CaState;
use super::apply::ROWS_MAX;
use super::client_keys::{APPLICATION_LIFETIME_S, access_end};
use super::persistence::CaTableKey;

/// Time for which keys and revocations are kept after they expire, in seconds.
const RETENTION_S: i64 = 24 * 3600;
/// Time for which tokens are kept after they expire, in seconds.
const TOKEN_RETENTION_S: i64 = 7 * 24 * 3600;
/// Further time for which expired rows are kept while there is space, in seconds. They explain why a client is rejected.
const PURGE_DELAY_S: i64 = 30 * 24 * 3600;

fn is_old(expired_unix_s: i64, retention_s: i64, now_unix_s: i64) -> bool {
    now_unix_s.saturating_sub(expired_unix_s) >= retention_s
}

impl CaState {
    /// Returns when the last certificate with this serial number or series expires, or the latest possible time if it is
    /// not known.
    pub(super) fn not_after(&self, serial: &[u8], now_unix_s: i64) -> i64 {
        let series = self.client_keys.values().filter(|key| key.series == serial);
        let recorded = series.map(|key| key.certified_until_unix_s);
        let statuses = self.member_statuses.values();
        let presented = statuses
            .filter(|status| status.serial == serial)
            .map(|status| status.not_after_unix_s);

        let known = recorded.chain(presented).max();
        known.unwrap_or_else(|| now_unix_s.saturating_add(APPLICATION_LIFETIME_S))
    }

    /// Returns the purge that is due, if any, and the time to put in its proposal. Unless their table is half full,
    /// keys are kept for a month longer, and revocations are kept permanently.
    #[must_use]
    pub fn due_purge(&self, settled_unix_s: i64) -> Option<(PurgeExpired, i64)> {
        let is_half_full = |rows: usize| rows > ROWS_MAX / 2;
        let keep_revocations = !is_half_full(self.revoked_serials.len());
        let unix_s = if is_half_full(self.client_keys.len()) {
            settled_unix_s
        } else {
            settled_unix_s.saturating_sub(PURGE_DELAY_S)
        };

        let mut tokens = self.tokens.values();
        let is_due = tokens.any(|token| is_old(token.expires_unix_s, TOKEN_RETENTION_S, unix_s))
            || !self.expired_keys(unix_s).is_empty()
            || !keep_revocations && !self.expired_revocations(unix_s).is_empty();
        is_due.then_some((PurgeExpired { keep_revocations }, unix_s))
    }

    /// Returns the digests of the keys whose record no longer matters. Without a record, a certificate of the current
    /// root is accepted by its dates, so the record of a revoked or replaced key must outlive its certificates.
    fn expired_keys(&self, now_unix_s: i64) -> Vec<Bytes> {
        let matters_until = |key: &ClientKey| {
            if self.is_serial_revoked(&key.series) {
                key.certified_until_unix_s
            } else {
                key.certified_until_unix_s.max(access_end(key))
            }
        };

        let keys = self.client_keys.values();
        let expired = keys.filter(|key| is_old(matters_until(key), RETENTION_S, now_unix_s));
        expired.map(|key| key.sha256.clone()).collect()
    }

    /// Returns the revoked serial numbers whose certificates have expired, and to which no key on record belongs.
    fn expired_revocations(&self, now_unix_s: i64) -> Vec<Bytes> {
        let series: BTreeSet<_> = self.client_keys.values().map(|key| &key.series).collect();
        let expired = self.revoked_serials.iter().filter(|(serial, revocation)| {
            is_old(revocation.not_after_unix_s, RETENTION_S, now_unix_s) && !series.contains(serial)
        });
        expired.map(|(serial, _)| serial.clone()).collect()
    }

    /// Deletes expired tokens, keys and revocations after their retention time. Revocations of users never expire.
    pub(super) fn purge_expired(&mut self, purge: PurgeExpired, now_unix_s: i64) {
        let tokens = self.tokens.extract_if(.., |_, token| {
            is_old(token.expires_unix_s, TOKEN_RETENTION_S, now_unix_s)
        });
        self.writes
            .extend(tokens.map(|(id, _)| CaTableKey::Token(&id).delete()));

        for digest in self.expired_keys(now_unix_s) {
            self.client_keys.remove(&digest);
            self.writes.push(CaTableKey::ClientKey(&digest).delete());
        }
        self.update_removal_revocations();

        if !purge.keep_revocations {
            for serial in self.expired_revocations(now_unix_s) {
                self.revoked_serials.remove(&serial);
                self.writes
                    .push(CaTableKey::RevokedSerial(&serial).delete());
            }
        }
    }

    /// Deletes one token that can no longer be redeemed: the one that expired first, else a used one.
    pub(super) fn evict_token(&mut self, now_unix_s: i64) {
        let is_unusable =
            |token: &&JoinToken| now_unix_s >= token.expires_unix_s || !token.key_sha256.is_empty();
        let unusable = self.tokens.values().filter(is_unusable);
        let first = unusable.min_by_key(|token| {
            let is_valid = now_unix_s < token.expires_unix_s;
            (is_valid, token.expires_unix_s, &token.id)
        });
        if let Some(id) = first.map(|token| token.id.clone()) {
            self.tokens.remove(&id);
            self.writes.push(CaTableKey::Token(&id).delete());
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::{
        CaInit, CaOp, CertificateIssued, CertificateKind, IssuingCaRecord, Revocation, TokenRedeem,
        TokenRole, ca_op::Op, revocation::Subject,
    };

    use super::*;
    use crate::backend::MetadataWrite;
    use crate::ca::CaError;
    use crate::membership::ClusterMembership;

    const NOW: i64 = 1_800_000_000;
    const DAY: i64 = 24 * 3600;

    fn run(ca: &mut CaState, now_unix_s: i64, op: Op) -> Result<(), CaError> {
        let mut writes = Vec::new();
        let change = CaOp {
            now_unix_s,
            op: Some(op),
        };
        let result = ca.apply(&change, &ClusterMembership::default(), &mut writes);
        let mut restored = ca.clone();

        for write in writes {
            if let MetadataWrite::MetaDelete(key) = &write {
                assert!(
                    !ca.to_metadata_writes()
                        .iter()
                        .any(|row| matches!(row, MetadataWrite::MetaPut(kept, _) if kept == key)),
                    "{key}"
                );
            }
            if let MetadataWrite::MetaPut(key, value) = write {
                assert!(restored.restore(&key, &value));
            }
        }

        assert_eq!(&restored, ca, "persisted state matches memory");
        result.map(drop)
    }

    fn initialized_ca() -> CaState {
        let mut ca = CaState::default();
        let issuer = IssuingCaRecord {
            der: Bytes::from_static(b"issuer"),
            sealed_key: Bytes::from_static(b"key"),
            ..IssuingCaRecord::default()
        };

        let init = CaInit {
            holder: None,
            domain: vec![7; 16].into(),
            root_der: Bytes::from_static(b"root"),
            sealed_root_key: Bytes::from_static(b"key"),
            issuer: Some(issuer),
        };
        run(&mut ca, NOW, Op::Init(init)).expect("CA initialized");
        ca
    }

    fn serial(byte: u8) -> Bytes {
        vec![byte; 16].into()
    }

    fn issue(byte: u8, not_after_unix_s: i64) -> Op {
        let key = ClientKey {
            sha256: vec![byte; 32].into(),
            serial: serial(byte),
            kind: CertificateKind::Client.into(),
            user: "ann".into(),
            not_after_unix_s,
            root: 1,
            ..ClientKey::default()
        };
        Op::CertificateIssued(CertificateIssued {
            key: Some(key),
            renews: Bytes::new(),
        })
    }

    fn revoke(subject: Subject) -> Op {
        Op::Revoke(Revocation {
            subject: Some(subject),
            ..Revocation::default()
        })
    }

    fn token(number: u64, now_unix_s: i64) -> JoinToken {
        JoinToken {
            id: format!("{number:016}"),
            secret_sha256: vec![9; 32].into(),
            expires_unix_s: now_unix_s + 1800,
            role: TokenRole::Voter.into(),
            ..JoinToken::default()
        }
    }

    fn purge_op() -> Op {
        Op::PurgeExpired(PurgeExpired::default())
    }

    #[test]
    fn only_purge_deletes_rows() {
        let mut ca = initialized_ca();
        run(&mut ca, NOW, issue(1, NOW + 90 * DAY)).expect("issued");
        run(&mut ca, NOW, revoke(Subject::Serial(serial(1)))).expect("revoked");
        let ahead = NOW + 1000 * DAY;
        run(&mut ca, ahead, revoke(Subject::User("bob".into()))).expect("revoked");
        run(&mut ca, ahead, Op::TokenCreate(token(1, ahead))).expect("token created");
        assert_eq!(ca.client_keys.len(), 1);
        assert!(ca.is_serial_revoked(&serial(1)));
        assert_eq!(
            ca.due_purge(NOW + 120 * DAY),
            None,
            "certificate is still renewable"
        );

        run(&mut ca, NOW + 90 * DAY, purge_op()).expect("purged");
        assert_eq!(ca.client_keys.len(), 1);
        let (purge, unix_s) = ca.due_purge(NOW + 121 * DAY).expect("due");
        run(&mut ca, unix_s, Op::PurgeExpired(purge)).expect("purged");
        assert_eq!(ca.client_keys.len(), 0);
        assert!(ca.is_serial_revoked(&serial(1)));
        assert_eq!(ca.due_purge(NOW + 500 * DAY), None);
    }

    #[test]
    fn serial_revocations_expire_but_user_revocations_do_not() {
        let mut ca = initialized_ca();
        run(&mut ca, NOW, issue(1, NOW + 90 * DAY)).expect("issued");
        for subject in [
            Subject::Serial(serial(1)),
            Subject::Serial(serial(2)),
            Subject::User("bob".into()),
        ] {
            run(&mut ca, NOW, revoke(subject)).expect("revoked");
        }

        for (days, known, unknown) in [
            (90, true, true),
            (91, false, true),
            (3650, false, true),
            (3651, false, false),
        ] {
            run(&mut ca, NOW + days * DAY, purge_op()).expect("purged");
            assert_eq!(ca.is_serial_revoked(&serial(1)), known, "{days}");
            assert_eq!(ca.is_serial_revoked(&serial(2)), unknown, "{days}");
        }

        assert!(ca.is_user_revoked("bob"));
    }

    #[test]
    fn only_unusable_tokens_are_evicted() {
        let mut ca = initialized_ca();
        let create = |ca: &mut CaState, number, now| {
            let op = Op::TokenCreate(token(number, now));
            run(ca, now, op)
        };
        for number in 0..1024 {
            create(&mut ca, number, NOW + (number == 7) as i64 * -60).expect("token created");
        }

        assert_eq!(
            create(&mut ca, 2000, NOW),
            Err(CaError::TooMany),
            "all tokens are still usable"
        );

        let redeem = TokenRedeem {
            id: token(9, NOW).id,
            key_sha256: vec![1; 32].into(),
            role: TokenRole::Voter.into(),
        };
        run(&mut ca, NOW, Op::TokenRedeem(redeem)).expect("used");

        // Token 7 has expired, and token 9 was used.
        let later = NOW + 1750;
        for (new, evicted) in [(2001, 7), (2002, 9)] {
            create(&mut ca, new, later).expect("token created");
            assert!(
                !ca.tokens.contains_key(&token(evicted, NOW).id),
                "{evicted}"
            );
        }

        assert_eq!(
            create(&mut ca, 2003, later),
            Err(CaError::TooMany),
            "all tokens are still usable"
        );
        assert_eq!(ca.tokens.len(), 1024);
    }
}
