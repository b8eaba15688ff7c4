//! All RPCs while authentication is disabled, on a member with a cluster CA. Calls that concern the CA, or could lead
//! to access to it, need an administrator; all others are open, as in etcd.

use std::time::Duration;

use kvorum_proto::{METHODS, Method, authpb, etcdserverpb as pb, kvorumpb::CertificateKind};
use tonic::{Code, Status, metadata::MetadataMap};

use crate::{
    administrators::add_user,
    cluster::Cluster,
    rpc::{Raw, Rpc},
};

/// Calls that wait for something pass when they wait. Whoever is refused hears so, however long that takes.
const WAITS: Duration = Duration::from_millis(300);

/// Written down a second time on purpose: the table of the server is what is tested.
fn is_for_administrators(method: &Method) -> bool {
    const LOOKS: [&str; 6] = [
        "AuthStatus",
        "Authenticate",
        "UserGet",
        "UserList",
        "RoleGet",
        "RoleList",
    ];
    match method.service {
        "kvorumpb.Trust" => true,
        "etcdserverpb.Auth" => !LOOKS.contains(&method.name),
        _ => false,
    }
}

/// Returns `true` if the access rule rejects the call. The message is empty, so admitted calls fail for other reasons.
async fn is_refused(rpc: &Rpc, method: &Method) -> bool {
    let asked = rpc.first(method, Raw::default(), MetadataMap::new());
    let answer: Result<Raw, Status> = if is_for_administrators(method) {
        asked.await
    } else {
        match tokio::time::timeout(WAITS, asked).await {
            Ok(answer) => answer,
            Err(_) => return false,
        }
    };
    match answer {
        Err(status) if status.message().starts_with("kvorum: only administrators") => {
            assert_eq!(status.code(), Code::PermissionDenied, "{}", method.path());
            true
        }
        Err(status) => {
            let refused = status.message() == "etcdserver: permission denied";
            assert!(!refused, "{}: {status}", method.path());
            false
        }
        Ok(_) => false,
    }
}

#[tokio::test]
async fn while_authentication_is_off_only_what_is_the_authoritys_asks_who_calls() {
    let cluster = Cluster::start().await;
    let nobody = cluster.rpc(None).await;
    let client = cluster.client("app").await;
    let client = cluster.rpc(Some(&client)).await;
    let admin = cluster.badge(CertificateKind::Admin, "boss", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let mut wrong = Vec::new();

    for method in METHODS {
        for (who, rpc, is_admin) in [
            ("nobody", &nobody, false),
            ("a client", &client, false),
            ("an administrator", &admin, true),
        ] {
            let expected = is_for_administrators(method) && !is_admin;
            if is_refused(rpc, method).await != expected {
                let path = method.path();
                wrong.push(format!("{path} as {who}: refused is not {expected}"));
            }
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    println!("authentication off: {} calls as 3 callers", METHODS.len());
}

/// As in etcd, it makes no difference to a client with a certificate that its watch is older than authentication.
#[tokio::test]
async fn a_watch_goes_on_with_authentication_if_its_certificate_may_read() {
    let cluster = Cluster::start().await;
    let admin = cluster.badge(CertificateKind::Admin, "root", 0).await;
    let admin = cluster.rpc(Some(&admin)).await;
    let none = MetadataMap::new();
    for name in ["root", "app", "stranger"] {
        add_user(&admin, name, name).await;
    }

    let permission = authpb::Permission {
        perm_type: authpb::permission::Type::Read.into(),
        key: "k".into(),
        ..Default::default()
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "app".into(),
        perm: Some(permission),
    };
    admin.with(&none, grant).await.expect("the role exists");

    let mut watches = Vec::new();
    for name in ["app", "stranger"] {
        let rpc = cluster.rpc(Some(&cluster.client(name).await)).await;
        let mut watch = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        };
        watch.create(create).await;
        assert!(watch.next().await.expect("a response").created);
        watches.push((rpc, watch));
    }

    let enable = pb::AuthEnableRequest {};
    admin.with(&none, enable).await.expect("root exists");
    let put = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    admin.with(&none, put).await.expect("root may");

    let mut first = Vec::new();
    for (_, watch) in &mut watches {
        let response = watch.next().await.expect("a response");
        first.push((response.events.len(), response.canceled));
    }

    assert_eq!(first, [(1, false), (0, true)]);
}
