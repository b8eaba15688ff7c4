//! Access matrix of the JSON gateway: every route must enforce the same rule as its RPC. As in etcd, a client with a
//! common name in its certificate but no token can only call `Authenticate`.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kvorum_proto::{METHODS, Method};
use rustls::{ClientConfig, pki_types::ServerName};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

use super::{
    AuthTestServer, ROOT, enable_auth, log_in,
    matrix::{ALL, AccessOutcome, CallerKind, Matrix, expected, verdict, watch_verdict},
    requests::{ExpectedAccess, LEASE},
};

/// etcd's error for a common name without a token.
const COMMON_NAME_IGNORED: &str =
    "CommonName of client sending a request against gateway will be ignored";

/// A route with a request that exercises its access rule, as in `requests`.
pub(super) struct Route {
    pub(super) path: &'static str,
    pub(super) rpc: &'static str,
    pub(super) access: ExpectedAccess,
    body: Value,
}

fn route(path: &'static str, rpc: &'static str, access: ExpectedAccess, body: Value) -> Route {
    Route {
        path,
        rpc,
        access,
        body,
    }
}

fn empty(path: &'static str, rpc: &'static str, access: ExpectedAccess) -> Route {
    route(path, rpc, access, json!({}))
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
        empty("/v3/kv/compaction", "KV/Compact", ExpectedAccess::Compaction),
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
    let disarm = json!({ "action": "DEACTIVATE", "alarm": "NOSPACE" });

    vec![
        route("/v3/cluster/member/add", "Cluster/MemberAdd", ExpectedAccess::Root, add),
        route("/v3/cluster/member/remove", "Cluster/MemberRemove", ExpectedAccess::Root, one.clone()),
        route("/v3/cluster/member/update", "Cluster/MemberUpdate", ExpectedAccess::Root, update),
        empty("/v3/cluster/member/list", "Cluster/MemberList", ExpectedAccess::Known),
        route("/v3/cluster/member/promote", "Cluster/MemberPromote", ExpectedAccess::Root, one),
        empty("/v3/maintenance/alarm", "Maintenance/Alarm", ExpectedAccess::Known),
        route("/v3/maintenance/alarm", "Maintenance/Alarm", ExpectedAccess::Root, disarm),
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
    let field = |key: &str, name: &str| json!({ key: name });
    let log_in = json!({ "name": "user", "password": "user" });
    let grant = json!({ "name": "ghost", "perm": {} });
    vec![
        empty("/v3/auth/enable", "Auth/AuthEnable", ExpectedAccess::Root),
        empty("/v3/auth/disable", "Auth/AuthDisable", ExpectedAccess::Root),
        empty("/v3/auth/status", "Auth/AuthStatus", ExpectedAccess::AnonymousOrKnown),
        route("/v3/auth/authenticate", "Auth/Authenticate", ExpectedAccess::All, log_in),
        route("/v3/auth/user/add", "Auth/UserAdd", ExpectedAccess::Root, field("name", "newcomer")),
        route("/v3/auth/user/get", "Auth/UserGet", ExpectedAccess::User, field("name", "user")),
        route("/v3/auth/user/get", "Auth/UserGet", ExpectedAccess::Root, field("name", "ghost")),
        empty("/v3/auth/user/list", "Auth/UserList", ExpectedAccess::Root),
        empty("/v3/auth/user/delete", "Auth/UserDelete", ExpectedAccess::Root),
        empty("/v3/auth/user/changepw", "Auth/UserChangePassword", ExpectedAccess::Root),
        empty("/v3/auth/user/grant", "Auth/UserGrantRole", ExpectedAccess::Root),
        empty("/v3/auth/user/revoke", "Auth/UserRevokeRole", ExpectedAccess::Root),
        empty("/v3/auth/role/add", "Auth/RoleAdd", ExpectedAccess::Root),
        route("/v3/auth/role/get", "Auth/RoleGet", ExpectedAccess::User, field("role", "user")),
        route("/v3/auth/role/get", "Auth/RoleGet", ExpectedAccess::Root, field("role", "ghost")),
        empty("/v3/auth/role/list", "Auth/RoleList", ExpectedAccess::Root),
        empty("/v3/auth/role/delete", "Auth/RoleDelete", ExpectedAccess::Root),
        route("/v3/auth/role/grant", "Auth/RoleGrantPermission", ExpectedAccess::Root, grant),
        empty("/v3/auth/role/revoke", "Auth/RoleRevokePermission", ExpectedAccess::Root),
    ]
}

#[rustfmt::skip]
fn locks_and_elections(caller: &str) -> Vec<Route> {
    let lock = base64(&format!("k-lock-{caller}"));
    let election = base64(&format!("k-vote-{caller}"));
    let leader = json!({ "leader": { "name": election, "key": base64("k"), "rev": "1" } });
    let name = json!({ "name": election });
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

/// Returns all routes. `caller` gives each caller its own lock and election.
pub(super) fn routes(caller: &str) -> Vec<Route> {
    [keys(), members(), users(), locks_and_elections(caller)]
        .into_iter()
        .flatten()
        .collect()
}

pub(super) fn method(rpc: &str) -> &'static Method {
    let found = METHODS.iter().find(|method| {
        let path = method.path();
        path.ends_with(&format!(".{rpc}"))
    });
    found.unwrap_or_else(|| panic!("unknown RPC {rpc}"))
}

/// Returns the first message of the response, which may be a stream.
pub(super) async fn post(
    address: SocketAddr,
    tls: Option<&ClientConfig>,
    route: &Route,
    token: Option<&str>,
) -> String {
    let socket = TcpStream::connect(address)
        .await
        .expect("the server is listening");
    let Some(mut config) = tls.cloned() else {
        return exchange(socket, route, token).await;
    };

    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = connector
        .connect(ServerName::from(address.ip()), socket)
        .await;
    exchange(stream.expect("accepted"), route, token).await
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    route: &Route,
    token: Option<&str>,
) -> String {
    let path = route.path;
    let body = route.body.to_string();
    let token = token.map_or_else(String::new, |token| format!("Authorization: {token}\r\n"));
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{token}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("sent");

    let mut response = Vec::new();
    let mut chunk = [0; 1 << 14];
    loop {
        let text = String::from_utf8_lossy(&response).into_owned();
        if let Some((_, body)) = text.split_once("\r\n\r\n")
            && let Some(started) = body.find('{')
            && body[started..].contains('\n')
        {
            let line = body[started..].lines().next().unwrap_or_default();
            return line.to_owned();
        }

        match stream.read(&mut chunk).await {
            // Treat a close without a TLS close_notify as end of stream.
            Ok(0) | Err(_) => {
                let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
                assert!(head.starts_with("HTTP/1.1 "), "{path}: {text:?}");
                return body.to_owned();
            }
            Ok(count) => response.extend_from_slice(&chunk[..count]),
        }
    }
}

pub(super) fn outcome(response: &str, method: &Method) -> AccessOutcome {
    let Ok(response) = serde_json::from_str::<Value>(response) else {
        // A partial snapshot chunk.
        assert!(response.contains("result"), "{response}");
        return AccessOutcome::Passes;
    };
    if let Some(reason) = response["result"]["cancel_reason"].as_str() {
        return watch_verdict(reason, method);
    }

    let error = if response["error"].is_object() {
        &response["error"]
    } else {
        &response
    };
    let code = error["grpc_code"].as_i64().or(error["code"].as_i64());
    match (code, error["message"].as_str()) {
        (Some(code), Some(text)) => {
            let code = i32::try_from(code).expect("a gRPC code");
            verdict(Code::from_i32(code), text, method)
        }
        _ => AccessOutcome::Passes,
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn routes_enforce_rpc_access_rules() {
    let member = AuthTestServer::start("auth-gateway-matrix", &[]);
    let nameless = member.authority.client("");
    let user = member.authority.client("user");
    let plain = member.certified("").await;
    let certified = member.certified("user").await;
    enable_auth(&plain).await;

    let matrix = Matrix {
        plain: &plain,
        certified: &certified,
    };
    matrix.prepare().await;

    let mut mismatches = Vec::new();
    let mut calls = 0;
    for caller in ALL {
        for route in routes(&format!("{caller:?}")) {
            let method = method(route.rpc);
            // Calls to these two services may have revoked the lease or disabled auth.
            if matches!(method.service, "etcdserverpb.Auth" | "etcdserverpb.Lease") {
                matrix.prepare().await;
            }

            let token = match caller {
                CallerKind::Anonymous | CallerKind::Certified => None,
                CallerKind::BadToken => Some("aaaaaaaaaaaaaaaa.1".to_owned()),
                CallerKind::Unprivileged => Some(log_in(&plain, "stranger").await),
                CallerKind::User => Some(log_in(&plain, "user").await),
                CallerKind::Root => Some(log_in(&plain, ROOT).await),
            };
            calls += 1;

            if caller == CallerKind::Certified {
                let response = post(member.server.address(), Some(&user), &route, None).await;
                if method.name == "Authenticate" {
                    assert!(response.contains("\"token\":"), "{response}");
                    continue;
                }
                assert!(
                    response.starts_with(COMMON_NAME_IGNORED),
                    "{}: {response}",
                    route.path
                );
                continue;
            }

            let response = post(
                member.server.address(),
                Some(&nameless),
                &route,
                token.as_deref(),
            )
            .await;
            let outcome = outcome(&response, method);
            let expected = expected(caller, route.access);
            if outcome != expected {
                let path = route.path;
                mismatches.push(format!(
                    "{path} as {caller:?}: {outcome:?}, not {expected:?}: {response}"
                ));
            }
        }
    }

    assert!(
        mismatches.is_empty(),
        "{} of {calls}:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    println!("gateway auth matrix: {calls} calls");
}

/// Every RPC that the gateway serves must be in the list of this test.
#[test]
fn route_list_covers_all_rpcs() {
    let routes = routes("");
    for method in METHODS {
        let path = method.path();
        let is_extension = ["grpc.health.v1.", "kvorumpb."]
            .iter()
            .any(|prefix| path[1..].starts_with(prefix));
        if is_extension || method.name == "RangeStream" {
            continue;
        }

        let has_route = routes
            .iter()
            .any(|route| path.ends_with(&format!(".{}", route.rpc)));
        assert!(has_route, "{path}");
    }
}
