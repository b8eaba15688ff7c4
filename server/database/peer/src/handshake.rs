//! Handshake of a peer call: validation and rejection messages.

use std::collections::BTreeSet;

use kvorum_core::replica::PeerBuild;
use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::kvorumpb::{HandshakeRejection as Reason, HandshakeRequest};

use crate::feature_levels::supported_levels;
use crate::releases::{OUTDATED_ADVICE, is_outdated};

/// Protocol version of this build, and the oldest one that it supports.
pub(crate) const PROTOCOL: u32 = 5;
pub(crate) const PROTOCOL_MIN: u32 = 5;
/// Version of this build, with the etcd version first.
pub(crate) const SERVER_VERSION: &str = concat!("3.6.0+kvorum.", env!("CARGO_PKG_VERSION"));

/// Returns what this build reports to its peers.
#[must_use]
pub fn own_build() -> PeerBuild {
    PeerBuild {
        version: SERVER_VERSION.into(),
        levels: supported_levels(),
    }
}

/// Identity of this member, known after its bootstrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerIdentity {
    /// Cluster ID.
    pub cluster_id: ClusterId,
    /// Member ID.
    pub member_id: MemberId,
    /// Random ID of this process.
    pub run_id: u64,
}

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Control,
    Append,
    Snapshot,
    Request,
    Join,
}

/// Validates a handshake and returns the sender, or `None` if the sender has no cluster yet.
///
/// An unknown sender with the right cluster ID is accepted: it may have been added while this member was down, which
/// this member can only learn from the log entries that it sends.
pub(crate) fn check(
    hello: &HandshakeRequest,
    kind: CallKind,
    local: Option<PeerIdentity>,
    removed: &BTreeSet<MemberId>,
) -> Result<Option<MemberId>, Reason> {
    let is_request = kind == CallKind::Request;
    if hello.protocol_min > PROTOCOL || hello.protocol < PROTOCOL_MIN || is_from_outdated(hello) {
        return Err(Reason::Protocol);
    }
    if hello.cluster_id == 0 && is_request {
        return Ok(None);
    }

    let local = local.ok_or(Reason::Starting)?;
    let from = MemberId(hello.from);
    if hello.from == 0 || (hello.to == 0 && !is_request) {
        Err(Reason::Malformed)
    } else if hello.cluster_id != local.cluster_id.0 {
        Err(Reason::WrongCluster)
    } else if from == local.member_id {
        Err(Reason::Self_)
    } else if removed.contains(&from) && !is_request {
        // A removed member may still send requests, because the response that reported its removal may have been lost.
        Err(Reason::Removed)
    } else if hello.to != local.member_id.0 && hello.to != 0 {
        Err(Reason::WrongMember)
    } else {
        Ok(Some(from))
    }
}

fn is_from_outdated(hello: &HandshakeRequest) -> bool {
    is_outdated(PeerBuild::kvorum_version_in(&hello.server_version))
}

/// Formats a rejection for the sender, naming both sides and what to check.
pub(crate) fn describe(
    reason: Reason,
    hello: &HandshakeRequest,
    local: Option<PeerIdentity>,
) -> String {
    // The reasons that name this member arise only once it has an identity.
    let unknown = || "unknown".to_owned();
    let cluster = local.map_or_else(unknown, |local| local.cluster_id.to_string());
    let member = local.map_or_else(unknown, |local| local.member_id.to_string());

    match reason {
        Reason::Unspecified => "rejected without a reason".into(),
        Reason::WrongCluster => format!(
            "the peer belongs to another cluster: {cluster}, not {:x}; check peer URLs and data directories",
            hello.cluster_id
        ),
        Reason::WrongMember => format!(
            "a different member is at this address: {member}, not {:x}; check peer URLs and data directories",
            hello.to
        ),
        Reason::Removed => "the member has been permanently removed from the cluster".into(),
        Reason::Protocol if is_from_outdated(hello) => format!(
            "kvorum {:.64} cannot run beside {}; {OUTDATED_ADVICE}",
            PeerBuild::kvorum_version_in(&hello.server_version),
            PeerBuild::kvorum_version_in(SERVER_VERSION)
        ),
        Reason::Protocol => format!(
            "incompatible peer protocol version: the peer ({SERVER_VERSION}) supports {PROTOCOL_MIN} to {PROTOCOL}, this \
             member ({:.64}) {} to {}; update the older one",
            hello.server_version, hello.protocol_min, hello.protocol
        ),
        Reason::Self_ => format!(
            "the address leads back to member {member}, or its data directory was copied; check the peer URLs"
        ),
        Reason::Duplicate => format!(
            "another process is connected as member {:x}; unless this member has just restarted, its data directory \
             was copied: stop one of the two",
            hello.from
        ),
        Reason::Starting => "the peer is still starting".into(),
        Reason::AwaitingReplacement => {
            format!("member {member} has corrupt files, and waits for its replacement")
        }
        Reason::Busy => "peer connection limit reached".into(),
        Reason::Malformed => {
            "invalid handshake, or the certificate belongs to another member".into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: PeerIdentity = PeerIdentity {
        cluster_id: ClusterId(7),
        member_id: MemberId(1),
        run_id: 11,
    };

    fn hello() -> HandshakeRequest {
        HandshakeRequest {
            is_announcement: false,
            protocol: PROTOCOL,
            protocol_min: PROTOCOL_MIN,
            cluster_id: 7,
            from: 2,
            to: 1,
            run_id: 22,
            server_version: "1.0.0".into(),
            peer_urls: Vec::new(),
        }
    }

    fn checked(
        kind: CallKind,
        change: impl FnOnce(&mut HandshakeRequest),
    ) -> Result<Option<MemberId>, Reason> {
        let mut hello = hello();
        change(&mut hello);
        check(&hello, kind, Some(LOCAL), &BTreeSet::from([MemberId(9)]))
    }

    #[test]
    fn accepts_unknown_members() {
        for from in [2, 12_345] {
            let accepted = checked(CallKind::Append, |hello| hello.from = from);
            assert_eq!(accepted, Ok(Some(MemberId(from))));
        }
        checked(CallKind::Control, |h| h.protocol = 9).expect("the version ranges overlap");
    }

    #[test]
    fn rejects_invalid_handshakes() {
        type Change = fn(&mut HandshakeRequest);

        let cases: [(Change, Reason); 10] = [
            (|h| h.cluster_id = 8, Reason::WrongCluster),
            (|h| h.cluster_id = 0, Reason::WrongCluster),
            (|h| h.to = 3, Reason::WrongMember),
            (|h| h.from = 9, Reason::Removed),
            (|h| h.from = 1, Reason::Self_),
            (|h| h.from = 0, Reason::Malformed),
            (|h| h.to = 0, Reason::Malformed),
            (|h| *h = HandshakeRequest::default(), Reason::Protocol),
            (|h| h.protocol_min = 9, Reason::Protocol),
            (|h| h.protocol = 3, Reason::Protocol),
        ];
        for kind in [CallKind::Control, CallKind::Append, CallKind::Snapshot] {
            for (change, reason) in cases {
                assert_eq!(checked(kind, change), Err(reason));
            }
        }
    }

    #[test]
    fn rejects_releases_before_0_6_0_with_the_upgrade_path() {
        let from = |release: &str| HandshakeRequest {
            server_version: format!("3.6.0+kvorum.{release}"),
            ..hello()
        };
        let checked = |hello| check(&hello, CallKind::Control, Some(LOCAL), &BTreeSet::new());

        for release in ["0.6.0", "0.10.0", "1.0.0-rc.1"] {
            assert_eq!(checked(from(release)), Ok(Some(MemberId(2))), "{release}");
        }
        for release in ["0.1.0", "0.5.0", "0.5.9"] {
            assert_eq!(checked(from(release)), Err(Reason::Protocol), "{release}");
            let text = describe(Reason::Protocol, &from(release), Some(LOCAL));
            assert!(text.starts_with(&format!("kvorum {release} cannot run")));
            assert!(text.ends_with(OUTDATED_ADVICE), "{text}");
        }
    }

    #[test]
    fn non_members_may_only_send_requests() {
        let outsider = |h: &mut HandshakeRequest| (h.cluster_id, h.from, h.to) = (0, 0, 0);
        assert_eq!(checked(CallKind::Request, outsider), Ok(None));
        let removed = checked(CallKind::Request, |h| h.from = 9);
        assert_eq!(removed, Ok(Some(MemberId(9))));

        let mut hello = hello();
        let none = BTreeSet::new();
        let starting = check(&hello, CallKind::Request, None, &none);
        assert_eq!(starting, Err(Reason::Starting));

        outsider(&mut hello);
        assert_eq!(check(&hello, CallKind::Request, None, &none), Ok(None));
    }

    #[test]
    fn rejections_name_both_sides() {
        let text = |reason| describe(reason, &hello(), Some(LOCAL));
        assert!(text(Reason::WrongCluster).contains("cluster: 7, not 7"));
        assert!(text(Reason::WrongMember).contains("address: 1, not 1"));
        let versions = format!("(1.0.0) {PROTOCOL_MIN} to {PROTOCOL}; update the older one");
        assert!(text(Reason::Protocol).contains(&versions));
    }
}
