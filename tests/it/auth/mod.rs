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
mod verifiers;

use kvorum_proto::{authpb, etcdserverpb as pb};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use tonic::metadata::{MetadataMap, MetadataValue};

use certificates::Authority;

/// To keep tests short, each user's password is the user name.
const ROOT: &str = "root";

/// A member, and the external CA whose client certificates it accepts.
pub(crate) struct AuthTestServer {
    pub(crate) server: Member,
    pub(crate) authority: Authority,
}

impl AuthTestServer {
    /// Starts a member with additional flags, serving clients over TLS.
    pub(crate) fn start(name: &str, flags: &[&str]) -> Self {
        let dir = TestDir::new(name);
        let authority = Authority::new(dir.path());
        let mut server = Member::with_ca(&dir, "default").flag("--bcrypt-cost=4");
        server.unset_flag("--listen-peer-urls");
        server.set_flags(
            certificates::FILES
                .map(|(flag, file)| format!("{flag}={}", dir.path().join(file).display())),
        );

        Self {
            server: server.flags(flags).started(),
            authority,
        }
    }

    /// Connects with a client certificate for this common name.
    pub(crate) async fn certified(&self, common_name: &str) -> Rpc {
        let config = self.authority.client(common_name);
        Rpc::connect_tls(self.server.address(), config)
            .await
            .expect("the certificate is valid")
    }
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
