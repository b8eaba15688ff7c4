//! Root CA rotation while members stop and restart.

use std::time::Duration;

use kvorum_core::ca::RotationStage;
use kvorum_member::ca::CaChange;
use kvorum_proto::kvorumpb::TokenRole;

use crate::host::{TestMachine, three, until};

const ROTATE: CaChange = CaChange::Rotate { grace_s: 1 };

const LIFE: Duration = Duration::from_secs(3600);

fn roots(host: &TestMachine) -> Vec<u64> {
    host.handle()
        .ca_state()
        .roots
        .values()
        .map(|root| root.id)
        .collect()
}

async fn is_over(hosts: &[TestMachine], newest: u64) {
    for host in hosts {
        until("only the new root is left", || roots(host) == [newest]).await;
        let path = host.pki_dir().join("ca.pem");
        until("the bundle on the disk as well", || {
            let pem = std::fs::read_to_string(&path).expect("the bundle");
            pem.matches("BEGIN CERTIFICATE").count() == 1
        })
        .await;
    }
}

/// Returns the leader known to a member, 0 for none.
async fn led_by(host: &TestMachine) -> u64 {
    let mut leader = 0;
    until("somebody leads", || {
        leader = host.handle().leader();
        leader != 0
    })
    .await;
    leader
}

#[tokio::test]
async fn a_rotation_ends_whoever_is_restarted_at_whatever_stage() {
    let mut hosts = three(LIFE).await;
    let mut newest = 1;

    // Restarts the leader and a follower at each stage.
    let stages = [
        RotationStage::DistributeRoot,
        RotationStage::SwitchIssuer,
        RotationStage::ReissueMembers,
        RotationStage::ClientGracePeriod,
    ];
    for (number, stage) in stages.into_iter().cycle().take(8).enumerate() {
        let leader = led_by(&hosts[0]).await;
        let is_leader = number >= stages.len();
        let at = hosts
            .iter()
            .position(|h| (h.member_id.0 == leader) == is_leader)
            .expect("there is one");
        let other = (at + 1) % 3;
        let begun = hosts[other].handle().change_ca("test", ROTATE).await;
        begun.expect("begun");
        newest += 1;

        let handle = hosts[other].handle().clone();
        until("the stage comes", || {
            let progress = handle.ca_rotation_progress();
            progress.stage() >= stage || roots(&hosts[other]) == [newest]
        })
        .await;
        hosts[at].restart().await;
        for host in &hosts {
            let handle = host.handle().clone();
            until("it serves", || handle.leader() != 0).await;
        }

        is_over(&hosts, newest).await;
        hosts[at].put(&format!("{number}")).await.expect("served");
    }

    // A new token pins the new root and is accepted.
    let token = hosts[0].token(TokenRole::Learner, 0).await;
    TestMachine::new("d", LIFE)
        .join(&token)
        .await
        .expect("it joins");
}

#[tokio::test]
async fn the_old_root_stays_while_a_member_is_away_unless_forced() {
    let mut hosts = three(LIFE).await;
    let id = hosts[2].member_id;
    hosts[2].stop().await;
    let handle = hosts[0].handle().clone();
    let begun = handle.change_ca("test", ROTATE).await;
    begun.expect("begun");
    until("the others trust it", || {
        handle.ca_rotation_progress().waiting_members == [id.0]
    })
    .await;
    assert_eq!(
        handle.ca_rotation_progress().stage(),
        RotationStage::DistributeRoot
    );
    assert_eq!(roots(&hosts[0]), [1, 2]);

    let without = CaChange::ForceRotation {
        without_members: true,
        end_grace: false,
    };
    let forced = handle.change_ca("test", without).await;
    forced.expect("the leader says whom it does not reach");
    is_over(&hosts[..2], 2).await;
    hosts[0].put("without it").await.expect("served");
}
