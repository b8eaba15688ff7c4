//! Searches for information leaks with random calls to every route in the OpenAPI document.
//!
//! Each kind of user calls two members that differ only in data that the user may not read, so any difference between
//! the responses is a leak. Data that the user may not write must not change.
//!
//! `KVORUM_RANDOM_CALLS` sets the number of calls for each user.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, seeded_rng};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Duplex;
use serde_json::{Map, Value, json};

use super::{Browser, PASSWORD, member_with_login, setup_code};
use crate::support::compare::put;

const CALLS: u32 = 1000;
/// Names and values that differ between the members.
const HIDDEN: [&str; 2] = ["north", "south"];
/// The hidden key's lease ID in hexadecimal. It is also the key's suffix, as in a lock.
const LEASE: &str = "5ec";
/// Strings for parameters and bodies. They include the hidden names, so that users can probe which one exists.
const TEXTS: [&str; 11] = [
    "",
    "/",
    "app/",
    "app/",
    "app/1",
    "app/1",
    "secret/",
    "secret/north/5ec",
    "secret/south/5ec",
    "north",
    "1",
];
const IDS: [&str; 4] = [LEASE, "1", "8e9e05c52164694d", "0"];
const NUMBERS: [i64; 9] = [-1, 0, 1, 2, 3, 4, 5, 6, 99_999];
/// These routes could end the session or lock the user out. They have their own tests.
const EXCLUDED_ROUTES: [&str; 4] = ["/login", "/logout", "/password", "/setup"];
/// Cluster-wide metrics, which are open to all users, and changes that are grouped by time. Both vary with time and host.
const METRIC_ROUTES: [&str; 11] = [
    "keys/changes",
    "keys/changes/entry",
    "overview",
    "availability",
    "health",
    "metrics/history",
    "leader-changes",
    "slow-requests",
    "disk",
    "members",
    "members/processes",
];

fn choose<'a, T>(rng: &mut Rng, choices: &'a [T]) -> &'a T {
    &choices[rng.usize(..choices.len())]
}

/// Generates a value that matches a schema, or occasionally null.
fn generate_value(document: &Value, schema: &Value, rng: &mut Rng) -> Value {
    if let Some(reference) = schema["$ref"].as_str() {
        let schema = document.pointer(reference.trim_start_matches('#'));
        return generate_value(document, schema.expect("the reference resolves"), rng);
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        return generate_value(document, choose(rng, choices), rng);
    }
    if let Some(choices) = schema["enum"].as_array() {
        return choose(rng, choices).clone();
    }

    let kind = match &schema["type"] {
        Value::Array(kinds) => choose(rng, kinds).as_str(),
        kind => kind.as_str(),
    };
    match kind {
        _ if rng.usize(..40) == 0 => Value::Null,
        Some("object") => {
            let is_grant = schema["properties"]["ttl_s"].is_object();
            let fields =
                schema["properties"]
                    .as_object()
                    .into_iter()
                    .flatten()
                    .map(|(name, schema)| match &**name {
                        // A lease must not expire during the test, since the two members would see that at different times.
                        "ttl_s" => (name.clone(), json!(99_999)),
                        // Without an ID, each member would choose a different one for a new lease.
                        "id" if is_grant => (name.clone(), json!(choose(rng, &[LEASE, "1"]))),
                        _ => (name.clone(), generate_value(document, schema, rng)),
                    });
            fields.collect::<Map<_, _>>().into()
        }
        Some("array") => (0..rng.usize(..3))
            .map(|_| generate_value(document, &schema["items"], rng))
            .collect(),
        Some("integer") => json!(choose(rng, &NUMBERS)),
        Some("boolean") => json!(rng.usize(..2) == 0),
        Some("null") => Value::Null,
        _ if schema["pattern"].is_string() => json!(choose(rng, &IDS)),
        _ if schema["format"] == "byte" => json!(URL_SAFE_NO_PAD.encode(choose(rng, &TEXTS))),
        _ => json!(choose(rng, &TEXTS)),
    }
}

/// Returns method, target and body of a request to any route.
fn generate_call(document: &Value, rng: &mut Rng) -> [String; 3] {
    let paths = document["paths"].as_object().expect("there are paths");
    let routes = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("methods").iter();
        methods.map(move |(method, operation)| (path, method, operation))
    });
    let is_included = |path: &str| !EXCLUDED_ROUTES.iter().any(|part| path.contains(part));
    let routes: Vec<_> = routes.filter(|(path, ..)| is_included(path)).collect();
    let (path, method, operation) = *choose(rng, &routes);

    // Root-only routes deny other users regardless of the input, so call them less often.
    if operation["description"] == "Requires the root role." && rng.usize(..8) > 0 {
        return generate_call(document, rng);
    }

    let mut target = format!("{path}?");
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let is_sent = parameter["required"] == true || rng.usize(..4) == 0;
        if parameter["in"] == "query" && is_sent {
            let value = generate_value(document, &parameter["schema"], rng);
            let text = value.as_str().map_or(value.to_string(), str::to_owned);
            let name = parameter["name"].as_str().expect("a name");
            target += &format!("{name}={text}&");
        }
    }

    let content = &operation["requestBody"]["content"]["application/json"];
    let body = match content.get("schema") {
        _ if method == "get" => String::new(),
        Some(schema) => generate_value(document, schema, rng).to_string(),
        // An import file, whose dry-run comparison could reveal stored data.
        None => {
            let [key, value] = [(); 2].map(|()| URL_SAFE_NO_PAD.encode(choose(rng, &TEXTS)));
            json!({"key": key, "value": value}).to_string()
        }
    };

    let is_stream = operation["responses"]["200"]["content"]["text/event-stream"].is_object();
    // A HEAD request shows whether the user may open the stream.
    let method = if is_stream { "head" } else { method };
    [
        method.to_uppercase(),
        target.trim_end_matches(['&', '?']).to_owned(),
        body,
    ]
}

/// Sends a request and returns the part of the response that must match on both members. The revision is ignored for a
/// user who writes hidden keys, because etcd's API reveals it in every response anyway.
fn send(browser: &mut Browser, [method, target, body]: &[String; 3], writes: bool) -> String {
    let response = browser.send(method, target, body);
    assert_ne!(response.status, 500, "{target} {body}: {}", response.text);
    let mut body_json = response.body;
    remove_times(&mut body_json);
    if let Some(fields) = body_json.as_object_mut().filter(|_| writes) {
        fields.remove("revision");
    }

    // A bulk operation must finish before the next call.
    let is_bulk = method == "POST" && target.starts_with("/admin/v1/keys/");
    while is_bulk && browser.get("/admin/v1/keys/bulk").body["state"] == "running" {}
    let is_route = |name: &&str| target.split('?').next() == Some(&format!("/admin/v1/{name}"));
    // The OpenAPI document names the session cookie, which differs between clusters.
    if METRIC_ROUTES.iter().any(is_route) || is_route(&"openapi.json") {
        body_json = HIDDEN
            .iter()
            .any(|name| response.text.contains(name))
            .into();
    }

    if body_json.is_null() {
        format!("{} {}", response.status, response.text)
    } else {
        format!("{} {body_json}", response.status)
    }
}

/// Removes times, durations and request IDs.
fn remove_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| {
                !["_s", "_ms", "request_id"]
                    .iter()
                    .any(|end| name.ends_with(end))
            });
            fields.values_mut().for_each(remove_times);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_times),
        _ => {}
    }
}

/// Returns the changes that add the users: one with the hidden name, and others with their roles.
fn users(hidden: &str) -> Vec<Value> {
    let mut changes = vec![json!({"add_user": {"name": hidden}})];
    for (user, prefix, access) in [
        ("nil", "", "read"),
        ("eve", "app", "read"),
        ("bob", "app", "read_write"),
        ("writer", "secret", "write"),
    ] {
        changes.push(json!({"add_user": {"name": user, "password": PASSWORD}}));
        changes.push(json!({"add_role": {"name": user}}));
        changes.push(json!({"grant_role": {"user": user, "role": user}}));
        if !prefix.is_empty() {
            // From `app/` to `app0`.
            let [key, end] = ["/", "0"].map(|end| URL_SAFE_NO_PAD.encode(format!("{prefix}{end}")));
            let keys = json!({"key": {"base64": key}, "range_end": {"base64": end}});
            let permission = json!({"keys": keys, "access": access});
            changes.push(json!({"grant_permission": {"role": user, "permission": permission}}));
        }
    }

    changes
}

/// One of the two members.
struct SeededConsole {
    server: Member,
    root: Browser,
    _watch: Duplex<pb::WatchRequest>,
}

impl SeededConsole {
    /// Starts a member with a key, a value, a lock, a watch, a comparison and a user that have the hidden name.
    async fn start(dir: &TestDir, hidden: &str) -> Self {
        let server = member_with_login(dir).started();
        let mut root = Browser::new(&server);
        let setup = json!({"code": setup_code(&server), "password": PASSWORD});
        assert_eq!(root.post("/admin/v1/setup", &setup).status, 200);

        for change in &users(hidden) {
            let response = root.post("/admin/v1/users/change", change);
            assert_eq!(response.status, 200, "{change}: {}", response.body);
        }

        let rpc = server.rpc().await;
        let id = i64::from_str_radix(LEASE, 16).expect("a number");
        let lease = pb::LeaseGrantRequest { ttl: 99_999, id };
        rpc.call(lease).await.expect("granted");

        let key = format!("secret/{hidden}/{LEASE}");
        // The number of keys with a lease differs, too.
        let other = if hidden == HIDDEN[0] { id } else { 0 };
        for (request, lease) in [
            (put("app/1", "open"), 0),
            (put(&key, "before"), id),
            (put("secret/other", ""), other),
            (put(&key, hidden), id),
        ] {
            let request = pb::PutRequest { lease, ..request };
            rpc.call(request).await.expect("written");
        }

        let watch = rpc.open::<pb::WatchRequest>();
        let create = pb::WatchCreateRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        watch.create(create).await;

        let file = json!({"key": URL_SAFE_NO_PAD.encode(&key), "value": ""});
        let compared = root.post("/admin/v1/keys/import", &file).body;
        assert_eq!(compared["plan"]["leased"], 1, "{compared}");

        Self {
            server,
            root,
            _watch: watch,
        }
    }

    fn sign_in(&self, user: &str) -> Browser {
        let mut browser = Browser::new(&self.server);
        let login = json!({"user": user, "password": PASSWORD});
        let response = browser.post("/admin/v1/login", &login);
        assert_eq!(response.status == 200, !user.is_empty(), "{user}");
        browser
    }

    /// Returns the state that only root may change: everything except leases and the keys under `app/`.
    fn state(&mut self) -> [Value; 3] {
        let export = self.root.get("/admin/v1/keys/export");
        let keys = export
            .text
            .lines()
            .filter(|line| line.starts_with("{\"key\""))
            .filter(|line| !line.contains("\"YXBwL"))
            .map(|line| {
                // Which key is the first or the last one of the export depends on the keys under `app/`.
                let mut fields: Map<_, _> = serde_json::from_str(line).expect("a JSON object");
                fields.retain(|name, _| !name.ends_with("_of_export"));
                fields
            });
        let overview = self.root.get("/admin/v1/overview").body;
        let store = &overview["now"]["store"];
        let raft = &overview["raft"];

        [
            keys.collect(),
            self.root.get("/admin/v1/users").body,
            json!([store["compact_revision"], overview["alarms"], raft]),
        ]
    }
}

/// Makes the same random calls on both members. Returns the first call with differing responses, and the responses.
fn find_difference(
    document: &Value,
    [first_browser, second_browser]: &mut [Browser; 2],
    rng: &mut Rng,
    writes: bool,
) -> Option<String> {
    let calls = std::env::var("KVORUM_RANDOM_CALLS")
        .ok()
        .and_then(|calls| calls.parse().ok())
        .unwrap_or(CALLS);
    (0..calls).find_map(|_| {
        let call = generate_call(document, rng);
        let first = send(first_browser, &call, writes);
        let second = send(second_browser, &call, writes);
        (first != second).then(|| format!("{call:?}\n{first}\n{second}"))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn random_calls_respect_roles() {
    let dirs = HIDDEN.map(|_| TestDir::new("console-random"));
    let mut members = [
        SeededConsole::start(&dirs[0], HIDDEN[0]).await,
        SeededConsole::start(&dirs[1], HIDDEN[1]).await,
    ];
    let document = members[0].root.get("/admin/v1/openapi.json").body;
    let before = members.each_mut().map(SeededConsole::state);
    let mut rng = seeded_rng();

    // The last one may write the hidden keys, but not read them.
    for user in ["", "nil", "eve", "bob", "writer"] {
        let mut browsers = members.each_ref().map(|member| member.sign_in(user));
        let found = find_difference(&document, &mut browsers, &mut rng, user == "writer");
        assert_eq!(found, None, "data leaked to {user:?}");
        let after = members.each_mut().map(SeededConsole::state);
        assert!(
            user == "writer" || after == before,
            "{user:?} changed protected state: {before:#?} {after:#?}"
        );
    }

    // Sanity check: root must find a difference by reading keys.
    let mut reads = document.clone();
    let paths = reads["paths"].as_object_mut().expect("there are paths");
    paths.retain(|path, _| path.starts_with("/admin/v1/key/h") || path.ends_with("/keys"));

    let mut roots = members.each_ref().map(|member| member.sign_in("root"));
    let found = find_difference(&reads, &mut roots, &mut rng, false);
    assert!(found.is_some(), "the calls would not find a leak");

    // With auth enabled, a console without a login is an anonymous client.
    for member in &mut members {
        let on = json!({"set_authentication": {"enabled": true}});
        assert_eq!(member.root.post("/admin/v1/users/change", &on).status, 200);
    }

    drop(members);
    let open = dirs
        .each_ref()
        .map(|dir| Member::plain(dir).flag("--console-login=off").started());
    let mut browsers = open.each_ref().map(Browser::new);
    let found = find_difference(&document, &mut browsers, &mut rng, false);
    assert_eq!(found, None, "data leaked without a login");
}
