//! Roles limit the certificates of the cluster CA even while authentication is disabled. The access matrix of all RPCs
//! is in `it/auth`.

use kvorum_proto::{etcdserverpb as pb, kvorumpb::CertificateKind};

use super::revoked::open_watch;
use super::site::InProcessMember;

#[tokio::test]
async fn watch_ends_with_its_permission() {
    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let ann = cluster.rpc(Some(&cluster.application("ann").await)).await;
    let bob = cluster.rpc(Some(&cluster.application("bob").await)).await;
    let mut kept = open_watch(&ann, Default::default()).await;
    let mut lost = open_watch(&bob, Default::default()).await;

    let delete = pb::AuthUserDeleteRequest { name: "bob".into() };
    admin.call(delete).await.expect("the user exists");
    admin
        .call(pb::PutRequest::new("k", ""))
        .await
        .expect("an administrator");

    assert_eq!(kept.next().await.expect("a response").events.len(), 1);
    let response = lost.next().await.expect("a response");
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
}

/// As in etcd, enabling authentication ends only the watches of clients without permission.
#[tokio::test]
async fn watch_survives_auth_enable_if_permitted() {
    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    super::administrators::add_user(&admin, "root", "root").await;
    let app = cluster.rpc(Some(&cluster.application("app").await)).await;
    let anonymous = cluster.rpc(None).await;
    let mut kept = open_watch(&app, Default::default()).await;
    let mut lost = open_watch(&anonymous, Default::default()).await;

    admin
        .call(pb::AuthEnableRequest {})
        .await
        .expect("root exists");
    admin
        .call(pb::PutRequest::new("k", ""))
        .await
        .expect("an administrator");

    assert_eq!(kept.next().await.expect("a response").events.len(), 1);
    let response = lost.next().await.expect("a response");
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
}

/// A client without a token does not retry after `revision of auth store is old`.
#[tokio::test]
async fn changes_of_other_roles_fail_no_request() {
    let cluster = InProcessMember::start().await;
    let admin = cluster.issue(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let app = cluster.rpc(Some(&cluster.application("app").await)).await;

    let changes = async {
        for index in 0..50 {
            let name = format!("role-{index}");
            admin
                .call(pb::AuthRoleAddRequest { name })
                .await
                .expect("a new role");
        }
    };
    let requests = async {
        loop {
            let get = pb::RangeRequest {
                key: "k".into(),
                ..Default::default()
            };
            let (written, read) =
                tokio::join!(app.call(pb::PutRequest::new("k", "")), app.call(get));
            written.expect("the write succeeds");
            read.expect("the read succeeds");
        }
    };
    tokio::select! {
        () = changes => {}
        () = requests => {}
    }
}
