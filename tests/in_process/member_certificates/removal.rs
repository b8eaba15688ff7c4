//! Access by a removed member that still has all of its keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_core::ca::self_issuer;
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_peer::{LocalMember, PeerEvent, PeerIdentity, PeerOptions, PeerRequestError, Peers};
use kvorum_pki::{Serial, secret_files};
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    PeerMembersRequest, PeerReplaceRequest, PeerRequest, PeerStatusRequest, TokenCreateRequest,
    TokenRole,
};
use kvorum_trust::{CaChange, CaOptions, CertificateLifetimes, CertificateManager, MemberCa as _};
use kvorum_types::Timestamp;

use super::host::{TIMEOUT, TestHost, eventually, three_member_cluster, until};

const LIFETIME: Duration = Duration::from_secs(3600);

/// Creates a transport that uses this host's keys and claims to be `as_member`.
fn impersonate(
    host: &TestHost,
    as_member: MemberId,
    handle: &MemberHandle,
) -> (Peers, Receiver<PeerEvent>) {
    let manager = CertificateManager::open(CaOptions {
        tls_policy: kvorum_pki::tls::TlsPolicy::default(),
        pki_dir: host.pki_dir(),
        member_id: host.member_id,
        lifetimes: CertificateLifetimes {
            node: LIFETIME,
            client: LIFETIME,
            console: LIFETIME,
        },
        names: vec!["127.0.0.1".into()],
        client_cert_auth: true,
        serves_clients: false,
        clock: kvorum_peer::WallClock::default(),
    });

    let manager = manager.expect("the files are in order");
    let peers = Peers::start(PeerOptions {
        tls: Some(manager.listeners.peer),
        election_timeout: Duration::from_millis(600),
        ..PeerOptions::default()
    })
    .expect("the transport starts");

    let identity = PeerIdentity {
        cluster_id: handle.identity().cluster_id,
        member_id: as_member,
        run_id: 77,
    };
    let (sender, receiver) = channel();

    // Fails once the test has dropped the receiver.
    let events = Arc::new(move |event| drop(sender.send(event)));
    peers.set_local_member(LocalMember {
        is_awaiting_replacement: false,
        events,
        ..LocalMember::request_only(identity)
    });
    (peers, receiver)
}

async fn send(
    peers: &Peers,
    target: &TestHost,
    request: RequestBody,
) -> Result<ResponseBody, PeerRequestError> {
    send_with_timeout(TIMEOUT, peers, target, request).await
}

async fn send_with_timeout(
    timeout: Duration,
    peers: &Peers,
    target: &TestHost,
    request: RequestBody,
) -> Result<ResponseBody, PeerRequestError> {
    let request = PeerRequest {
        request: Some(request),
    };
    let response = peers.request(&[target.url()], request, timeout);
    response.await.expect("the transport runs")
}

fn replacement(target: MemberId) -> RequestBody {
    RequestBody::Replace(PeerReplaceRequest {
        old_member: target.0,
        name: "new".into(),
        peer_urls: vec!["https://127.0.0.1:1".into()],
        attempt: 7,
        ..PeerReplaceRequest::default()
    })
}

/// Removes the third member, which keeps its keys. Its administrator certificate is then rejected by all members.
async fn evict(hosts: &mut [TestHost; 3]) -> MemberHandle {
    let removed_id = hosts[2].member_id;
    let handle = hosts[0].handle().clone();
    let admin_serial = |ca_state: &kvorum_core::ca::CaState| {
        let mut listed = ca_state.client_keys.values();
        let own = listed.find(|key| self_issuer(key) == Some(removed_id));
        own.map(|key| key.serial.clone())
    };
    until("its administrator's certificate is listed", || {
        admin_serial(&handle.ca().state()).is_some()
    })
    .await;

    let serial = admin_serial(&handle.ca().state()).expect("listed");
    hosts[2].stop().await;
    let remove = async || {
        handle
            .cluster()
            .member_remove(&AuthInfo::internal(), removed_id)
            .await
    };
    let removed = eventually("two are enough", remove).await;
    assert_eq!(removed.len(), 2);

    for host in &hosts[..2] {
        until("its admin certificate is revoked", || {
            host.handle().ca().state().is_serial_revoked(&serial)
        })
        .await;
    }

    until("the revocation time is recorded", || {
        handle.ca().state().next_unrecorded_revocation().is_none()
    })
    .await;

    let revoked = handle.ca().state();
    let revoked: Vec<_> = revoked.revoked_serials().collect();
    assert_eq!(revoked.len(), 1);
    assert!(revoked[0].since_unix_s > 0);
    handle
}

/// The ID of a member added by `member add` is derived from its URLs and the time. Splitting the same digits
/// differently between the two must not yield a certificate for that ID.
async fn assert_cannot_take_over_id(peers: &Peers, host: &TestHost, removed_id: MemberId) {
    let handle = host.handle();
    let urls = ["https://127.0.0.1:4567".to_owned()];
    let add = async || {
        handle
            .cluster()
            .member_add(&AuthInfo::internal(), &urls, true)
            .await
    };
    let victim = eventually("a learner", add).await.member;
    let now = Timestamp::now().unsigned_s();
    let key = kvorum_pki::KeyPair::generate().expect("a key");
    let csr_der: bytes::Bytes = kvorum_pki::csr::create(&key).expect("a request").into();

    for second in now - 30..=now {
        for (port, attempt) in [("45", format!("67{second}")), ("4567", second.to_string())] {
            let request = RequestBody::Replace(PeerReplaceRequest {
                old_member: removed_id.0,
                name: "new".into(),
                peer_urls: vec![format!("https://127.0.0.1:{port}")],
                attempt: attempt.parse().expect("a number"),
                csr_der: csr_der.clone(),
            });
            let result = send(peers, host, request).await;
            assert!(
                matches!(
                    result,
                    Err(PeerRequestError::Rejected(_) | PeerRequestError::UnknownMember(_))
                ),
                "{result:?}"
            );
        }
    }

    let removed = handle
        .cluster()
        .member_remove(&AuthInfo::internal(), MemberId(victim.id))
        .await;
    removed.expect("it never ran");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn removed_member_is_notified_and_has_no_access() {
    let mut hosts = three_member_cluster(LIFETIME).await;
    let removed_id = hosts[2].member_id;
    let other = hosts[1].member_id;
    let handle = evict(&mut hosts).await;
    let (peers, events) = impersonate(&hosts[2], removed_id, &handle);
    peers.set_members(&handle.members(), &BTreeSet::new());

    let mut by = BTreeSet::new();
    until("both members report the removal", || {
        for event in events.try_iter() {
            match event {
                PeerEvent::Removed { by: member } => drop(by.insert(member)),
                PeerEvent::Connected { .. } => panic!("a stream was opened"),
                _ => {}
            }
        }
        by.len() == 2
    })
    .await;
    assert!(peers.statuses().iter().all(|peer| !peer.is_connected));

    let rejection = |result: Result<ResponseBody, PeerRequestError>| match result {
        Err(PeerRequestError::Rejected(reason) | PeerRequestError::UnknownMember(reason)) => reason,
        Ok(_) => panic!("unexpected response"),
        Err(error) => panic!("{error}"),
    };
    let members = || RequestBody::Members(PeerMembersRequest::default());
    for (request, reason) in [
        (members(), "permanently removed"),
        (replacement(other), "a member can only replace itself"),
        (replacement(removed_id), "member not found"),
        (
            RequestBody::Status(PeerStatusRequest::default()),
            "permanently removed",
        ),
    ] {
        let message = rejection(send(&peers, &hosts[0], request).await);
        assert!(message.contains(reason), "{message}");
    }

    assert_cannot_take_over_id(&peers, &hosts[0], removed_id).await;
    drop(peers);

    // The transport must not accept the key for another member.
    let (peers, _events) = impersonate(&hosts[2], other, &handle);
    let result = send_with_timeout(Duration::from_secs(5), &peers, &hosts[0], members()).await;
    assert!(
        matches!(result, Err(PeerRequestError::Unreachable(_))),
        "{result:?}"
    );

    drop(peers);
    let rejoin = CaChange::CreateToken(TokenCreateRequest {
        role: TokenRole::Rejoin.into(),
        member_id: removed_id.0,
        ..TokenCreateRequest::default()
    });
    let result = handle.ca().change("test", rejoin).await;
    assert!(result.is_err(), "there is no such member");
    assert_eq!(handle.members().len(), 2);
    hosts[1].put("after removal").await.expect("served");
}

#[tokio::test]
async fn member_reissues_revoked_admin_certificate() {
    let host = TestHost::bootstrap("a", LIFETIME).await;
    let serial = || {
        let pem =
            secret_files::read_secret(&host.pki_dir(), secret_files::ADMIN_PEM).expect("ours");
        let bundle = kvorum_pki::KeyPairChain::from_pem(&pem?).expect("a pair");
        Some(bundle.chain.serial.clone())
    };
    until("it has one", || serial().is_some()).await;

    let first = serial().expect("it is there");
    let serial_bytes = first.as_bytes().to_vec().into();
    let revocation = CaChange::Revoke(Subject::Serial(serial_bytes));
    let revoked = host.handle().ca().change("test", revocation).await;
    revoked.expect("denied");
    until("there is another", || serial() != Some(first.clone())).await;

    let ca_state = host.handle().ca().state();
    assert!(ca_state.is_serial_revoked(first.as_bytes()));
    let second: Serial = serial().expect("it is there");

    // Simulates a crash between the writes of the files for etcdctl.
    let mut host = host;
    let cert = host.pki_dir().join(secret_files::ADMIN_CRT);
    let key = host.pki_dir().join(secret_files::ADMIN_KEY);

    // The last of the three files to be written.
    let bundle = kvorum_pki::KeyPairChain::from_pem(
        &secret_files::read_secret(&host.pki_dir(), secret_files::ADMIN_PEM)
            .expect("ours")
            .expect("it is there"),
    );
    let expected_key = bundle.expect("a pair").key.to_pem().as_bytes().to_vec();
    until("its key for etcdctl is in place", || {
        std::fs::read(&key).is_ok_and(|key| key == expected_key)
    })
    .await;
    host.stop().await;
    secret_files::write_secret(&host.pki_dir(), secret_files::ADMIN_KEY, b"stale")
        .expect("written");
    std::fs::remove_file(&cert).expect("removed");
    host.start().await;
    assert_eq!(std::fs::read(&key).expect("a file"), expected_key);
    assert!(cert.exists());

    let handle = host.handle().clone();
    until("it is back", || handle.ca().state().is_initialized()).await;
    assert!(
        !host
            .handle()
            .ca()
            .state()
            .is_serial_revoked(second.as_bytes())
    );
}
