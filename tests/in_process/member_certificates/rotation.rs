//! Root CA rotation while members stop and restart.

use std::time::Duration;

use kvorum_core::ca::RotationStage;
use kvorum_proto::kvorumpb::TokenRole;
use kvorum_trust::{CaChange, MemberCa as _};

use super::host::{TestHost, three_member_cluster, until};

const LIFETIME: Duration = Duration::from_secs(3600);

fn roots(host: &TestHost) -> Vec<u64> {
    host.handle()
        .ca()
        .state()
        .roots
        .values()
        .map(|root| root.id)
        .collect()
}

async fn wait_for_rotation(hosts: &[TestHost], new_root: u64) {
    for host in hosts {
        until("only the new root is left", || roots(host) == [new_root]).await;
        let path = host.pki_dir().join("ca.pem");
        until("the bundle on the disk as well", || {
            let pem = std::fs::read_to_string(&path).expect("the bundle");
            pem.matches("BEGIN CERTIFICATE").count() == 1
        })
        .await;
    }
}

/// Returns the leader known to a member, 0 for none.
async fn wait_for_leader(host: &TestHost) -> u64 {
    let mut leader = 0;
    until("a leader is elected", || {
        leader = host.handle().leader();
        leader != 0
    })
    .await;
    leader
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rotation_survives_restarts_at_every_stage() {
    let mut hosts = three_member_cluster(LIFETIME).await;
    let mut new_root = 1;

    // Restarts the leader and a follower at each stage.
    let stages = [
        RotationStage::DistributeRoot,
        RotationStage::SwitchIssuer,
        RotationStage::ReissueMembers,
        RotationStage::RemoveOldRoot,
    ];
    for (number, stage) in stages.into_iter().cycle().take(8).enumerate() {
        let leader = wait_for_leader(&hosts[0]).await;
        let is_leader = number >= stages.len();
        let at = hosts
            .iter()
            .position(|h| (h.member_id.0 == leader) == is_leader)
            .expect("there is one");
        let other = (at + 1) % 3;
        let started = hosts[other]
            .handle()
            .ca()
            .change("test", CaChange::Rotate)
            .await;
        started.expect("started");
        new_root += 1;

        let handle = hosts[other].handle().clone();
        until("the stage is reached", || {
            let progress = handle.ca().rotation_progress();
            progress.stage() >= stage || roots(&hosts[other]) == [new_root]
        })
        .await;
        hosts[at].restart().await;
        for host in &hosts {
            let handle = host.handle().clone();
            until("it serves", || handle.leader() != 0).await;
        }

        wait_for_rotation(&hosts, new_root).await;
        hosts[at].put(&format!("{number}")).await.expect("served");
    }

    // A new token pins the new root and is accepted.
    let token = hosts[0].token(TokenRole::Learner, 0).await;
    TestHost::new("d", LIFETIME)
        .join(&token)
        .await
        .expect("it joins");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn token_outlives_the_root_that_it_pins() {
    let hosts = three_member_cluster(LIFETIME).await;
    let token = hosts[0].token(TokenRole::Learner, 0).await;

    let started = hosts[0]
        .handle()
        .ca()
        .change("test", CaChange::Rotate)
        .await;
    started.expect("started");
    wait_for_rotation(&hosts, 2).await;

    let joined = TestHost::new("d", LIFETIME).join(&token).await;
    joined.expect("the first root is still sent");
}

#[tokio::test]
async fn old_root_is_kept_while_member_is_down_unless_forced() {
    let mut hosts = three_member_cluster(LIFETIME).await;
    let id = hosts[2].member_id;
    hosts[2].stop().await;
    let handle = hosts[0].handle().clone();
    let started = handle.ca().change("test", CaChange::Rotate).await;
    started.expect("started");
    until("the others trust it", || {
        handle.ca().rotation_progress().waiting_members == [id.0]
    })
    .await;
    assert_eq!(
        handle.ca().rotation_progress().stage(),
        RotationStage::DistributeRoot
    );
    assert_eq!(roots(&hosts[0]), [1, 2]);

    let forced = handle.ca().change("test", CaChange::SkipUnreachable).await;
    forced.expect("the leader names the unreachable members");
    wait_for_rotation(&hosts[..2], 2).await;
    hosts[0].put("without it").await.expect("served");
}
