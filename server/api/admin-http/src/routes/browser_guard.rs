//! Middleware of the console's port: checks every request (host, origin, session, access rule) and sets the security headers.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::get;
use kvorum_admin_api::ErrorCode;
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_net::ConnectionSlot;
use kvorum_pki::acme::AcmeStatus;
use kvorum_types::Timestamp;
use tokio::sync::watch;

use super::access::{authorize, method_not_allowed, rejection};
use super::{static_files, table};
use crate::error;
use crate::login::{ConsoleCaller, Gate};
use crate::options::ConsoleOptions;
use crate::state::ConsoleState;
use crate::web::json_body::is_json;

/// Permits only the console's own scripts, styles and connections, and the compilation of its WebAssembly.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; \
     img-src 'self' data:; font-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
     frame-ancestors 'none'";
/// HSTS header, for names with a public certificate only: it applies to every port of the host, and would lock out
/// browsers that do not trust the cluster CA.
const STRICT_TRANSPORT: &str = "max-age=2592000";
const REQUEST_ID: &str = "x-request-id";
/// Header that marks requests from the console's page. Forms cannot set it, and CORS blocks it for other sites.
const CSRF_HEADER: &str = "x-kvorum";

/// Host names and addresses that this console serves.
#[derive(Debug)]
pub(crate) struct AllowedHosts {
    names: Vec<String>,
    addresses: Vec<IpAddr>,
    advertised_origin: Option<String>,
    next_request: AtomicU64,
}

impl AllowedHosts {
    pub(crate) fn new(options: &ConsoleOptions) -> Self {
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
            advertised_origin: options.advertised_origin.clone(),
            // IDs do not collide across restarts, because a process serves less than one request per nanosecond.
            next_request: AtomicU64::new(now.as_nanos() as u64),
        }
    }

    /// A proxy may change the scheme, the host and the port, so its origin cannot be derived from the request.
    fn is_advertised(&self, origin: &str) -> bool {
        self.advertised_origin.as_deref() == Some(origin)
    }

    /// Returns `true` if `authority` (`host` or `host:port`) names this console. The address that the client connected
    /// to is also accepted, as another site cannot rebind an address.
    pub(crate) fn allow(&self, authority: &str, local_address: Option<IpAddr>) -> bool {
        let Some(host) = host_of(authority) else {
            return false;
        };

        let host = host.to_ascii_lowercase();
        let advertised = self.advertised_origin.as_deref();
        if advertised.and_then(|origin| host_of(origin.strip_prefix("https://")?)) == Some(&host) {
            return true;
        }

        if let Ok(address) = host.parse::<IpAddr>() {
            let local_address = local_address.map(|local_address| local_address.to_canonical());
            return address.is_loopback()
                || self.addresses.contains(&address)
                || local_address == Some(address.to_canonical());
        }

        let host = host.strip_suffix('.').unwrap_or(&host);
        host == "localhost" || self.names.iter().any(|name| name_matches(name, host))
    }
}

/// Returns `true` if a certificate name, which may begin with `*.`, matches this host.
fn name_matches(name: &str, host: &str) -> bool {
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
    public: Option<watch::Receiver<AcmeStatus>>,
}

/// Returns the router for browsers: the API behind the guard, and the static files.
pub(crate) fn router(console: Arc<ConsoleState>, options: ConsoleOptions) -> Router {
    let guard = RequestGuard {
        hosts: AllowedHosts::new(&options),
        gate: Arc::clone(&console.gate),
        https: options.https,
        public: options.public,
    };
    table::router(console)
        .fallback_service(get(static_files::serve))
        .layer(from_fn_with_state(Arc::new(guard), guard_request))
}

async fn guard_request(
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
    let admission = guard.gate.member.admission();
    let mut response = match guard.admit(&mut request) {
        Ok(()) => admission.scope(next.run(request)).await,
        Err(error) => rejection(error, &path, &id),
    };
    if let Some(error) = response.extensions_mut().remove::<AdminError>() {
        if matches!(error.code, ErrorCode::Internal | ErrorCode::Unavailable) {
            tracing::warn!(request_id = %id, %path, error = %error.message, "admin request failed");
        }
        response = error::response(error, &id);
    }

    add_security_headers(response.headers_mut(), &id);
    if strict {
        let strict = HeaderValue::from_static(STRICT_TRANSPORT);
        response
            .headers_mut()
            .insert(header::STRICT_TRANSPORT_SECURITY, strict);
    }

    response
}

impl RequestGuard {
    /// Rejects cross-site requests and those without the required session. Attaches the
    /// [`ConsoleCaller`] to accepted requests.
    fn admit(&self, request: &mut Request) -> Result<(), AdminError> {
        let peer = request
            .extensions()
            .get::<ConnectionInfo>()
            .cloned()
            .unwrap_or_default();
        let authority = self.host(request, &peer)?;
        let path = request.uri().path();
        if path != "/admin" && !path.starts_with("/admin/") {
            return check_static_request(request.method(), request.uri().path());
        }
        if self.is_cross_site(request.headers(), &peer) {
            return Err(AdminError::new(
                ErrorCode::HostNotAllowed,
                "cross-site requests are not allowed; behind a proxy, set advertise-console-url to the URL in the browser",
            ));
        }

        let caller = self.gate.caller(request.headers(), &peer);
        authorize(request.method(), path, &caller)?;
        if !request.method().is_safe() {
            self.check_csrf(request.headers(), &authority)?;
        }
        if matches!(
            caller,
            ConsoleCaller::SignedIn(_) | ConsoleCaller::Idle(_) | ConsoleCaller::Administrator(..)
        ) && let Some(slot) = request.extensions().get::<ConnectionSlot>()
        {
            slot.authenticate();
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
            .and_then(|host| host.to_str().ok())
            .and_then(host_of)
            .unwrap_or_default();
        let public = public.borrow();
        let mut names = public.names.iter();
        names.any(|name| name.eq_ignore_ascii_case(host))
            && public
                .not_after
                .is_some_and(|expires| expires > Timestamp::now())
    }

    fn scheme(&self) -> &'static str {
        if self.https { "https://" } else { "http://" }
    }

    /// Returns the request's host after checking that it names this console.
    fn host(&self, request: &Request, peer: &ConnectionInfo) -> Result<String, AdminError> {
        let mut hosts = request.headers().get_all(header::HOST).iter();
        let first = hosts.next();
        let second = hosts.next();
        let authority = request
            .uri()
            .authority()
            .map(|authority| authority.as_str())
            .or_else(|| first?.to_str().ok())
            .unwrap_or_default();
        if second.is_some() || !self.hosts.allow(authority, peer.local_address) {
            let host = host_of(authority).unwrap_or(authority);
            return Err(AdminError::new(
                ErrorCode::HostNotAllowed,
                format!(
                    "host {host:?} is not allowed; set advertise-console-url to the URL in the browser"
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
                || origin.is_some_and(|origin| self.hosts.is_advertised(origin))
        };
        let mut origins = headers.get_all(header::ORIGIN).iter();
        matches!(site, Some(b"cross-site" | b"same-site")) || origins.any(|origin| !is_own(origin))
    }

    /// Checks that a change comes from the console's own page: it must have the CSRF header, the console's origin and a
    /// JSON content type.
    fn check_csrf(&self, headers: &HeaderMap, authority: &str) -> Result<(), AdminError> {
        let forbidden = |message: &str| Err(AdminError::new(ErrorCode::Forbidden, message));
        if headers.get(CSRF_HEADER).map(HeaderValue::as_bytes) != Some(b"1") {
            return forbidden("changes require the header X-Kvorum: 1");
        }

        let expected_origin = format!("{}{authority}", self.scheme());
        let mut origins = headers.get_all(header::ORIGIN).iter();
        let origin = origins.next();
        let second = origins.next();
        let origin = origin.and_then(|origin| origin.to_str().ok());
        if second.is_some()
            || !origin.is_some_and(|origin| {
                origin.eq_ignore_ascii_case(&expected_origin) || self.hosts.is_advertised(origin)
            })
        {
            return forbidden("changes require an Origin header with this console's URL");
        }

        let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
        if site.is_some_and(|site| site != b"same-origin") {
            return forbidden("changes are accepted only from this console's own pages");
        }
        if !is_json(headers) {
            return Err(AdminError::new(
                ErrorCode::UnsupportedMediaType,
                "changes require Content-Type: application/json",
            ));
        }

        Ok(())
    }
}

/// Permits only reads of static files, which are public because they contain no data.
fn check_static_request(method: &Method, path: &str) -> Result<(), AdminError> {
    if matches!(*method, Method::GET | Method::HEAD) {
        Ok(())
    } else {
        Err(method_not_allowed(path))
    }
}

fn add_security_headers(headers: &mut HeaderMap, request_id: &str) {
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
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_address_byte = |byte: u8| byte.is_ascii_hexdigit() || b":.".contains(&byte);
    let is_valid_host = if authority.starts_with('[') {
        host.bytes().all(is_address_byte)
    } else {
        host.bytes().all(is_name_byte)
    };

    let port = rest.strip_prefix(':').unwrap_or(rest);
    let is_valid_port =
        (rest.is_empty() || rest.starts_with(':')) && port.bytes().all(|b| b.is_ascii_digit());
    (is_valid_host && is_valid_port && !host.is_empty()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_configured_names_and_local_address() {
        let options = ConsoleOptions {
            host_names: vec!["Node1.example".into(), "*.wild.example".into()],
            ..ConsoleOptions::default()
        };
        let hosts = AllowedHosts::new(&options);
        let local_address = Some("::ffff:192.0.2.7".parse().expect("an address"));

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
            assert_eq!(hosts.allow(host, local_address), allowed, "{host}");
        }

        assert!(!hosts.allow("192.0.2.7", None));
    }
}
