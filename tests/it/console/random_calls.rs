//! Random calls to every route that the OpenAPI document names, by each kind of user, at two members that differ only in
//! what these users may not read: an answer that differs tells something that etcdctl as the same user would not. And
//! what they may not write stays as it is.
//!
//! `KVORUM_RANDOM_CALLS` sets the number of calls for each user.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{Server, ServerOptions, TestDir};
use serde_json::{Map, Value, json};

use super::{Browser, PASSWORD, invitation, options};
use crate::support::compare::put;
use crate::support::rpc::{Duplex, Rpc};

const CALLS: u32 = 1000;
/// Names and values that differ between the members.
const HIDDEN: [&str; 2] = ["north", "south"];
/// Lease of the hidden key, hexadecimal, and the key, which has the form of a lock.
const LEASE: &str = "5ec";
/// Texts for parameters and bodies. The users know the hidden names, so that they could find out which one exists.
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
/// A signed-out user or a refused password would end the test; their routes have tests of their own.
const LEFT_OUT: [&str; 4] = ["/login", "/logout", "/password", "/setup"];
/// Figures of the whole cluster, which depend on the time and the machine, and are open to all users.
const FIGURES: [&str; 6] = ["overview", "history", "leaders", "slow", "disk", "members"];

/// Seeded random numbers.
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % bound as u64) as usize
    }

    fn of<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len())]
    }
}

/// Returns a value after a schema, and now and then any other.
fn invent(document: &Value, schema: &Value, draw: &mut Draw) -> Value {
    if let Some(reference) = schema["$ref"].as_str() {
        let schema = document.pointer(reference.trim_start_matches('#'));
        return invent(document, schema.expect("it is there"), draw);
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        return invent(document, draw.of(choices), draw);
    }
    if let Some(choices) = schema["enum"].as_array() {
        return draw.of(choices).clone();
    }

    let kind = match &schema["type"] {
        Value::Array(kinds) => draw.of(kinds).as_str(),
        kind => kind.as_str(),
    };
    match kind {
        _ if draw.below(40) == 0 => Value::Null,
        Some("object") => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            let fields = fields.map(|(name, schema)| match &**name {
                // A lease that ends during the test would not end at both members at once.
                "ttl_s" => (name.clone(), json!(99_999)),
                _ => (name.clone(), invent(document, schema, draw)),
            });
            fields.collect::<Map<_, _>>().into()
        }
        Some("array") => (0..draw.below(3))
            .map(|_| invent(document, &schema["items"], draw))
            .collect(),
        Some("integer") => json!(draw.of(&NUMBERS)),
        Some("boolean") => json!(draw.below(2) == 0),
        Some("null") => Value::Null,
        _ if schema["pattern"].is_string() => json!(draw.of(&IDS)),
        _ if schema["format"] == "byte" => json!(URL_SAFE_NO_PAD.encode(draw.of(&TEXTS))),
        _ => json!(draw.of(&TEXTS)),
    }
}

/// Returns method, target and body of a request to any route.
fn invent_call(document: &Value, draw: &mut Draw) -> [String; 3] {
    let paths = document["paths"].as_object().expect("there are paths");
    let routes = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("methods").iter();
        methods.map(move |(method, operation)| (path, method, operation))
    });
    let is_meant = |path: &str| !LEFT_OUT.iter().any(|part| path.contains(part));
    let routes: Vec<_> = routes.filter(|(path, ..)| is_meant(path)).collect();
    let (path, method, operation) = *draw.of(&routes);

    // These refuse others whatever is sent.
    if operation["description"] == "Needs the role root." && draw.below(8) > 0 {
        return invent_call(document, draw);
    }

    let mut target = format!("{path}?");
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let is_sent = parameter["required"] == true || draw.below(4) == 0;
        if parameter["in"] == "query" && is_sent {
            let value = invent(document, &parameter["schema"], draw);
            let text = value.as_str().map_or(value.to_string(), str::to_owned);
            let name = parameter["name"].as_str().expect("a name");
            target += &format!("{name}={text}&");
        }
    }

    let content = &operation["requestBody"]["content"]["application/json"];
    let body = match content.get("schema") {
        _ if method == "get" => String::new(),
        Some(schema) => invent(document, schema, draw).to_string(),
        // A file to import, whose comparison could tell what is stored.
        None => {
            let [key, value] = [(); 2].map(|()| URL_SAFE_NO_PAD.encode(draw.of(&TEXTS)));
            json!({"key": key, "value": value}).to_string()
        }
    };

    let is_stream = operation["responses"]["200"]["content"]["text/event-stream"].is_object();
    // The head of a stream says whether it would be open to the user.
    let method = if is_stream { "head" } else { method };
    [
        method.to_uppercase(),
        target.trim_end_matches(['&', '?']).to_owned(),
        body,
    ]
}

/// Sends a request, and returns what must be the same at both members. A user who writes hidden keys may see by the revision
/// what that did: etcd's API tells it with every answer.
fn send(browser: &mut Browser, [method, target, body]: &[String; 3], writes: bool) -> String {
    let answer = browser.send(method, target, body);
    assert_ne!(answer.status, 500, "{target} {body}: {}", answer.text);
    let mut told = answer.body;
    remove_times(&mut told);
    if let Some(fields) = told.as_object_mut().filter(|_| writes) {
        fields.remove("revision");
    }

    // What this call has begun must be over before the next one.
    let is_bulk = method == "POST" && target.starts_with("/admin/v1/keys/");
    while is_bulk && browser.get("/admin/v1/keys/bulk").body["state"] == "running" {}
    let is_of = |it: &&str| target.split('?').next() == Some(&format!("/admin/v1/{it}"));
    if FIGURES.iter().any(is_of) {
        told = HIDDEN.iter().any(|it| answer.text.contains(it)).into();
    }

    if told.is_null() {
        format!("{} {}", answer.status, answer.text)
    } else {
        format!("{} {told}", answer.status)
    }
}

/// Removes times, durations and the ids of requests.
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
struct Member {
    server: Server,
    root: Browser,
    _watch: Duplex<pb::WatchRequest>,
}

impl Member {
    /// Starts a member with a key, a value, a lock, a watch, a comparison and a user that have the hidden name.
    async fn start(dir: &TestDir, hidden: &str) -> Self {
        let server = options(dir).start();
        let mut root = Browser::of(&server);
        let setup = json!({"code": invitation(&server), "password": PASSWORD});
        assert_eq!(root.post("/admin/v1/setup", &setup).status, 200);

        for change in &users(hidden) {
            let answer = root.post("/admin/v1/users/change", change);
            assert_eq!(answer.status, 200, "{change}: {}", answer.body);
        }

        let rpc = Rpc::connect(&server.url()).await.expect("up");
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
        assert_eq!(compared["replaced"], 1, "{compared}");

        Self {
            server,
            root,
            _watch: watch,
        }
    }

    fn sign_in(&self, user: &str) -> Browser {
        let mut browser = Browser::of(&self.server);
        let login = json!({"user": user, "password": PASSWORD});
        let answer = browser.post("/admin/v1/login", &login);
        assert_eq!(answer.status == 200, !user.is_empty(), "{user}");
        browser
    }

    /// Returns what nobody but root may change: all but the keys under `app/` and the leases.
    fn state(&mut self) -> [Value; 3] {
        let keys = self.root.get("/admin/v1/keys/export").text;
        let keys = keys.lines().filter(|line| line.starts_with("{\"key\""));
        let keys = keys.filter(|line| !line.contains("\"YXBwL"));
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

/// Makes the same random calls at both members, until an answer differs. Returns the call with the answers then.
fn find_difference(
    document: &Value,
    [here, there]: &mut [Browser; 2],
    draw: &mut Draw,
    writes: bool,
) -> Option<String> {
    let calls = std::env::var("KVORUM_RANDOM_CALLS").ok();
    let calls = calls.and_then(|calls| calls.parse().ok()).unwrap_or(CALLS);
    (0..calls).find_map(|_| {
        let call = invent_call(document, draw);
        let first = send(here, &call, writes);
        let second = send(there, &call, writes);
        (first != second).then(|| format!("{call:?}\n{first}\n{second}"))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn nobody_learns_or_changes_what_the_roles_forbid() {
    let dirs = HIDDEN.map(|_| TestDir::new("console-random"));
    let mut members = [
        Member::start(&dirs[0], HIDDEN[0]).await,
        Member::start(&dirs[1], HIDDEN[1]).await,
    ];
    let document = members[0].root.get("/admin/v1/openapi.json").body;
    let before = members.each_mut().map(Member::state);
    let mut draw = Draw(0x9E37_79B9_7F4A_7C15);

    // The last one may write the hidden keys, but not read them.
    for user in ["", "nil", "eve", "bob", "writer"] {
        let mut browsers = members.each_ref().map(|member| member.sign_in(user));
        let found = find_difference(&document, &mut browsers, &mut draw, user == "writer");
        assert_eq!(found, None, "{user:?} learns something");
        let after = members.each_mut().map(Member::state);
        assert!(
            user == "writer" || after == before,
            "{user:?} changes something: {before:#?} {after:#?}"
        );
    }

    // Root finds what there is by reading keys.
    let mut reads = document.clone();
    let paths = reads["paths"].as_object_mut().expect("there are paths");
    paths.retain(|path, _| path.starts_with("/admin/v1/key/h") || path.ends_with("/keys"));

    let mut roots = members.each_ref().map(|member| member.sign_in("root"));
    let found = find_difference(&reads, &mut roots, &mut draw, false);
    assert!(found.is_some(), "the calls would not find a leak");

    // With authentication on, a console without a login is nobody for the store.
    for member in &mut members {
        let on = json!({"set_authentication": {"enabled": true}});
        assert_eq!(member.root.post("/admin/v1/users/change", &on).status, 200);
    }

    drop(members);
    let open = dirs.each_ref().map(|dir| {
        let options = ServerOptions::new(dir);
        options.flag("--console-login=off").start()
    });
    let mut browsers = open.each_ref().map(Browser::of);
    let found = find_difference(&document, &mut browsers, &mut draw, false);
    assert_eq!(found, None, "a console without a login tells something");
}
