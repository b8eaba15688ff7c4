//! Checks of every request (host, origin, session, access rule), and the headers of every response.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use kvorum_console_api::{ErrorCode, PublicCertificateStatus};
use kvorum_member::ConnectionInfo;
use tokio::sync::watch;

use crate::AdminOptions;
use crate::error::ApiError;
use crate::login::{Gate, is_json};
use crate::store::member::unix_s;
use crate::web::routes::{self, RouteDecision};

/// Permits only the console's own scripts, styles and connections, and the compilation of its WebAssembly.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; \
     img-src 'self' data:; font-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
     frame-ancestors 'none'";
/// HSTS header, for names with a public certificate only: it applies to every port of the host, and would lock out
/// browsers that do not trust the cluster CA.
const STRICT_TRANSPORT: &str = "max-age=2592000";
const REQUEST_ID: &str = "x-request-id";
/// Header that marks requests of the console's page. Forms cannot set it, and other sites may not.
const OWN_HEADER: &str = "x-kvorum";

/// Hosts of this console.
#[derive(Debug)]
pub(crate) struct AllowedHosts {
    names: Vec<String>,
    addresses: Vec<IpAddr>,
    next_request: AtomicU64,
}

impl AllowedHosts {
    pub(crate) fn new(options: &AdminOptions) -> Self {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let public = options
            .public
            .as_ref()
            .map(|public| public.borrow().names.clone());
        let names = options.host_names.iter().chain(public.iter().flatten());
        Self {
            names: names.map(|name| name.to_ascii_lowercase()).collect(),
            addresses: options.listen_addresses.clone(),
            // Ids of two runs of the process do not collide: a run has fewer requests than nanoseconds.
            next_request: AtomicU64::new(now.as_nanos() as u64),
        }
    }

    /// Returns `true` if `authority` (`host` or `host:port`) names this console. The address that the client connected
    /// to is also accepted, as another site cannot rebind an address.
    pub(crate) fn allow(&self, authority: &str, reached: Option<IpAddr>) -> bool {
        let Some(host) = host_of(authority) else {
            return false;
        };

        let host = host.to_ascii_lowercase();
        if let Ok(address) = host.parse::<IpAddr>() {
            let reached = reached.map(|reached| reached.to_canonical());
            return address.is_loopback()
                || self.addresses.contains(&address)
                || reached == Some(address.to_canonical());
        }

        let host = host.strip_suffix('.').unwrap_or(&host);
        host == "localhost" || self.names.iter().any(|name| covers(name, host))
    }
}

/// Returns `true` if a certificate name, which may begin with `*.`, matches this host.
fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(parent) => host
            .split_once('.')
            .is_some_and(|(label, rest)| !label.is_empty() && rest == parent),
        None => name == host,
    }
}

/// Middleware in front of all routes.
struct RequestGuard {
    hosts: AllowedHosts,
    gate: Arc<Gate>,
    https: bool,
    public: Option<watch::Receiver<PublicCertificateStatus>>,
}

/// Adds the guard to all routes.
pub(crate) fn with_guard(router: Router, gate: Arc<Gate>, options: AdminOptions) -> Router {
    let guard = RequestGuard {
        hosts: AllowedHosts::new(&options),
        gate,
        https: options.https,
        public: options.public,
    };
    router.layer(from_fn_with_state(Arc::new(guard), pass))
}

async fn pass(
    State(guard): State<Arc<RequestGuard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let id = format!(
        "{:016x}",
        guard.hosts.next_request.fetch_add(1, Ordering::Relaxed)
    );
    let path = request.uri().path().to_owned();
    let strict = guard.is_public(request.headers());
    let mut response = match guard.admit(&mut request) {
        Ok(()) => next.run(request).await,
        Err(error) => error.with_request_id(&id),
    };
    if let Some(error) = response.extensions_mut().remove::<ApiError>() {
        if matches!(error.code, ErrorCode::Internal | ErrorCode::Unavailable) {
            tracing::warn!(request_id = %id, %path, error = %error.message, "admin request failed");
        }
        response = error.with_request_id(&id);
    }

    secure(response.headers_mut(), &id);
    if strict {
        let strict = HeaderValue::from_static(STRICT_TRANSPORT);
        response
            .headers_mut()
            .insert(header::STRICT_TRANSPORT_SECURITY, strict);
    }

    response
}

impl RequestGuard {
    /// Rejects requests that another site could have sent, and those that lack a required session. Attaches the login
    /// state to accepted ones.
    fn admit(&self, request: &mut Request) -> Result<(), ApiError> {
        let peer = request.extensions().get::<ConnectionInfo>().cloned();
        let peer = peer.unwrap_or_default();
        let authority = self.host(request, &peer)?;
        let path = request.uri().path();
        if path != "/admin" && !path.starts_with("/admin/") {
            return check_static_request(request.method());
        }
        if self.is_cross_site(request.headers(), &peer) {
            return Err(ApiError::new(
                ErrorCode::HostNotAllowed,
                "requests from other sites are refused",
            ));
        }

        let caller = self.gate.caller(request.headers(), &peer);
        match routes::authorize_route(request.method(), path, &caller) {
            RouteDecision::Allow => {}
            RouteDecision::SignInFirst => {
                return Err(ApiError::new(ErrorCode::SignInRequired, "sign in first"));
            }
            RouteDecision::LoginIsOff => {
                return Err(ApiError::new(
                    ErrorCode::Forbidden,
                    "this console has no login, and this needs a user: enable the login (--console-login \
                     required), or use kvorum and etcdctl",
                ));
            }
            RouteDecision::RootOnly => {
                return Err(ApiError::new(
                    ErrorCode::Forbidden,
                    "this needs the role root: ask an administrator",
                ));
            }
            RouteDecision::NoRoute => {
                return Err(ApiError::new(
                    ErrorCode::NotFound,
                    "no such route; the API is under /admin/v1",
                ));
            }
            RouteDecision::OtherMethod(methods) => return Err(takes(methods)),
        }

        if !request.method().is_safe() {
            self.check_csrf(request.headers(), &authority)?;
        }
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(caller);
        Ok(())
    }

    /// Returns `true` if the HSTS header may be sent.
    fn is_public(&self, headers: &HeaderMap) -> bool {
        let Some(public) = self.public.as_ref().filter(|_| self.https) else {
            return false;
        };

        let host = headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok());
        let host = host.and_then(host_of).unwrap_or_default();
        let public = public.borrow();
        let mut names = public.names.iter();
        names.any(|name| name.eq_ignore_ascii_case(host))
            && public.not_after_unix_s.is_some_and(|ends| ends > unix_s())
    }

    fn scheme(&self) -> &'static str {
        if self.https { "https://" } else { "http://" }
    }

    /// Returns the host of a request, which must be this console.
    fn host(&self, request: &Request, peer: &ConnectionInfo) -> Result<String, ApiError> {
        let mut named = request.headers().get_all(header::HOST).iter();
        let first = named.next();
        let second = named.next();
        let authority = request
            .uri()
            .authority()
            .map(|authority| authority.as_str())
            .or_else(|| first?.to_str().ok())
            .unwrap_or_default();
        if second.is_some() || !self.hosts.allow(authority, peer.local_address) {
            let host = host_of(authority).unwrap_or(authority);
            return Err(ApiError::new(
                ErrorCode::HostNotAllowed,
                format!(
                    "this console does not answer for host {host:?}; add it to the console's host names"
                ),
            ));
        }

        Ok(authority.to_owned())
    }

    /// Returns `true` if the browser marks the request as coming from another site.
    fn is_cross_site(&self, headers: &HeaderMap, peer: &ConnectionInfo) -> bool {
        let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
        let is_own = |origin: &HeaderValue| {
            let origin = origin.to_str().ok();
            let authority = origin.and_then(|origin| origin.strip_prefix(self.scheme()));
            authority.is_some_and(|authority| self.hosts.allow(authority, peer.local_address))
        };
        let mut origins = headers.get_all(header::ORIGIN).iter();
        matches!(site, Some(b"cross-site" | b"same-site")) || origins.any(|origin| !is_own(origin))
    }

    /// Checks that a change comes from the console's own page: it must have the page's header, which forms cannot set
    /// and other sites may not, the console's origin, and a JSON body.
    fn check_csrf(&self, headers: &HeaderMap, authority: &str) -> Result<(), ApiError> {
        let forbidden = |what: &str| Err(ApiError::new(ErrorCode::Forbidden, what));
        if headers.get(OWN_HEADER).map(HeaderValue::as_bytes) != Some(b"1") {
            return forbidden("changes need the header X-Kvorum: 1");
        }

        let own = format!("{}{authority}", self.scheme());
        let mut origins = headers.get_all(header::ORIGIN).iter();
        let origin = origins.next();
        let second = origins.next();
        let origin = origin.and_then(|origin| origin.to_str().ok());
        if second.is_some() || !origin.is_some_and(|origin| origin.eq_ignore_ascii_case(&own)) {
            return forbidden("changes need the header Origin with this console's own address");
        }

        let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
        if site.is_some_and(|site| site != b"same-origin") {
            return forbidden("changes are taken from this console's own pages only");
        }
        if !is_json(headers) {
            return Err(ApiError::new(
                ErrorCode::NotJson,
                "changes are sent as content-type: application/json",
            ));
        }

        Ok(())
    }
}

/// Permits only reads of the page and its files, which are public as they contain no data.
fn check_static_request(method: &Method) -> Result<(), ApiError> {
    if matches!(*method, Method::GET | Method::HEAD) {
        Ok(())
    } else {
        Err(takes("GET, HEAD"))
    }
}

/// Returns the error for a method that a route does not have. `methods` are those that it has.
fn takes(methods: &'static str) -> ApiError {
    let text = format!("this route takes only {methods}");
    let mut error = ApiError::new(ErrorCode::MethodNotAllowed, text);
    error.header = Some((header::ALLOW, HeaderValue::from_static(methods)));
    error
}

fn secure(headers: &mut HeaderMap, request_id: &str) {
    let fixed = [
        (
            header::CONTENT_SECURITY_POLICY.as_str(),
            CONTENT_SECURITY_POLICY,
        ),
        (header::X_CONTENT_TYPE_OPTIONS.as_str(), "nosniff"),
        (header::REFERRER_POLICY.as_str(), "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ];
    for (name, value) in fixed {
        headers.insert(name, HeaderValue::from_static(value));
    }

    if let Ok(id) = HeaderValue::from_str(request_id) {
        headers.insert(REQUEST_ID, id);
    }
}

/// Returns the host part of `host`, `host:port` or `[address]:port`; `None` for anything else.
fn host_of(authority: &str) -> Option<&str> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let of_names = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let of_addresses = |byte: u8| byte.is_ascii_hexdigit() || b":.".contains(&byte);
    let fits = if authority.starts_with('[') {
        host.bytes().all(of_addresses)
    } else {
        host.bytes().all(of_names)
    };

    let port = rest.strip_prefix(':').unwrap_or(rest);
    let port_fits =
        (rest.is_empty() || rest.starts_with(':')) && port.bytes().all(|b| b.is_ascii_digit());
    (fits && port_fits && !host.is_empty()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_certificate_and_the_address_that_was_reached_are_this_console() {
        let options = AdminOptions {
            host_names: vec!["Node1.example".into(), "*.wild.example".into()],
            ..AdminOptions::default()
        };
        let hosts = AllowedHosts::new(&options);
        let reached = Some("::ffff:192.0.2.7".parse().expect("an address"));

        for (host, allowed) in [
            ("node1.example", true),
            ("NODE1.EXAMPLE.:2382", true),
            ("a.wild.example", true),
            ("wild.example", false),
            ("a.b.wild.example", false),
            (".wild.example", false),
            ("192.0.2.7:2382", true),
            ("192.0.2.8", false),
            ("[::ffff:192.0.2.7]", true),
            ("127.0.0.1", true),
        ] {
            assert_eq!(hosts.allow(host, reached), allowed, "{host}");
        }

        assert!(!hosts.allow("192.0.2.7", None));
    }
}
