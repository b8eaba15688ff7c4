//! Restore of a cluster that keeps its CA.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_backup::{RestoreOptions, RestoredMember, restore};
use kvorum_member::AuthInfo;
use kvorum_pki::{KeyPairChain, parse_identity};
use kvorum_proto::kvorumpb::TokenRole;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_test_support::TempDir;
use kvorum_trust::{CaChange, MemberCa as _};

use super::host::{TestHost, until};

const LIFETIME: Duration = Duration::from_secs(3600);

async fn save_snapshot(host: &TestHost, dir: &Path) -> PathBuf {
    let mut stream = host
        .handle()
        .maintenance()
        .snapshot(&AuthInfo::internal(), None)
        .await
        .expect("the snapshot starts");
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next().await.expect("a snapshot") {
        bytes.extend_from_slice(&chunk.blob);
    }

    let file = dir.join("saved.db");
    std::fs::write(&file, bytes).expect("written");
    file
}

fn restored(
    host: &TestHost,
    file: &Path,
    cluster: &BTreeMap<String, Vec<String>>,
    pki_dir: Option<PathBuf>,
) -> Result<RestoredMember, String> {
    let options = RestoreOptions {
        file: file.to_path_buf(),
        data_dir: host.data_dir(),
        name: host.name.clone(),
        initial_cluster: cluster.clone(),
        peer_urls: vec![host.url()],
        token: "kvorum-cluster".into(),
        skip_hash_check: false,
        bump_revision: 0,
        pki_dir,
        site: None,
    };
    restore(&options).map_err(|error| error.to_string())
}

fn cluster(hosts: &[TestHost]) -> BTreeMap<String, Vec<String>> {
    let named = |host: &TestHost| (host.name.clone(), vec![host.url()]);
    hosts.iter().map(named).collect()
}

/// Creates a cluster with a revocation and an unused join token, and a snapshot of it.
async fn cluster_with_snapshot(scratch: &TempDir) -> (TestHost, PathBuf) {
    let seed = TestHost::bootstrap("old", LIFETIME).await;
    seed.put("before").await.expect("served");
    let revocation = CaChange::Revoke(Subject::User("mallory".into()));
    let revoked = seed.handle().ca().change("test", revocation).await;
    revoked.expect("revoked");
    seed.token(TokenRole::Voter, 0).await;
    let file = save_snapshot(&seed, scratch.path()).await;
    (seed, file)
}

#[tokio::test]
async fn restored_cluster_keeps_ca() {
    let scratch = TempDir::new();
    let (mut seed, file) = cluster_with_snapshot(&scratch).await;
    let mut hosts = ["a", "b", "c"].map(|name| TestHost::new(name, LIFETIME));
    let members = cluster(&hosts);
    for host in &mut hosts {
        let result = restored(host, &file, &members, Some(seed.pki_dir()));
        host.member_id = result.expect("restored").member_id;
    }

    let domain = seed.handle().ca_state().trust_domain().clone();
    let roots: Vec<_> = seed.handle().ca_state().roots.values().cloned().collect();
    seed.stop().await;

    // No member can reach a quorum before it has verified the others' certificates.
    for host in &mut hosts {
        host.start().await;
    }

    for host in &hosts {
        let handle = host.handle().clone();
        until("all are known again", || {
            handle.ca_state().member_statuses.len() == 3
        })
        .await;

        let ca_state = handle.ca_state();
        assert_eq!(ca_state.trust_domain(), &domain);
        assert_eq!(ca_state.roots.values().cloned().collect::<Vec<_>>(), roots);
        assert_eq!(ca_state.revoked_users.len(), 1);
        assert_eq!(ca_state.tokens.len(), 0);
    }

    hosts[2].put("after").await.expect("served");
    // The CA signs for new members.
    let token = hosts[0].token(TokenRole::Learner, 0).await;
    let mut fourth = TestHost::new("d", LIFETIME);
    fourth.join(&token).await.expect("it joins");
    for mut host in hosts {
        host.stop().await;
    }
}

#[tokio::test]
async fn restored_member_reissues_certificate_for_new_id() {
    let scratch = TempDir::new();
    let (mut seed, file) = cluster_with_snapshot(&scratch).await;
    let mut host = TestHost::new("a", LIFETIME);
    let members = cluster(std::slice::from_ref(&host));
    let result = restored(&host, &file, &members, Some(seed.pki_dir()));
    host.member_id = result.expect("restored").member_id;
    assert_ne!(host.member_id, seed.member_id);

    // Simulates files that were copied by hand.
    let node = "node.pem";
    std::fs::copy(seed.pki_dir().join(node), host.pki_dir().join(node)).expect("copied");
    seed.stop().await;
    host.start().await;

    let certified_id = |host: &TestHost| {
        let pem = std::fs::read(host.pki_dir().join(node)).expect("a file");
        let bundle = KeyPairChain::from_pem(&pem).expect("a pair");
        let domain = std::fs::read_to_string(host.pki_dir().join("domain")).expect("a file");
        let domain = domain.trim().parse().expect("a domain");
        let identity = parse_identity(&bundle.chain.certificates, &domain);
        identity.expect("a node").member_id()
    };
    until("it has a certificate of its own", || {
        certified_id(&host) == Some(host.member_id.0)
    })
    .await;
    host.stop().await;
}

#[tokio::test]
async fn rejects_pki_dir_of_other_cluster() {
    let scratch = TempDir::new();
    let (seed, file) = cluster_with_snapshot(&scratch).await;
    let other_cluster = TestHost::bootstrap("other", LIFETIME).await;
    let host = TestHost::new("a", LIFETIME);
    let members = cluster(std::slice::from_ref(&host));
    let result = restored(&host, &file, &members, Some(other_cluster.pki_dir()));
    let text = result.expect_err("another cluster's");
    assert!(
        text.contains("the snapshot belongs to a different one"),
        "{text}"
    );
    assert!(!host.data_dir().exists(), "nothing is left");

    let result = restored(&host, &file, &members, Some(scratch.join("nowhere")));
    result.expect_err("there is no such directory");

    let result = restored(&host, &file, &members, None).expect("restored");
    let notes = result.notes.join("\n");
    assert!(notes.contains("--pki-dir"), "{notes}");
    assert!(!host.pki_dir().exists(), "the first start creates it");
    drop((seed, other_cluster));
}
