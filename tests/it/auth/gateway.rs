//! Each route of the JSON gateway with each kind of client: access must be the same as by gRPC. As in etcd, a client
//! whose certificate names a user, but without a token, is rejected with an explanation; only `Authenticate` is open
//! to it.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kvorum_proto::{METHODS, Method};
use rustls::{ClientConfig, pki_types::ServerName};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

use super::{
    AuthTestServer, ROOT, log_in,
    matrix::{ALL, AccessOutcome, CallerKind, Matrix, expected, verdict, watch_verdict},
    requests::{ExpectedAccess, LEASE},
    switch_on,
};

/// etcd's text for that.
const NO_NAMES: &str = "CommonName of client sending a request against gateway will be ignored";

/// A route and what shows its rule: the same requests as by gRPC.
struct Route {
    path: &'static str,
    rpc: &'static str,
    may: ExpectedAccess,
    body: Value,
}

fn route(path: &'static str, rpc: &'static str, may: ExpectedAccess, body: Value) -> Route {
    Route {
        path,
        rpc,
        may,
        body,
    }
}

fn empty(path: &'static str, rpc: &'static str, may: ExpectedAccess) -> Route {
    route(path, rpc, may, json!({}))
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

#[rustfmt::skip]
fn keys() -> Vec<Route> {
    let k = json!({ "key": base64("k") });
    let put = json!({ "success": [{ "requestPut": k }] });
    let lease = json!({ "ID": LEASE.to_string() });
    let with_keys = json!({ "ID": LEASE.to_string(), "keys": true });

    vec![
        route("/v3/kv/range", "KV/Range", ExpectedAccess::User, k.clone()),
        route("/v3/kv/put", "KV/Put", ExpectedAccess::User, k.clone()),
        route("/v3/kv/deleterange", "KV/DeleteRange", ExpectedAccess::User, json!({ "key": base64("kx") })),
        route("/v3/kv/txn", "KV/Txn", ExpectedAccess::User, put),
        empty("/v3/kv/compaction", "KV/Compact", ExpectedAccess::Root),
        route("/v3/watch", "Watch/Watch", ExpectedAccess::User, json!({ "create_request": k })),
        route("/v3/lease/grant", "Lease/LeaseGrant", ExpectedAccess::Known, json!({ "TTL": "60" })),
        route("/v3/lease/revoke", "Lease/LeaseRevoke", ExpectedAccess::User, lease.clone()),
        route("/v3/kv/lease/revoke", "Lease/LeaseRevoke", ExpectedAccess::User, lease.clone()),
        route("/v3/lease/keepalive", "Lease/LeaseKeepAlive", ExpectedAccess::User, lease.clone()),
        route("/v3/lease/timetolive", "Lease/LeaseTimeToLive", ExpectedAccess::User, with_keys.clone()),
        route("/v3/lease/timetolive", "Lease/LeaseTimeToLive", ExpectedAccess::Known, lease.clone()),
        route("/v3/kv/lease/timetolive", "Lease/LeaseTimeToLive", ExpectedAccess::User, with_keys),
        route("/v3/kv/lease/timetolive", "Lease/LeaseTimeToLive", ExpectedAccess::Known, lease),
        empty("/v3/lease/leases", "Lease/LeaseLeases", ExpectedAccess::User),
        empty("/v3/kv/lease/leases", "Lease/LeaseLeases", ExpectedAccess::User),
    ]
}

#[rustfmt::skip]
fn members() -> Vec<Route> {
    let one = json!({ "ID": "1" });
    let add = json!({ "peerURLs": ["none"], "isLearner": true });
    let update = json!({ "ID": "1", "peerURLs": ["http://127.0.0.1:1"] });
    let lower = json!({ "action": "DEACTIVATE", "alarm": "NOSPACE" });

    vec![
        route("/v3/cluster/member/add", "Cluster/MemberAdd", ExpectedAccess::Root, add),
        route("/v3/cluster/member/remove", "Cluster/MemberRemove", ExpectedAccess::Root, one.clone()),
        route("/v3/cluster/member/update", "Cluster/MemberUpdate", ExpectedAccess::Root, update),
        empty("/v3/cluster/member/list", "Cluster/MemberList", ExpectedAccess::Known),
        route("/v3/cluster/member/promote", "Cluster/MemberPromote", ExpectedAccess::Root, one),
        empty("/v3/maintenance/alarm", "Maintenance/Alarm", ExpectedAccess::Known),
        route("/v3/maintenance/alarm", "Maintenance/Alarm", ExpectedAccess::Root, lower),
        empty("/v3/maintenance/status", "Maintenance/Status", ExpectedAccess::Known),
        empty("/v3/maintenance/defragment", "Maintenance/Defragment", ExpectedAccess::Root),
        empty("/v3/maintenance/hash", "Maintenance/Hash", ExpectedAccess::Root),
        empty("/v3/maintenance/hashkv", "Maintenance/HashKV", ExpectedAccess::Root),
        empty("/v3/maintenance/snapshot", "Maintenance/Snapshot", ExpectedAccess::Root),
        empty("/v3/maintenance/transfer-leadership", "Maintenance/MoveLeader", ExpectedAccess::Root),
        empty("/v3/maintenance/downgrade", "Maintenance/Downgrade", ExpectedAccess::Root),
    ]
}

#[rustfmt::skip]
fn users() -> Vec<Route> {
    let of = |key: &str, name: &str| json!({ key: name });
    let log_in = json!({ "name": "user", "password": "user" });
    let grant = json!({ "name": "ghost", "perm": {} });
    vec![
        empty("/v3/auth/enable", "Auth/AuthEnable", ExpectedAccess::Root),
        empty("/v3/auth/disable", "Auth/AuthDisable", ExpectedAccess::Root),
        empty("/v3/auth/status", "Auth/AuthStatus", ExpectedAccess::AnonymousOrKnown),
        route("/v3/auth/authenticate", "Auth/Authenticate", ExpectedAccess::All, log_in),
        route("/v3/auth/user/add", "Auth/UserAdd", ExpectedAccess::Root, of("name", "newcomer")),
        route("/v3/auth/user/get", "Auth/UserGet", ExpectedAccess::User, of("name", "user")),
        route("/v3/auth/user/get", "Auth/UserGet", ExpectedAccess::Root, of("name", "ghost")),
        empty("/v3/auth/user/list", "Auth/UserList", ExpectedAccess::Root),
        empty("/v3/auth/user/delete", "Auth/UserDelete", ExpectedAccess::Root),
        empty("/v3/auth/user/changepw", "Auth/UserChangePassword", ExpectedAccess::Root),
        empty("/v3/auth/user/grant", "Auth/UserGrantRole", ExpectedAccess::Root),
        empty("/v3/auth/user/revoke", "Auth/UserRevokeRole", ExpectedAccess::Root),
        empty("/v3/auth/role/add", "Auth/RoleAdd", ExpectedAccess::Root),
        route("/v3/auth/role/get", "Auth/RoleGet", ExpectedAccess::User, of("role", "user")),
        route("/v3/auth/role/get", "Auth/RoleGet", ExpectedAccess::Root, of("role", "ghost")),
        empty("/v3/auth/role/list", "Auth/RoleList", ExpectedAccess::Root),
        empty("/v3/auth/role/delete", "Auth/RoleDelete", ExpectedAccess::Root),
        route("/v3/auth/role/grant", "Auth/RoleGrantPermission", ExpectedAccess::Root, grant),
        empty("/v3/auth/role/revoke", "Auth/RoleRevokePermission", ExpectedAccess::Root),
    ]
}

#[rustfmt::skip]
fn queues(who: CallerKind) -> Vec<Route> {
    let lock = base64(&format!("k-lock-{who:?}"));
    let vote = base64(&format!("k-vote-{who:?}"));
    let leader = json!({ "leader": { "name": vote, "key": base64("k"), "rev": "1" } });
    let name = json!({ "name": vote });
    vec![
        route("/v3/lock/lock", "Lock/Lock", ExpectedAccess::User, json!({ "name": lock })),
        route("/v3/lock/unlock", "Lock/Unlock", ExpectedAccess::User, json!({ "key": lock })),
        route("/v3/election/campaign", "Election/Campaign", ExpectedAccess::User, name.clone()),
        route("/v3/election/proclaim", "Election/Proclaim", ExpectedAccess::User, leader.clone()),
        route("/v3/election/leader", "Election/Leader", ExpectedAccess::User, name.clone()),
        route("/v3/election/observe", "Election/Observe", ExpectedAccess::User, name),
        route("/v3/election/resign", "Election/Resign", ExpectedAccess::User, leader),
    ]
}

fn routes(who: CallerKind) -> Vec<Route> {
    [keys(), members(), users(), queues(who)]
        .into_iter()
        .flatten()
        .collect()
}

fn method(rpc: &str) -> &'static Method {
    let found = METHODS.iter().find(|method| {
        let path = method.path();
        path.ends_with(&format!(".{rpc}"))
    });
    found.unwrap_or_else(|| panic!("{rpc}: there is no such call"))
}

/// The first message of the answer, streamed or not.
async fn post(
    member: &AuthTestServer,
    tls: &Arc<ClientConfig>,
    route: &Route,
    token: Option<&str>,
) -> String {
    let mut config = ClientConfig::clone(tls);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let socket = TcpStream::connect(member.address)
        .await
        .expect("it listens");
    let name = ServerName::from(member.address.ip());
    let mut stream = connector.connect(name, socket).await.expect("accepted");
    let path = route.path;
    let body = route.body.to_string();
    let token = token.map_or_else(String::new, |token| format!("Authorization: {token}\r\n"));
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{token}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("sent");

    let mut answer = Vec::new();
    let mut piece = [0; 1 << 14];
    loop {
        let text = String::from_utf8_lossy(&answer).into_owned();
        if let Some((_, body)) = text.split_once("\r\n\r\n")
            && let Some(begin) = body.find('{')
            && body[begin..].contains('\n')
        {
            let line = body[begin..].lines().next().unwrap_or_default();
            return line.to_owned();
        }

        match stream.read(&mut piece).await {
            // An end without TLS's goodbye is an end as well.
            Ok(0) | Err(_) => {
                let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
                assert!(head.starts_with("HTTP/1.1 "), "{path}: {text:?}");
                return body.to_owned();
            }
            Ok(count) => answer.extend_from_slice(&piece[..count]),
        }
    }
}

fn seen(answer: &str, method: &Method) -> AccessOutcome {
    let Ok(answer) = serde_json::from_str::<Value>(answer) else {
        // A piece of a snapshot.
        assert!(answer.contains("result"), "{answer}");
        return AccessOutcome::Passes;
    };
    if let Some(reason) = answer["result"]["cancel_reason"].as_str() {
        return watch_verdict(reason, method);
    }

    let error = if answer["error"].is_object() {
        &answer["error"]
    } else {
        &answer
    };
    let code = error["grpc_code"].as_i64().or(error["code"].as_i64());
    match (code, error["message"].as_str()) {
        (Some(code), Some(text)) => {
            let code = i32::try_from(code).expect("a code of gRPC");
            verdict(Code::from_i32(code), text, method)
        }
        _ => AccessOutcome::Passes,
    }
}

#[tokio::test]
async fn each_route_of_the_gateway_is_as_open_as_its_call() {
    let member = AuthTestServer::start("auth-gateway-matrix", &[]);
    let nobody = member.authority.client("");
    let user = member.authority.client("user");
    let plain = member.certified("").await;
    let certified = member.certified("user").await;
    switch_on(&plain).await;

    let matrix = Matrix {
        plain: &plain,
        certified: &certified,
    };
    matrix.prepare().await;

    let mut wrong = Vec::new();
    let mut asked = 0;
    for who in ALL {
        for route in routes(who) {
            let method = method(route.rpc);
            // What other calls of these two services may have used up or switched off.
            if matches!(method.service, "etcdserverpb.Auth" | "etcdserverpb.Lease") {
                matrix.prepare().await;
            }

            let token = match who {
                CallerKind::Nobody | CallerKind::Certified => None,
                CallerKind::BadToken => Some("aaaaaaaaaaaaaaaa.1".to_owned()),
                CallerKind::Stranger => Some(log_in(&plain, "stranger").await),
                CallerKind::User => Some(log_in(&plain, "user").await),
                CallerKind::Root => Some(log_in(&plain, ROOT).await),
            };
            asked += 1;

            if who == CallerKind::Certified {
                let answer = post(&member, &user, &route, None).await;
                if method.name == "Authenticate" {
                    assert!(answer.contains("\"token\":"), "{answer}");
                    continue;
                }
                assert!(answer.starts_with(NO_NAMES), "{}: {answer}", route.path);
                continue;
            }

            let answer = post(&member, &nobody, &route, token.as_deref()).await;
            let seen = seen(&answer, method);
            let expected = expected(who, route.may);
            if seen != expected {
                let path = route.path;
                wrong.push(format!(
                    "{path} as {who:?}: {seen:?}, not {expected:?}: {answer}"
                ));
            }
        }
    }

    assert!(
        wrong.is_empty(),
        "{} of {asked}:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    println!("auth matrix by the gateway: {asked} calls");
}

/// Every RPC that the gateway serves must be in the list of this test.
#[test]
fn each_call_of_etcd_has_its_route_here() {
    let routes = routes(CallerKind::Nobody);
    for method in METHODS {
        let path = method.path();
        let ours = ["grpc.health.v1.", "kvorumpb."]
            .iter()
            .any(|begin| path[1..].starts_with(begin));
        if ours || method.name == "RangeStream" {
            continue;
        }

        let has = routes
            .iter()
            .any(|route| path.ends_with(&format!(".{}", route.rpc)));
        assert!(has, "{path}");
    }
}
