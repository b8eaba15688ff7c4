//! Certificates with a lifetime of seconds, and revoked members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{TokenCreateRequest, TokenRole};
use kvorum_test_support::scaled;
use kvorum_trust::{CaChange, MemberCa as _};
use kvorum_types::Timestamp;

use super::host::{TestHost, three_member_cluster, until};

/// Returns the number of renewals per member.
fn renewals() -> usize {
    scaled(2) as usize
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn renewal_does_not_interrupt_requests() {
    // Renewal starts with a third of the lifetime left, which is longer than any scheduling delay.
    let hosts = three_member_cluster(Duration::from_secs(18)).await;
    let mut seen: BTreeMap<u64, BTreeSet<Vec<u8>>> = BTreeMap::new();
    let start = Instant::now();
    let mut puts = 0;
    let timeout = Duration::from_secs(60 * renewals() as u64);
    while seen.len() < 3 || seen.values().any(|serials| serials.len() <= renewals()) {
        assert!(start.elapsed() < timeout, "{seen:?}");
        for host in &hosts {
            host.put(&format!("k{puts}"))
                .await
                .expect("no request fails");
            puts += 1;
        }

        for ack in hosts[0].handle().ca().state().member_statuses.values() {
            let serials = seen.entry(ack.member_id).or_default();
            serials.insert(ack.serial.to_vec());
        }

        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let counts: Vec<usize> = seen.values().map(BTreeSet::len).collect();
    println!(
        "{puts} puts in {:?}, certificates: {counts:?}",
        start.elapsed()
    );

    // The presented certificate is on disk, and is used after a restart.
    let mut hosts = hosts;
    hosts[1].restart().await;
    let handle = hosts[1].handle().clone();
    until("it follows again", || handle.leader() != 0).await;
    hosts[1].put("again").await.expect("served");
}

#[tokio::test]
async fn revoked_member_is_disconnected_and_can_rejoin() {
    let mut hosts = three_member_cluster(Duration::from_secs(3600)).await;
    let handle = hosts[0].handle().clone();
    let id = hosts[2].member_id;
    until("it is connected", || {
        !handle.cluster().unreachable_members().contains(&id)
    })
    .await;
    until("it has reported its certificate", || {
        handle.ca().state().member_statuses.contains_key(&id)
    })
    .await;

    let serial = handle
        .ca()
        .state()
        .member_statuses
        .get(&id)
        .expect("reported")
        .serial
        .clone();

    let start = Instant::now();
    let revoked = CaChange::Revoke(Subject::Serial(serial));
    let revoked = handle.ca().change("test", revoked).await;
    revoked.expect("denied");
    until("it is cut off", || {
        handle.cluster().unreachable_members().contains(&id)
    })
    .await;
    println!("cut off after {:?}", start.elapsed());
    hosts[0]
        .put("without it")
        .await
        .expect("two of three are enough");
    hosts[2].stop().await;
    rejoin(&hosts[0], &hosts[2]).await;
    hosts[2].start().await;
    until("it is back", || {
        !handle.cluster().unreachable_members().contains(&id)
    })
    .await;
}

/// Gets a new certificate for a stopped member.
async fn rejoin(from: &TestHost, target: &TestHost) {
    let requested = CaChange::CreateToken(TokenCreateRequest {
        role: TokenRole::Rejoin.into(),
        member_id: target.member_id.0,
        ..TokenCreateRequest::default()
    });
    let created = from
        .handle()
        .ca()
        .change("test", requested)
        .await
        .expect("allowed")
        .expect("a token");
    let token = kvorum_pki::JoinToken::parse(&created.token).expect("well formed");
    let options = target.join_options();
    let joined = tokio::task::spawn_blocking(move || kvorum_trust::rejoin(&token, &options))
        .await
        .expect("no panic")
        .expect("another certificate");
    assert_eq!(joined, MemberId(target.member_id.0));
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn member_with_expired_certificate_recovers_automatically() {
    let mut hosts = three_member_cluster(Duration::from_secs(6)).await;
    let handle = hosts[0].handle().clone();
    let id = hosts[2].member_id;
    hosts[2].stop().await;

    let expiry = handle
        .ca()
        .state()
        .member_statuses
        .get(&id)
        .expect("reported")
        .not_after_unix_s;
    until("its certificate has expired", || {
        Timestamp::now().unix_s() > expiry + 1
    })
    .await;
    hosts[2].start().await;
    until("it is back", || {
        !handle.cluster().unreachable_members().contains(&id)
    })
    .await;

    let handle = hosts[2].handle().clone();
    until("it follows again", || handle.leader() != 0).await;
    hosts[2].put("back").await.expect("served");
}
