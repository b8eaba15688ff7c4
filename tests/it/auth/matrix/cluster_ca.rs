//! The access matrix with the cluster CA: over gRPC and the gateway, with authentication on and off.

use std::sync::Arc;

use kvorum_proto::{METHODS, Method, etcdserverpb as pb};
use kvorum_tests::access::{Denial, is_served_async};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Raw, Rpc};
use kvorum_tests::tls::PresentedCertificates;
use rustls::ClientConfig;
use tonic::metadata::MetadataMap;

use super::{AccessOutcome, CallerKind, call, expected};
use crate::auth::requests::{ExpectedAccess, LEASE, requests};
use crate::auth::{ROOT, add_user, enable_auth, gateway, log_in, with_token};
use crate::support::certificates::issue_without_user;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    /// Has a token from before its revocation. It comes first, because other callers invalidate all tokens.
    RevokedUser,
    /// Connects without TLS.
    Anonymous,
    /// Has a certificate, but no user.
    Unknown,
    /// Has a certificate, and access to the keys of the requests.
    Application,
    /// The same with an invalid token, which must not make it anonymous.
    ApplicationWithBadToken,
    /// Has a certificate, and access to all keys.
    AllKeys,
    /// Has a client certificate for a user with the root role.
    RootRole,
    /// Has an administrator certificate, but no user.
    Administrator,
}

const CALLERS: [Caller; 8] = [
    Caller::RevokedUser,
    Caller::Anonymous,
    Caller::Unknown,
    Caller::Application,
    Caller::ApplicationWithBadToken,
    Caller::AllKeys,
    Caller::RootRole,
    Caller::Administrator,
];

impl Caller {
    /// Returns the user and the flags for `Member::issue`.
    const fn certificate(self) -> Option<(&'static str, &'static [&'static str])> {
        match self {
            Self::RevokedUser | Self::Anonymous => None,
            Self::Unknown => Some(("unknown", &[])),
            Self::Application | Self::ApplicationWithBadToken => Some(("user", &[])),
            Self::AllKeys => Some(("apiserver", &["--all-keys"])),
            Self::RootRole => Some((ROOT, &[])),
            Self::Administrator => Some(("boss", &["--admin"])),
        }
    }

    fn expected(
        self,
        method: &Method,
        access: ExpectedAccess,
        is_auth_enabled: bool,
    ) -> AccessOutcome {
        let reads_account = matches!(method.name, "UserGet" | "RoleGet");
        match (self, access) {
            // etcd's rules leave the keys and these two calls open, and ignore tokens.
            (Self::RevokedUser | Self::Anonymous, _) if !is_auth_enabled => {
                if access == ExpectedAccess::Root && !reads_account {
                    AccessOutcome::Denied
                } else {
                    AccessOutcome::Passes
                }
            }
            (Self::RevokedUser, ExpectedAccess::All) => AccessOutcome::Passes,
            (Self::RevokedUser, _) => AccessOutcome::Denied,
            (Self::Anonymous, _) => expected(CallerKind::Anonymous, access),
            (Self::Unknown, _) => expected(CallerKind::Unprivileged, access),
            (Self::ApplicationWithBadToken, _) if is_auth_enabled => {
                expected(CallerKind::BadToken, access)
            }
            (Self::AllKeys, ExpectedAccess::Compaction) => AccessOutcome::Passes,
            (Self::AllKeys, _) if reads_account => AccessOutcome::Denied,
            (Self::Application | Self::ApplicationWithBadToken | Self::AllKeys, _) => {
                expected(CallerKind::User, access)
            }
            (Self::RootRole | Self::Administrator, _) => AccessOutcome::Passes,
        }
    }
}

struct Fixture {
    member: Member,
    administrator: Rpc,
    plaintext: Rpc,
    revoked_token: String,
    is_auth_enabled: bool,
}

impl Fixture {
    /// Starts a member that also accepts plaintext, because only there can a client be anonymous.
    async fn start(is_auth_enabled: bool) -> Self {
        let member = Member::with_ca(&TestDir::new("auth-matrix-ca"), "a");
        let plain_url = format!("http://{}", member.address());
        let urls = format!("--listen-client-urls={},{plain_url}", member.url());
        let member = member
            .flags([&*urls, "--client-allow-plaintext=true", "--bcrypt-cost=4"])
            .started();
        member.wait_for_ca();

        let administrator = member
            .admin_files()
            .connect(member.address())
            .await
            .expect("the certificate is valid");
        add_user(&administrator, &MetadataMap::new(), "eve", &[("k", "l")]).await;
        member.run_ok(&["user", "grant-role", "eve", ROOT]);
        enable_auth(&administrator).await;

        let plaintext = Rpc::connect(&plain_url).await.expect("the member listens");
        let revoked_token = log_in(&plaintext, "eve").await;
        member.run_ok(&["cert", "revoke", "--unlisted", "--user", "eve"]);
        Self {
            member,
            administrator,
            plaintext,
            revoked_token,
            is_auth_enabled,
        }
    }

    /// Undoes what earlier calls may have changed, if that matters for `method`.
    async fn prepare(&self, method: &Method) {
        if matches!(method.service, "etcdserverpb.Auth" | "etcdserverpb.Lease") {
            self.reset().await;
        }
    }

    async fn reset(&self) {
        let rpc = &self.administrator;
        if self.is_auth_enabled {
            rpc.call(pb::AuthEnableRequest {})
                .await
                .expect("root exists");
        } else {
            rpc.call(pb::AuthDisableRequest {})
                .await
                .expect("an administrator");
        }

        // Fails if the lease still exists.
        let _ = rpc
            .call(pb::LeaseGrantRequest {
                ttl: 600,
                id: LEASE,
            })
            .await;
        let put = pb::PutRequest::new(b"k".as_slice(), "").with_lease(LEASE);
        rpc.call(put).await.expect("an administrator");
    }

    fn tls(&self, caller: Caller) -> Option<Arc<ClientConfig>> {
        let (user, flags) = caller.certificate()?;
        let dir = self.member.dir().path().join(format!("{caller:?}"));
        let files = if flags.is_empty() {
            issue_without_user(&self.member, &dir, user)
        } else {
            self.member.issue(&dir, user, flags)
        };
        Some(files.load_config(&PresentedCertificates::default()))
    }

    /// Returns the calls of one caller whose outcome is not the expected one.
    async fn mismatches(&self, caller: Caller) -> Vec<String> {
        let address = self.member.address();
        let tls = self.tls(caller);
        let rpc = match tls.clone() {
            Some(tls) => Rpc::connect_tls(address, tls)
                .await
                .expect("the certificate is valid"),
            None => self.plaintext.clone(),
        };
        let token = match caller {
            Caller::RevokedUser => Some(&*self.revoked_token),
            Caller::ApplicationWithBadToken => Some("aaaaaaaaaaaaaaaa.1"),
            _ => None,
        };

        self.reset().await;
        let mut mismatches = Vec::new();
        let mut compare = |path: &str, method: &Method, access, outcome| {
            let expected = caller.expected(method, access, self.is_auth_enabled);
            if outcome != expected {
                mismatches.push(format!(
                    "{path} as {caller:?}: {outcome:?}, not {expected:?}"
                ));
            }
        };
        for method in METHODS {
            for case in requests(method, &format!("{caller:?}")) {
                self.prepare(method).await;
                let metadata = token.map(with_token).unwrap_or_default();
                let outcome = call(&rpc, metadata, method, &case).await;
                compare(&method.path(), method, case.access, outcome);
            }
        }
        for route in gateway::routes(&format!("json-{caller:?}")) {
            let method = gateway::method(route.rpc);
            self.prepare(method).await;
            let response = gateway::post(address, tls.as_deref(), &route, token).await;
            compare(
                route.path,
                method,
                route.access,
                gateway::outcome(&response, method),
            );
        }
        mismatches
    }

    /// Checks that a certificate is worth nothing once its user is revoked, also on an open connection.
    async fn assert_revoked_certificate_is_rejected(&self) {
        let files = self
            .member
            .issue(self.member.dir().path(), "mallory", &["--admin"]);
        let rpc = files
            .connect(self.member.address())
            .await
            .expect("the certificate is valid");
        rpc.call(pb::AuthUserListRequest {})
            .await
            .expect("an administrator");

        self.member.run_ok(&["cert", "revoke", "--user", "mallory"]);
        for method in METHODS {
            for case in requests(method, "revoked") {
                let call = async || -> Result<Raw, _> {
                    rpc.with_tls_alert(rpc.first(
                        method,
                        Raw(case.message.clone()),
                        MetadataMap::new(),
                    ))
                    .await
                };
                assert!(
                    !is_served_async(Denial::Certificate, call).await,
                    "{}",
                    method.name
                );
            }
        }
    }
}

async fn assert_matrix(is_auth_enabled: bool) {
    let fixture = Fixture::start(is_auth_enabled).await;
    let mut mismatches = Vec::new();
    for caller in CALLERS {
        mismatches.extend(fixture.mismatches(caller).await);
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));

    fixture.assert_revoked_certificate_is_rejected().await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rpcs_enforce_access_rules_with_auth_disabled() {
    assert_matrix(false).await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rpcs_enforce_access_rules_with_auth_enabled() {
    assert_matrix(true).await;
}
