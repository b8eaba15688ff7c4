//! Differential test of auth: runs random user and role changes and key requests against kvorum and etcd. Responses
//! must be equal, including error codes and messages.
//!
//! With an older etcd, steps in which it behaved differently are skipped.

use std::{collections::HashMap, fmt::Debug};

use kvorum_proto::{authpb, etcdserverpb as pb};
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::{Call, Rpc};
use prost::bytes::Bytes;
use tonic::metadata::MetadataMap;

use super::with_token;

const USERS: [&str; 6] = ["root", "alice", "bob", "carol", "nobody", ""];
const ROLES: [&str; 5] = ["root", "reader", "writer", "ghost", ""];
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "\0"];
const PASSWORDS: [&str; 2] = ["pw", "pw2"];

/// A server and the tokens it issued.
struct Side {
    rpc: Rpc,
    tokens: HashMap<&'static str, String>,
}

impl Side {
    async fn new(url: &str) -> Self {
        let rpc = Rpc::connect(url).await.expect("serving");
        let tokens = HashMap::new();
        Self { rpc, tokens }
    }

    /// Returns call metadata with the user's latest token, if any.
    fn metadata(&self, user: Option<&'static str>) -> MetadataMap {
        let token = user.and_then(|user| self.tokens.get(user));
        token.map_or_else(MetadataMap::new, |token| with_token(token))
    }

    /// Returns the response as text, without server-specific fields.
    async fn call<Q: Call>(&self, as_user: Option<&'static str>, request: Q) -> String
    where
        Q::Response: Debug,
    {
        match self.rpc.with(&self.metadata(as_user), request).await {
            Ok(response) => without_header(&format!("{response:?}")),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }

    async fn log_in(&mut self, user: &'static str, password: &str) -> String {
        let request = pb::AuthenticateRequest {
            name: user.to_owned(),
            password: password.to_owned(),
        };
        match self.rpc.with(&MetadataMap::new(), request).await {
            Ok(response) => {
                self.tokens.insert(user, response.token);
                "logged in".to_owned()
            }
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }
}

/// Removes IDs and terms, which differ between servers, but keeps the revision.
fn without_header(text: &str) -> String {
    let Some((before, rest)) = text.split_once("ResponseHeader {") else {
        return text.to_owned();
    };
    let (header, after) = rest
        .split_once('}')
        .expect("the header has a closing brace");
    let revision = header.split(", ").find(|field| field.contains("revision"));
    format!("{before}{revision:?}{after}")
}

struct Generator {
    rng: Rng,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.rng.u64(..choices.len() as u64)).expect("the value fits")]
    }

    fn text(&mut self, choices: &[&str]) -> String {
        self.pick(choices).to_owned()
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(self.text(&KEYS))
    }

    /// A range end. Often empty, which selects a single key.
    fn end(&mut self) -> Bytes {
        match self.rng.u64(..3) {
            0 => self.key(),
            _ => Bytes::new(),
        }
    }

    /// A range for a permission. Each key has one fixed end: with several, etcd may miss the permission to replace and
    /// keep duplicates. The empty range is rejected.
    fn interval(&mut self) -> (Bytes, Bytes) {
        let (key, end) = self.pick(&[
            ("\0", "b"),
            ("a", ""),
            ("b", "d"),
            ("c", "\0"),
            ("d", ""),
            ("e", "b"),
        ]);
        (Bytes::from(key), Bytes::from(end))
    }

    /// A range for a request. Never inverted, because etcd's permission check for an inverted range depends on the
    /// shape of its interval tree.
    fn span(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        let end = self.end();
        if is_nonempty_range(&key, &end) {
            (key, end)
        } else {
            (key, Bytes::new())
        }
    }

    /// Mostly root, since most requests would otherwise be denied.
    fn caller(&mut self) -> Option<&'static str> {
        match self.rng.u64(..8) {
            0 => None,
            1..=4 => Some("root"),
            _ => Some(self.pick(&USERS)),
        }
    }
}

fn is_nonempty_range(key: &Bytes, end: &Bytes) -> bool {
    end.is_empty() || end.as_ref() == [0] || key < end
}

/// Sends the same requests to both servers and records the steps.
struct Pair {
    kvorum: Side,
    etcd: Side,
    steps: Vec<String>,
    rejections: usize,
    auth_enabled: bool,
}

impl Pair {
    async fn call<Q: Call + Clone + Debug>(&mut self, as_user: Option<&'static str>, request: Q)
    where
        Q::Response: Debug,
    {
        let step = format!("{as_user:?}: {} {request:?}", Q::PATH);
        let kvorum = self.kvorum.call(as_user, request.clone()).await;
        let etcd = self.etcd.call(as_user, request).await;
        self.compare(step, kvorum, &etcd);
    }

    async fn log_in(&mut self, user: &'static str, password: &str) {
        let kvorum = self.kvorum.log_in(user, password).await;
        let etcd = self.etcd.log_in(user, password).await;
        self.compare(format!("{user} logs in with {password}"), kvorum, &etcd);
    }

    fn compare(&mut self, step: String, kvorum: String, etcd: &str) {
        self.steps.push(step);
        let last = self.steps.len().saturating_sub(30);
        let steps = &self.steps[last..];
        assert_eq!(
            kvorum,
            etcd,
            "step {}:\n{}",
            self.steps.len(),
            steps.join("\n")
        );

        self.rejections += usize::from(kvorum.contains(": etcdserver"));
        self.auth_enabled |= kvorum.starts_with("AuthEnableResponse");
        self.auth_enabled &= !kvorum.starts_with("AuthDisableResponse");
    }

    /// Changes or queries users and roles.
    async fn manage(&mut self, generator: &mut Generator) {
        let caller = generator.caller();
        let name = generator.text(&USERS);
        let role = generator.text(&ROLES);
        match generator.rng.u64(..13) {
            0 => {
                let no_password = generator.rng.u64(..5) == 0;
                let options = Some(authpb::UserAddOptions { no_password });
                let password = generator.text(&PASSWORDS);
                let add = pb::AuthUserAddRequest {
                    name,
                    password,
                    options,
                    ..Default::default()
                };
                self.call(caller, add).await;
            }
            1 => self.call(caller, pb::AuthUserDeleteRequest { name }).await,
            2 => {
                let password = generator.text(&PASSWORDS);
                let change = pb::AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..Default::default()
                };
                self.call(caller, change).await;
            }
            3 | 4 => {
                let grant = pb::AuthUserGrantRoleRequest { user: name, role };
                self.call(caller, grant).await;
            }
            5 => {
                self.call(caller, pb::AuthUserRevokeRoleRequest { name, role })
                    .await
            }
            6 => {
                // An anonymous caller may query the empty user name and gets "not found", so avoid that name.
                let name = Some(name)
                    .filter(|name| !name.is_empty())
                    .unwrap_or_else(|| "nobody".to_owned());
                self.call(caller, pb::AuthUserGetRequest { name }).await;
            }
            7 => self.call(caller, pb::AuthUserListRequest {}).await,
            8 => {
                self.call(caller, pb::AuthRoleAddRequest { name: role })
                    .await
            }
            9 => match generator.rng.u64(..3) {
                0 => self.call(caller, pb::AuthRoleDeleteRequest { role }).await,
                1 => self.call(caller, pb::AuthRoleListRequest {}).await,
                _ => self.call(caller, pb::AuthRoleGetRequest { role }).await,
            },
            _ => self.manage_permissions(caller, role, generator).await,
        }
    }

    /// Grants or revokes a permission.
    async fn manage_permissions(
        &mut self,
        caller: Option<&'static str>,
        role: String,
        generator: &mut Generator,
    ) {
        let (key, range_end) = generator.interval();
        if generator.rng.u64(..3) == 0 {
            let revoke = pb::AuthRoleRevokePermissionRequest {
                role,
                key,
                range_end,
            };
            return self.call(caller, revoke).await;
        }

        let perm_type = i32::try_from(generator.rng.u64(..3)).expect("the value fits");
        let perm = Some(authpb::Permission {
            perm_type,
            key,
            range_end,
        });
        let grant = pb::AuthRoleGrantPermissionRequest { name: role, perm };
        self.call(caller, grant).await;
    }

    /// Sends a KV request.
    async fn use_keys(&mut self, generator: &mut Generator) {
        let caller = generator.caller();
        let put = pb::PutRequest {
            key: generator.key(),
            prev_kv: generator.rng.u64(..3) == 0,
            ..Default::default()
        };

        let (key, range_end) = generator.span();
        let range = pb::RangeRequest {
            key,
            range_end,
            serializable: generator.rng.u64(..4) == 0,
            ..Default::default()
        };

        let (key, range_end) = generator.span();
        let delete = pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: generator.rng.u64(..3) == 0,
        };

        match generator.rng.u64(..4) {
            0 => self.call(caller, put).await,
            1 => self.call(caller, range).await,
            2 => self.call(caller, delete).await,
            _ => {
                let (key, range_end) = generator.span();
                let compare = pb::Compare {
                    key,
                    range_end,
                    ..Default::default()
                };
                use pb::request_op::Request::{RequestPut, RequestRange};

                let op = |request| pb::RequestOp {
                    request: Some(request),
                };
                let txn = pb::TxnRequest {
                    compare: vec![compare],
                    success: vec![op(RequestPut(put.clone()))],
                    failure: vec![op(RequestRange(range)), op(RequestPut(put))],
                };
                self.call(caller, txn).await;
            }
        }
    }

    async fn step(&mut self, generator: &mut Generator) {
        match generator.rng.u64(..20) {
            0..=8 => self.manage(generator).await,
            9..=15 => self.use_keys(generator).await,
            16 | 17 => {
                let user = generator.pick(&USERS);
                let password = generator.pick(&PASSWORDS);
                self.log_in(user, password).await;
            }
            18 => {
                let caller = generator.caller();
                self.call(caller, pb::AuthEnableRequest {}).await;
                // Continue as root once auth is enabled.
                for password in PASSWORDS {
                    self.log_in("root", password).await;
                }
            }
            _ if generator.rng.u64(..4) == 0 => {
                let caller = generator.caller();
                self.call(caller, pb::AuthDisableRequest {}).await;
            }
            _ => {
                let caller = generator.caller();
                let id = i64::try_from(generator.rng.u64(..1 << 40)).expect("the value fits") + 1;
                self.call(caller, pb::LeaseGrantRequest { ttl: 600, id })
                    .await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn auth_responses_match_etcd() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("auth-beside");
    let flags = ["--unsafe-no-fsync", "--bcrypt-cost", "4"];
    let member = Member::plain(&dir).flag("--bcrypt-cost=4");

    // etcd does not rate-limit failed logins.
    let member = member
        .flag("--max-failed-logins-per-minute=60000")
        .started();
    let etcd = Member::etcd(&etcd, &dir).flags(flags).started();
    let mut pair = Pair {
        kvorum: Side::new(&member.url()).await,
        etcd: Side::new(&etcd.url()).await,
        steps: Vec::new(),
        rejections: 0,
        auth_enabled: false,
    };
    let status = pair.etcd.rpc.call(pb::StatusRequest {}).await;

    let version = status.expect("no users yet").version;
    let mut generator = Generator { rng: seeded_rng() };
    let add = pb::AuthUserAddRequest {
        name: "root".to_owned(),
        password: PASSWORDS[0].to_owned(),
        ..Default::default()
    };
    pair.call(None, add).await;

    let user = "root".to_owned();
    let role = "root".to_owned();
    pair.call(None, pb::AuthUserGrantRoleRequest { user, role })
        .await;
    for _ in 0..scaled(1_500) {
        pair.step(&mut generator).await;
    }

    let steps = pair.steps.len();
    let rejections = pair.rejections;
    println!("auth compared with etcd {version}: {steps} steps, {rejections} rejected by both");
}
