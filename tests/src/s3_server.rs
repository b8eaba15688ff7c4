//! An S3 server with the bucket `b`, in which a test replaces responses with those of a provider.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// A status and a body.
pub type Response = (u16, Vec<u8>);
type Intercept = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

pub struct Request {
    pub method: String,
    pub key: String,
    pub query: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

#[derive(Default)]
pub struct Bucket {
    /// Contents by key. Listings have the keys as they are here, so a test must escape them for XML.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The parts of each open upload.
    pub uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    pub connections: usize,
    pub requests: usize,
    /// Delay of each response. A new connection takes two more, as TCP and TLS would.
    pub round_trip: Duration,
    intercept: Option<Intercept>,
}

/// Runs until the process exits.
pub struct S3Server {
    url: String,
    bucket: Arc<Mutex<Bucket>>,
}

impl S3Server {
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let bucket = Arc::<Mutex<Bucket>>::default();

        let shared = Arc::clone(&bucket);
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let bucket = Arc::clone(&shared);
                bucket.lock().connections += 1;
                thread::spawn(move || serve(&socket, &bucket));
            }
        });
        Self { url, bucket }
    }

    /// Returns the variables that lead kvorum to this server.
    pub fn environment(&self) -> [(&str, &str); 3] {
        [
            ("AWS_ENDPOINT_URL", self.url.as_str()),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]
    }

    pub fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock()
    }

    /// From now on, the bucket gets only the requests for which `respond` returns `None`.
    pub fn intercept(&self, respond: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.bucket().intercept = Some(Box::new(respond));
    }
}

pub fn error(status: u16, code: &str, message: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    (status, body.into_bytes())
}

fn serve(mut socket: &TcpStream, bucket: &Mutex<Bucket>) -> Option<()> {
    let wait_round_trips = |count: u32| {
        let round_trip = bucket.lock().round_trip;
        thread::sleep(count * round_trip);
    };
    wait_round_trips(2);

    let mut reader = BufReader::new(socket);
    loop {
        let request = read_request(&mut reader)?;
        wait_round_trips(1);
        let (status, body) = bucket.lock().respond(&request);

        let head = format!(
            "HTTP/1.1 {status} -\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let body: &[u8] = if request.method == "HEAD" { &[] } else { &body };
        socket.write_all(&[head.as_bytes(), body].concat()).ok()?;
    }
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> Option<Request> {
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    // The slash is the only escaped character in kvorum's requests.
    let first = lines.next()?.replace("%2F", "/");
    let headers = lines.map_while(|line| {
        let (name, value) = line.split_once(": ")?;
        Some((name.to_lowercase(), value.to_owned()))
    });
    let headers = BTreeMap::from_iter(headers);

    let mut words = first.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = query.split('&').map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (name.to_owned(), value.to_owned())
    });

    let length = headers.get("content-length");
    let mut body = vec![0; length.map_or(Some(0), |length| length.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    Some(Request {
        method: method.to_owned(),
        key: path.strip_prefix("/b/").unwrap_or_default().to_owned(),
        query: query.collect(),
        headers,
        body,
    })
}

impl Bucket {
    fn respond(&mut self, request: &Request) -> Response {
        self.requests += 1;
        if let Some(response) = self.intercept.as_mut().and_then(|respond| respond(request)) {
            return response;
        }

        let Request { key, query, .. } = request;
        let body = if query.contains_key("list-type") {
            self.list(query)
        } else if query.contains_key("delete") {
            self.delete(&String::from_utf8_lossy(&request.body))
        } else if query.contains_key("uploads") {
            let id = self.requests.to_string();
            self.uploads.insert(id.clone(), BTreeMap::new());
            format!("<Result><UploadId>{id}</UploadId></Result>")
        } else if let Some(id) = query.get("uploadId") {
            return self.continue_upload(id, request);
        } else if request.method == "PUT" {
            self.objects.insert(key.clone(), request.body.clone());
            String::new()
        } else {
            let found = self.objects.get(key).map(|content| (200, content.clone()));
            return found.unwrap_or_else(|| error(404, "NoSuchKey", ""));
        };
        (200, body.into_bytes())
    }

    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let parameter = |name: &str| query.get(name).map_or("", String::as_str);
        let prefix = parameter("prefix");

        let mut rows = Vec::new();
        for (key, content) in &self.objects {
            let rest = key.strip_prefix(prefix);
            let Some(rest) = rest.filter(|_| key.as_str() > parameter("start-after")) else {
                continue;
            };
            rows.push(match rest.split_once('/') {
                Some((folder, _)) if query.contains_key("delimiter") => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                _ => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2027-01-01T00:00:00Z</LastModified></Contents>",
                    content.len()
                ),
            });
        }
        rows.sort();
        rows.dedup();
        format!("<ListBucketResult>{}</ListBucketResult>", rows.concat())
    }

    fn delete(&mut self, body: &str) -> String {
        let mut deleted = String::new();
        let keys = body.split("<Key>").skip(1);
        for (key, _) in keys.filter_map(|rest| rest.split_once('<')) {
            self.objects.remove(key);
            deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        format!("<DeleteResult>{deleted}</DeleteResult>")
    }

    fn continue_upload(&mut self, id: &str, request: &Request) -> Response {
        let Some(mut parts) = self.uploads.remove(id) else {
            return error(404, "NoSuchUpload", "");
        };

        if let Some(number) = request.query.get("partNumber") {
            parts.insert(number.parse().expect("a number"), request.body.clone());
            self.uploads.insert(id.to_owned(), parts);
        } else if request.method == "POST" {
            let content = parts.into_values().flatten().collect();
            self.objects.insert(request.key.clone(), content);
        }
        (200, b"<Result><ETag>1</ETag></Result>".to_vec())
    }
}
