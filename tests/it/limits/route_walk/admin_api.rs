//! Walks the route table of the admin API, as its OpenAPI document has it, on all three listeners.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kvorum_tests::http;
use kvorum_tests::until::within;
use serde_json::{Map, Value, json};

use super::site::MeasuredMember;
use super::stores::{FOLDER, Store};

const PASSWORD: &str = "vier gelbe Kaehne";
/// All callers wait for each other's requests.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    RootOnSocket,
    RootOnClientPort,
    ApplicationOnClientPort,
    UserOnConsole,
}

const CALLERS: [Caller; 4] = [
    Caller::RootOnSocket,
    Caller::RootOnClientPort,
    Caller::ApplicationOnClientPort,
    Caller::UserOnConsole,
];
const CALLS_PER_CALLER: usize = 2;

/// A request for one row of the route table.
struct Request {
    /// Method and path, with the query.
    line: String,
    body: String,
}

struct Walk {
    site: MeasuredMember,
    /// The OpenAPI document.
    document: Value,
    console_address: String,
    cookie: String,
}

impl Walk {
    async fn start(store: Store) -> Self {
        let site = MeasuredMember::start(store).await;
        let member = &site.member;
        member.run_ok(&["user", "add", "viewer", "--new-user-password", PASSWORD]);
        member.run_ok(&["role", "add", "viewer"]);
        member.run_ok(&[
            "role",
            "grant-permission",
            "viewer",
            "--prefix",
            "readwrite",
            "/a/",
        ]);
        member.run_ok(&["user", "grant-role", "viewer", "viewer"]);

        let mut walk = Self {
            document: member.admin("GET /admin/v1/openapi.json", None).body,
            console_address: member.console_url().replace("http://", ""),
            cookie: String::new(),
            site,
        };
        let login = json!({"user": "viewer", "password": PASSWORD}).to_string();
        let stream = TcpStream::connect(&walk.console_address).expect("the console listens");
        let headers = walk.headers(Caller::UserOnConsole);
        let headers: Vec<&str> = headers.lines().collect();
        let response = http::request(stream, "POST /admin/v1/login", &headers, &login);
        walk.cookie = response
            .expect("a response")
            .cookie()
            .expect("a session")
            .to_owned();
        walk
    }

    /// Returns a request for each route with this method. Each selects as much of the store as it can.
    fn requests(&self, method: &str) -> Vec<Request> {
        let paths = self.document["paths"].as_object().expect("a map");
        let operations = paths
            .iter()
            .filter_map(|(path, methods)| Some((path, methods.get(method)?)));

        let request = |(path, operation): (&String, &Value)| Request {
            line: format!("{} {path}?{}", method.to_uppercase(), self.query(operation)),
            body: self.body(path, &operation["requestBody"]),
        };
        operations.map(request).collect()
    }

    fn query(&self, operation: &Value) -> String {
        let filled = &self.site.filled;
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let parameters: Vec<&Value> = parameters.filter(|it| it["in"] == "query").collect();
        let has = |name: &str| parameters.iter().any(|parameter| parameter["name"] == name);

        let pairs = parameters.iter().filter_map(|parameter| {
            let name = parameter["name"].as_str()?;
            let value = match name {
                "prefix" => FOLDER.to_owned(),
                "key" if !has("prefix") => filled.key.clone(),
                "revision" if !has("unix_s") => filled.revision.to_string(),
                "unix_s" => kvorum_types::Timestamp::now().unsigned_s().to_string(),
                "limit" => parameter["schema"].get("maximum")?.to_string(),
                "span_s" => "3600".to_owned(),
                "text" => "a".to_owned(),
                "user" => "app".to_owned(),
                "values" => "true".to_owned(),
                _ if parameter["required"] == true => "1".to_owned(),
                _ => return None,
            };
            Some(format!("{name}={value}"))
        });
        pairs.collect::<Vec<_>>().join("&")
    }

    fn body(&self, path: &str, description: &Value) -> String {
        match description["content"].get("application/json") {
            _ if description.is_null() => String::new(),
            Some(json) if !path.ends_with("/import") => self.value("", &json["schema"]).to_string(),
            _ => {
                let line = |number| {
                    let key = STANDARD.encode(format!("{FOLDER}{number}"));
                    json!({"key": key, "value": "dnZ2".repeat(300_000)}).to_string() + "\n"
                };
                (0..4).map(line).collect()
            }
        }
    }

    /// Returns a value for a field of a body.
    fn value(&self, name: &str, schema: &Value) -> Value {
        let filled = &self.site.filled;
        let bytes = |bytes: &str| json!({"base64": STANDARD.encode(bytes)});
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self.document.pointer(&reference[1..]).expect("a schema");
            return self.value(name, schema);
        }

        match (name, schema["type"].as_str()) {
            ("key", _) => bytes("/a/copy/"),
            ("prefix", _) => bytes(FOLDER),
            ("value", _) => bytes(&"v".repeat(1_400_000)),
            ("source", _) => json!({"copy": bytes(FOLDER)}),
            ("id", _) => json!(format!("{:x}", filled.lease)),
            ("revision" | "expected_revision", _) => json!(filled.revision),
            (_, Some("object")) => {
                let properties = schema["properties"].as_object().into_iter().flatten();
                let required = schema["required"].as_array().cloned().unwrap_or_default();
                let fields = properties
                    .filter(|(name, _)| required.contains(&json!(name)) || *name == "is_prefix")
                    .map(|(name, schema)| (name.clone(), self.value(name, schema)));
                fields.collect::<Map<_, _>>().into()
            }
            (_, Some("array")) => json!([]),
            (_, Some("boolean")) => json!(true),
            (_, Some("integer")) => json!(1),
            // Valid as a name, and on this host if a route takes it for an address.
            _ => json!("localhost"),
        }
    }

    fn headers(&self, caller: Caller) -> String {
        let common = "Content-Type: application/json\r\nAccept-Encoding: gzip\r\nX-Kvorum: 1\r\n";
        let (host, cookie) = (&self.console_address, &self.cookie);
        match caller {
            Caller::UserOnConsole => {
                format!("{common}Host: {host}\r\nOrigin: http://{host}\r\nCookie: {cookie}\r\n")
            }
            _ => format!("{common}Host: localhost\r\n"),
        }
    }

    /// Returns the status of the response, and the start of its body.
    fn call(&self, caller: Caller, request: &Request) -> io::Result<(u16, String)> {
        let Request { line, body } = request;
        let (headers, length) = (self.headers(caller), body.len());
        let text = format!(
            "{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        );

        let member = &self.site.member;
        let files = match caller {
            Caller::RootOnSocket => return exchange(member.admin_socket(), &text),
            Caller::UserOnConsole => {
                return exchange(TcpStream::connect(&self.console_address)?, &text);
            }
            Caller::RootOnClientPort => &self.site.root,
            Caller::ApplicationOnClientPort => &self.site.application,
        };
        let stream = files.connect_http1(member.address())?;
        stream.sock.set_read_timeout(Some(TIMEOUT))?;
        exchange(stream, &text)
    }

    /// Sends a request from all callers at once, and waits for the operations that it has started.
    async fn call_all(&self, request: &Request) -> Vec<(Caller, io::Result<(u16, String)>)> {
        let calls = async {
            let responses = thread::scope(|scope| {
                let callers = CALLERS.repeat(CALLS_PER_CALLER).into_iter();
                let threads: Vec<_> = callers
                    .map(|caller| scope.spawn(move || (caller, self.call(caller, request))))
                    .collect();
                let joined = threads.into_iter().map(|thread| thread.join());
                joined.map(|response| response.expect("no panic")).collect()
            });

            let idle = within(TIMEOUT, Duration::from_millis(50), || {
                let latest = self.site.member.admin("GET /admin/v1/keys/bulk", None);
                (latest.body["state"] != "running")
                    .then_some(())
                    .ok_or("running")
            });
            idle.expect("the bulk operation ends");
            responses
        };
        self.site.measure(&request.line, calls).await
    }
}

/// Sends a request, and reads the whole response unless it is an endless stream.
fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<(u16, String)> {
    // A member that rejects a request need not read all of it.
    let _ = stream.write_all(request.as_bytes());

    let mut response = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if response.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let status = http::Response::read(&head).status;
    let head = head.to_lowercase();
    if head.contains("text/event-stream") {
        return Ok((status, String::new()));
    }

    // A member may close a TLS connection without close_notify, so only the framing shows that the body is complete.
    let mut body = Vec::new();
    let _ = response.read_to_end(&mut body);
    if !head.contains(&format!("content-length: {}\r\n", body.len()))
        && !body.ends_with(b"0\r\n\r\n")
    {
        return Err(io::Error::other("the body is incomplete"));
    }
    body.truncate(300);
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}

async fn walk(store: Store) {
    let walk = Walk::start(store).await;

    // Every page opens, however faulty the store is. It may only have to wait.
    let (mut served, reads) = (0, walk.requests("get"));
    for request in &reads {
        for (caller, response) in walk.call_all(request).await {
            let context = format!("{} as {caller:?}", request.line);
            let (status, text) = response.unwrap_or_else(|error| panic!("{context}: {error}"));
            assert!(!text.contains("memory limit"), "{context}: {text}");
            served += usize::from(status == 200 && caller == Caller::RootOnSocket);
        }
    }
    assert!(served >= reads.len() * CALLS_PER_CALLER * 3 / 4, "{served}");

    // These remove what the others need, so they come last.
    let mut changes = walk.requests("post");
    let last = ["/keys/delete", "/leases/revoke", "/compactions", "/logout"];
    changes.sort_by_key(|request| last.iter().position(|path| request.line.contains(path)));
    for request in &changes {
        walk.call_all(request).await;
    }
    walk.site.assert_peak();
}

walks! {
    #[ignore = "slow tier"]
    routes_are_charged_beside_many_keys: ManyKeys,
    #[ignore = "slow tier"]
    routes_are_charged_beside_long_keys: LongKeys,
    #[ignore = "slow tier"]
    routes_are_charged_beside_large_values: LargeValues,
    #[ignore = "slow tier"]
    routes_are_charged_beside_locks: Locks,
    #[ignore = "slow tier"]
    routes_are_charged_beside_watchers: Watchers,
    #[ignore = "slow tier"]
    routes_are_charged_after_a_huge_delete: HugeDelete,
}
