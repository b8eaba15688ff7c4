//! Access of a machine whose member was removed and that still has all its keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_core::ca::member_issuer_name;
use kvorum_member::ca::{CaChange, CaOptions, CertificateLifetimes, CertificateManager};
use kvorum_member::peer::{AskError, LocalMember, PeerEvent, PeerIdentity, PeerOptions, Peers};
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_pki::{Serial, secret_files};
use kvorum_proto::kvorumpb::{
    PeerMembersRequest, PeerReplaceRequest, PeerRequest, PeerStatusRequest, TokenCreateRequest,
    TokenRole, peer_request::Ask, peer_response::Told, revocation::Subject,
};

use crate::host::{PATIENCE, TestMachine, eventually, three, until};

const LIFE: Duration = Duration::from_secs(3600);

/// Creates a transport with the keys of this machine that claims to be another member.
fn speaks(
    host: &TestMachine,
    as_member: MemberId,
    handle: &MemberHandle,
) -> (Peers, Receiver<PeerEvent>) {
    let keeper = CertificateManager::open(CaOptions {
        tls_policy: kvorum_pki::tls::TlsPolicy::default(),
        pki_dir: host.pki_dir(),
        member_id: host.member_id,
        lives: CertificateLifetimes {
            node: LIFE,
            client: LIFE,
            console: LIFE,
        },
        names: vec!["127.0.0.1".into()],
        client_cert_auth: true,
        serves_clients: false,
        clock: kvorum_member::WallClock::default(),
    });

    let keeper = keeper.expect("the files are in order");
    let peers = Peers::start(PeerOptions {
        tls: Some(keeper.listeners.peer),
        election_timeout: Duration::from_millis(600),
        ..PeerOptions::default()
    });
    let peers = peers.expect("the transport starts");

    let identity = PeerIdentity {
        cluster_id: handle.identity().cluster_id,
        member_id: as_member,
        boot: 77,
    };
    let (tell, told) = channel();

    // Fails once the test has dropped the receiver.
    let events = Arc::new(move |event| drop(tell.send(event)));
    peers.begin(LocalMember {
        events,
        ..LocalMember::asking(identity)
    });
    (peers, told)
}

async fn asks(peers: &Peers, of: &TestMachine, ask: Ask) -> Result<Told, AskError> {
    asks_for(PATIENCE, peers, of, ask).await
}

/// Sends a request to a member, with a time limit.
async fn asks_for(
    patience: Duration,
    peers: &Peers,
    of: &TestMachine,
    ask: Ask,
) -> Result<Told, AskError> {
    let request = PeerRequest { ask: Some(ask) };
    let asking = peers.ask_later(&[of.url()], request, patience);
    asking.await.expect("the transport runs")
}

fn replacement(of: MemberId) -> Ask {
    Ask::Replace(PeerReplaceRequest {
        old_member: of.0,
        name: "new".into(),
        peer_urls: vec!["https://127.0.0.1:1".into()],
        attempt: 7,
        ..PeerReplaceRequest::default()
    })
}

/// Removes the third member, which keeps its keys. Its administrator certificate is then rejected by all members.
async fn evict(hosts: &mut [TestMachine; 3]) -> MemberHandle {
    let gone = hosts[2].member_id;
    let handle = hosts[0].handle().clone();
    let its_admin = |trust: &kvorum_core::ca::CaState| {
        let mut listed = trust.certificates.values();
        let own = listed.find(|c| c.issued_by == member_issuer_name(gone));
        own.map(|c| c.serial.clone())
    };
    until("its administrator's certificate is listed", || {
        its_admin(&handle.ca_state()).is_some()
    })
    .await;

    let serial = its_admin(&handle.ca_state()).expect("listed");
    hosts[2].stop().await;
    let remove = async || handle.member_remove(&AuthInfo::internal(), gone).await;
    let removed = eventually("two are enough", remove).await;
    assert_eq!(removed.len(), 2);

    for host in &hosts[..2] {
        until("its administrator is refused", || {
            host.handle().ca_state().is_serial_revoked(&serial)
        })
        .await;
    }

    until("it is written down when", || {
        handle.ca_state().next_unrecorded_revocation().is_none()
    })
    .await;

    let denied = handle.ca_state();
    let denied: Vec<_> = denied.revoked_serials().collect();
    assert_eq!(denied.len(), 1);
    assert!(denied[0].since_unix_s > 0);
    handle
}

/// The id of a member added by `member add` is derived from its URLs and the time. The same digits, split differently,
/// must not yield a certificate for it.
async fn takes_nobodys_place(peers: &Peers, host: &TestMachine, gone: MemberId) {
    let handle = host.handle();
    let urls = ["https://127.0.0.1:4567".to_owned()];
    let add = async || handle.member_add(&AuthInfo::internal(), &urls, true).await;
    let victim = eventually("a learner", add).await.member;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.expect("after 1970").as_secs();
    let key = kvorum_pki::KeyPair::generate().expect("a key");
    let csr_der: bytes::Bytes = kvorum_pki::csr::create(&key).expect("a request").into();

    for second in now - 30..=now {
        for (port, attempt) in [("45", format!("67{second}")), ("4567", second.to_string())] {
            let ask = Ask::Replace(PeerReplaceRequest {
                old_member: gone.0,
                name: "new".into(),
                peer_urls: vec![format!("https://127.0.0.1:{port}")],
                attempt: attempt.parse().expect("a number"),
                csr_der: csr_der.clone(),
            });
            let told = asks(peers, host, ask).await;
            assert!(matches!(told, Err(AskError::Refused(_))), "{told:?}");
        }
    }

    let removed = handle
        .member_remove(&AuthInfo::internal(), MemberId(victim.id))
        .await;
    removed.expect("it never ran");
}

#[tokio::test]
async fn who_was_removed_hears_so_and_can_do_nothing_else() {
    let mut hosts = three(LIFE).await;
    let gone = hosts[2].member_id;
    let other = hosts[1].member_id;
    let handle = evict(&mut hosts).await;
    let (peers, told) = speaks(&hosts[2], gone, &handle);
    peers.set_members(&handle.members(), &BTreeSet::new());

    let mut by = BTreeSet::new();
    until("both tell it", || {
        for event in told.try_iter() {
            match event {
                PeerEvent::Removed { by: member } => drop(by.insert(member)),
                PeerEvent::Connected { .. } => panic!("a lane was opened"),
                _ => {}
            }
        }
        by.len() == 2
    })
    .await;
    assert!(peers.statuses().iter().all(|peer| !peer.is_connected));

    let refused = |answer: Result<Told, AskError>| match answer {
        Err(AskError::Refused(why)) => why,
        Ok(_) => panic!("answered"),
        Err(error) => panic!("{error}"),
    };
    let members = || Ask::Members(PeerMembersRequest::default());
    for (ask, why) in [
        (members(), "permanently removed"),
        (replacement(other), "a member can only replace itself"),
        (replacement(gone), "member not found"),
        (
            Ask::Status(PeerStatusRequest::default()),
            "permanently removed",
        ),
    ] {
        let told = refused(asks(&peers, &hosts[0], ask).await);
        assert!(told.contains(why), "{told}");
    }

    takes_nobodys_place(&peers, &hosts[0], gone).await;
    drop(peers);

    // The transport must not accept the key for another member.
    let (peers, _told) = speaks(&hosts[2], other, &handle);
    let asked = asks_for(Duration::from_secs(5), &peers, &hosts[0], members()).await;
    assert!(matches!(asked, Err(AskError::Unreachable(_))), "{asked:?}");

    drop(peers);
    let rejoin = CaChange::CreateToken(TokenCreateRequest {
        role: TokenRole::Rejoin.into(),
        member_id: gone.0,
        ..TokenCreateRequest::default()
    });
    let made = handle.change_ca("test", rejoin).await;
    assert!(made.is_err(), "there is no such member");
    assert_eq!(handle.members().len(), 2);
    hosts[1].put("the others go on").await.expect("served");
}

#[tokio::test]
async fn a_member_whose_own_administrator_was_revoked_makes_another_by_itself() {
    let host = TestMachine::found("a", LIFE).await;
    let serial = || {
        let pem =
            secret_files::read_secret(&host.pki_dir(), secret_files::ADMIN_PEM).expect("ours");
        let bundle = kvorum_pki::KeyPairChain::from_pem(&pem?).expect("a pair");
        Some(bundle.chain.serial.clone())
    };
    until("it has one", || serial().is_some()).await;

    let first = serial().expect("it is there");
    let serial_bytes = first.as_bytes().to_vec().into();
    let denial = CaChange::Revoke(Subject::Serial(serial_bytes));
    let denied = host.handle().change_ca("test", denial).await;
    denied.expect("denied");
    until("there is another", || serial() != Some(first.clone())).await;

    let trust = host.handle().ca_state();
    assert!(trust.is_serial_revoked(first.as_bytes()));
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
    let whole = bundle.expect("a pair").key.to_pem().as_bytes().to_vec();
    until("its key for etcdctl is in place", || {
        std::fs::read(&key).is_ok_and(|key| key == whole)
    })
    .await;
    host.stop().await;
    secret_files::write_secret(&host.pki_dir(), secret_files::ADMIN_KEY, b"of before")
        .expect("written");
    std::fs::remove_file(&cert).expect("removed");
    host.start().await;
    assert_eq!(std::fs::read(&key).expect("a file"), whole);
    assert!(cert.exists());

    let serves = host.handle().clone();
    until("it is back", || serves.ca_state().is_initialized()).await;
    assert!(
        !host
            .handle()
            .ca_state()
            .is_serial_revoked(second.as_bytes())
    );
}
