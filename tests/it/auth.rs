//! Authentication and authorization: users, roles, tokens and the access rule of each RPC. Start with `matrix`.

mod advisories;
mod certificates;
mod cluster;
mod compare_etcd;
mod gateway;
mod lifetimes;
mod lock_waiters;
mod matrix;
mod requests;

use std::{net::SocketAddr, path::Path, process::Command};

use kvorum_proto::{authpb, etcdserverpb as pb};
use kvorum_tests::process::{Server, TestDir, free_port, kvorum_bin};
use kvorum_tests::rpc::Rpc;
use tonic::metadata::{MetadataMap, MetadataValue};

use certificates::Authority;

/// To keep tests short, each user's password is the user name.
const ROOT: &str = "root";

/// A member that accepts TLS client certificates.
pub(crate) struct AuthTestServer {
    pub(crate) server: Server,
    pub(crate) address: SocketAddr,
    pub(crate) authority: Authority,
    /// Declared last, so that it is dropped after the server.
    pub(crate) dir: TestDir,
}

impl AuthTestServer {
    /// Starts a member with additional flags, serving clients over TLS.
    pub(crate) fn start(name: &str, flags: &[&str]) -> Self {
        let dir = TestDir::new(name);
        let authority = Authority::new(dir.path());
        let port = free_port();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let server = Server::spawn_on(command(dir.path(), port, flags), "kvorum", port);
        assert!(server.wait_ready_or_exit(), "{}", server.log());

        Self {
            server,
            address,
            authority,
            dir,
        }
    }

    /// Connects with a client certificate for this common name.
    pub(crate) async fn certified(&self, common_name: &str) -> Rpc {
        let config = self.authority.client(common_name);
        Rpc::connect_tls(self.address, config)
            .await
            .expect("the certificate is valid")
    }
}

fn command(dir: &Path, port: u16, flags: &[&str]) -> Command {
    let mut command = Command::new(kvorum_bin());
    command
        .args(["serve", "--name", "default", "--log-format", "json"])
        .arg("--data-dir")
        .arg(dir.join("member"))
        .args(["--listen-client-urls", &format!("https://127.0.0.1:{port}")])
        .args(["--listen-console-url", "none"])
        .args(["--listen-metrics-urls", "none"]);
    for (flag, file) in certificates::FILES {
        command.arg(flag).arg(dir.join(file));
    }

    command.args(["--bcrypt-cost", "4"]).args(flags);
    command
}

/// Creates call metadata with a token.
pub(crate) fn with_token(token: &str) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    let value = MetadataValue::try_from(token).expect("a header value");
    metadata.insert("token", value);
    metadata
}

/// Authenticates as `name` and returns the token.
pub(crate) async fn log_in(rpc: &Rpc, name: &str) -> String {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: name.to_owned(),
    };
    let path = "/etcdserverpb.Auth/Authenticate";
    let response: Result<pb::AuthenticateResponse, _> =
        rpc.call_with(path, request, MetadataMap::new()).await;
    response.expect("the password is correct").token
}

/// Creates a user and a role of the same name with read-write access to the given ranges.
pub(crate) async fn add_user(rpc: &Rpc, root: &MetadataMap, name: &str, grants: &[(&str, &str)]) {
    let name = name.to_owned();
    let user = name.clone();
    let role = name.clone();
    let add = pb::AuthUserAddRequest {
        name: user.clone(),
        password: user.clone(),
        ..Default::default()
    };
    rpc.with(root, add).await.expect("a new user");
    if role != ROOT {
        let add = pb::AuthRoleAddRequest { name: role.clone() };
        rpc.with(root, add).await.expect("a new role");
    }

    for (key, range_end) in grants {
        let permission = authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            key: key.as_bytes().to_vec().into(),
            range_end: range_end.as_bytes().to_vec().into(),
        };
        let grant = pb::AuthRoleGrantPermissionRequest {
            name: role.clone(),
            perm: Some(permission),
        };
        rpc.with(root, grant).await.expect("a new permission");
    }

    let grant = pb::AuthUserGrantRoleRequest { user, role };
    rpc.with(root, grant).await.expect("both exist");
}

/// Enables authentication with three users: `root`, `user` (keys in `[k, l)`) and `stranger` (no permissions).
pub(crate) async fn enable_auth(rpc: &Rpc) {
    let anonymous = MetadataMap::new();
    add_user(rpc, &anonymous, ROOT, &[]).await;
    add_user(rpc, &anonymous, "user", &[("k", "l")]).await;
    add_user(rpc, &anonymous, "stranger", &[]).await;
    let enable = pb::AuthEnableRequest {};
    rpc.with(&anonymous, enable).await.expect("root exists");
}
