//! Access matrix: every RPC with every kind of caller. [`cluster_ca`] repeats it under the rules of the cluster CA.

mod cluster_ca;

use kvorum_proto::{METHODS, Method, etcdserverpb as pb};
use kvorum_tests::rpc::{Raw, Rpc};
use tonic::{Code, metadata::MetadataMap};

use super::requests::{ExpectedAccess, LEASE, RequestCase, requests};
use super::{AuthTestServer, ROOT, enable_auth, log_in, with_token};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerKind {
    Anonymous,
    BadToken,
    Unprivileged,
    User,
    /// The same user, authenticated by certificate.
    Certified,
    Root,
}

pub(super) const ALL: [CallerKind; 6] = [
    CallerKind::Anonymous,
    CallerKind::BadToken,
    CallerKind::Unprivileged,
    CallerKind::User,
    CallerKind::Certified,
    CallerKind::Root,
];

/// Result of the server's access check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessOutcome {
    Passes,
    UserRequired,
    BadToken,
    Denied,
}

pub(super) fn expected(caller: CallerKind, access: ExpectedAccess) -> AccessOutcome {
    match (access, caller) {
        (ExpectedAccess::All, _) => AccessOutcome::Passes,
        (_, CallerKind::BadToken) => AccessOutcome::BadToken,
        (ExpectedAccess::AnonymousOrKnown, _) => AccessOutcome::Passes,
        (_, CallerKind::Anonymous) => AccessOutcome::UserRequired,
        (_, CallerKind::Root)
        | (ExpectedAccess::Known, _)
        | (ExpectedAccess::User, CallerKind::User | CallerKind::Certified) => AccessOutcome::Passes,
        (ExpectedAccess::User | ExpectedAccess::Compaction | ExpectedAccess::Root, _) => {
            AccessOutcome::Denied
        }
    }
}

/// Classifies an error by etcd's messages, which clients match. Any other error means that the access check passed.
pub(super) fn verdict(code: Code, text: &str, method: &Method) -> AccessOutcome {
    // As in etcd, the lock and election services do not preserve the error code.
    let relayed = ["v3lockpb.Lock", "v3electionpb.Election"].contains(&method.service);
    let (expected_code, verdict) = match text {
        "etcdserver: user name is empty" => (Code::InvalidArgument, AccessOutcome::UserRequired),
        "etcdserver: invalid auth token" => (Code::Unauthenticated, AccessOutcome::BadToken),
        "etcdserver: permission denied" => (Code::PermissionDenied, AccessOutcome::Denied),
        _ if text.starts_with("kvorum: only administrators")
            || text.contains("user was revoked") =>
        {
            (Code::PermissionDenied, AccessOutcome::Denied)
        }
        _ => return AccessOutcome::Passes,
    };
    let expected_code = if relayed {
        Code::Unknown
    } else {
        expected_code
    };
    assert_eq!(code, expected_code, "{}: {text}", method.path());
    verdict
}

pub(super) struct Matrix<'a> {
    /// Uses a certificate without a common name.
    pub(super) plain: &'a Rpc,
    pub(super) certified: &'a Rpc,
}

impl Matrix<'_> {
    /// Logs in for every call, because some calls in the matrix invalidate tokens.
    async fn caller(&self, caller: CallerKind) -> (&Rpc, MetadataMap) {
        let name = match caller {
            CallerKind::Anonymous => return (self.plain, MetadataMap::new()),
            CallerKind::BadToken => return (self.plain, with_token("aaaaaaaaaaaaaaaa.1")),
            CallerKind::Certified => return (self.certified, MetadataMap::new()),
            CallerKind::Unprivileged => "stranger",
            CallerKind::User => "user",
            CallerKind::Root => ROOT,
        };
        let token = log_in(self.plain, name).await;
        (self.plain, with_token(&token))
    }

    pub(super) async fn prepare(&self) {
        let anonymous = MetadataMap::new();
        let enable = pb::AuthEnableRequest {};

        // Fails unless auth was disabled.
        let _ = self.plain.with(&anonymous, enable).await;
        let root = with_token(&log_in(self.plain, ROOT).await);
        let grant = pb::LeaseGrantRequest {
            ttl: 600,
            id: LEASE,
        };

        // Fails if the lease still exists.
        let _ = self.plain.with(&root, grant).await;
        let put = pb::PutRequest::new(b"k".as_slice(), "").with_lease(LEASE);
        self.plain
            .with(&root, put)
            .await
            .expect("root has permission");
    }

    async fn call(&self, method: &Method, case: &RequestCase, caller: CallerKind) -> AccessOutcome {
        // Calls to these two services may have revoked the lease or disabled auth.
        if matches!(method.service, "etcdserverpb.Auth" | "etcdserverpb.Lease") {
            self.prepare().await;
        }

        let (rpc, metadata) = self.caller(caller).await;
        call(rpc, metadata, method, case).await
    }
}

async fn call(
    rpc: &Rpc,
    metadata: MetadataMap,
    method: &Method,
    case: &RequestCase,
) -> AccessOutcome {
    let message = Raw(case.message.clone());
    if method.service == "etcdserverpb.Watch" {
        let first: Result<pb::WatchResponse, _> = rpc.first(method, message, metadata).await;
        let reason = first
            .expect("the rejection is a stream message")
            .cancel_reason;
        return watch_verdict(&reason, method);
    }

    let first: Result<Raw, _> = rpc.first(method, message, metadata).await;
    match first {
        Ok(_) => AccessOutcome::Passes,
        Err(status) => verdict(status.code(), status.message(), method),
    }
}

/// Parses the cancel reason of a rejected watch, which is a status in Go's format.
pub(super) fn watch_verdict(reason: &str, method: &Method) -> AccessOutcome {
    let Some(output) = reason.strip_prefix("rpc error: code = ") else {
        assert_eq!(reason, "");
        return AccessOutcome::Passes;
    };

    let (code, text) = output.split_once(" desc = ").expect("Go's status format");
    let code = match code {
        "InvalidArgument" => Code::InvalidArgument,
        "Unauthenticated" => Code::Unauthenticated,
        "PermissionDenied" => Code::PermissionDenied,
        other => panic!("{other}"),
    };
    verdict(code, text, method)
}

#[tokio::test]
async fn rpcs_enforce_access_rules() {
    let member = AuthTestServer::start("auth-matrix", &[]);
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
    for method in METHODS {
        for caller in ALL {
            for case in requests(method, &format!("{caller:?}")) {
                let verdict = matrix.call(method, &case, caller).await;
                let expected = expected(caller, case.access);
                if verdict != expected {
                    let path = method.path();
                    mismatches.push(format!(
                        "{path} as {caller:?}: {verdict:?}, not {expected:?}"
                    ));
                }
                calls += 1;
            }
        }
    }

    assert!(
        mismatches.is_empty(),
        "{} of {calls}:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    println!("auth matrix: {calls} calls of {} methods", METHODS.len());
}
