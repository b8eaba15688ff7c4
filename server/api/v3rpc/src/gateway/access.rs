//! etcd's `Host` and `Origin` checks: DNS rebinding protection and CORS.

use std::net::IpAddr;

use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header, uri::Authority,
};

use super::reply::{self, ReplyBody};
use crate::options::{ANY, Access, SAME_ORIGIN};

impl Access {
    /// Returns a rejection if the request's host is not on the whitelist, which indicates a DNS rebinding attack.
    pub(super) fn reject_host<B>(&self, request: &Request<B>) -> Option<Response<ReplyBody>> {
        let host = host_name(request);
        if allows(&self.hosts, &host) {
            return None;
        }

        tracing::warn!(
            host,
            "rejecting HTTP request to prevent DNS rebinding attacks"
        );
        let text = misdirected(&host);
        Some(reply::text(StatusCode::MISDIRECTED_REQUEST, &text))
    }

    /// Returns a rejection if `--cors` includes `same-origin`, and a browser has sent this plaintext request for a foreign page.
    ///
    /// CORS alone hides only the response. And a page whose name its owner has rebound to this host counts as the same origin,
    /// so the host must not be a name that an attacker's name server could control.
    pub(super) fn reject_foreign_page<B>(
        &self,
        request: &Request<B>,
    ) -> Option<Response<ReplyBody>> {
        let headers = request.headers();
        if !self.origins.iter().any(|origin| origin == SAME_ORIGIN) || !is_from_browser(headers) {
            return None;
        }

        let host = host_name(request);
        if host != "localhost" && host.parse::<IpAddr>().is_err() && !self.hosts.contains(&host) {
            let text = misdirected(&host);
            return Some(reply::text(StatusCode::MISDIRECTED_REQUEST, &text));
        }

        let is_foreign =
            is_cross_site(false, request.uri(), headers) && !self.lists_origin(headers);
        let text = "kvorum: cross-site requests are not allowed: add the origin to --cors";
        is_foreign.then(|| reply::text(StatusCode::FORBIDDEN, text))
    }

    /// Returns `true` if `--cors` names the request's origin. The default, `*`, names none.
    pub(super) fn lists_origin(&self, headers: &HeaderMap) -> bool {
        let origin = headers.get(header::ORIGIN);
        origin.is_some_and(|origin| {
            self.origins
                .iter()
                .any(|listed| listed != ANY && origin == listed)
        })
    }

    /// Returns the CORS headers for the request's origin, if it is allowed.
    pub(super) fn cors(&self, headers: &HeaderMap) -> Option<[(HeaderName, HeaderValue); 3]> {
        let is_allowed = |origin: &&HeaderValue| {
            let origin = origin.to_str();
            origin.is_ok_and(|origin| allows(&self.origins, origin))
        };
        let origin = if allows(&self.origins, ANY) {
            HeaderValue::from_static(ANY)
        } else {
            headers.get(header::ORIGIN).filter(is_allowed)?.clone()
        };

        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let names = HeaderValue::from_static("accept, content-type, authorization");
        Some([
            (header::ACCESS_CONTROL_ALLOW_METHODS, methods),
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, names),
        ])
    }
}

/// Over plain HTTP, a browser's GET request to the page's own origin has neither `Origin` nor `Sec-Fetch-Site`.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    headers.contains_key(header::ORIGIN)
        || headers.contains_key("sec-fetch-site")
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Returns `true` if a browser sent the request for a page of another origin.
pub(super) fn is_cross_site(is_tls: bool, uri: &Uri, headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = uri.authority().map(Authority::as_str).or(host);
    let scheme = if is_tls { "https" } else { "http" };
    let own = host.map(|host| format!("{scheme}://{host}"));
    let is_own = |origin: &HeaderValue| {
        own.as_ref()
            .is_some_and(|own| origin.as_bytes().eq_ignore_ascii_case(own.as_bytes()))
    };

    // Browsers omit `Origin` from navigations and simple GET requests, but mark them with this header.
    let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
    matches!(site, Some(b"cross-site" | b"same-site"))
        || !headers.get_all(header::ORIGIN).iter().all(is_own)
}

/// Rejects a client whose certificate has a user name, which the gateway would ignore. The text is etcd's.
pub(super) fn reject_common_name() -> Response<ReplyBody> {
    let text = "CommonName of client sending a request against gateway will be ignored and not used as expected";
    reply::text(StatusCode::BAD_REQUEST, text)
}

fn allows(list: &[String], value: &str) -> bool {
    list.is_empty() || list.iter().any(|known| known == ANY || known == value)
}

/// Returns the request's host without the port.
fn host_name<B>(request: &Request<B>) -> String {
    let header = request
        .headers()
        .get(header::HOST)
        .and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = request.uri().authority().or(header.as_ref());
    let host = authority.map(Authority::host).unwrap_or_default();
    host.trim_matches(['[', ']']).to_owned()
}

fn misdirected(host: &str) -> String {
    format!(
        "\nkvorum received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n  \
         - e.g. kvorum --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        let owned = |list: &[&str]| list.iter().map(|item| (*item).to_owned()).collect();
        Access {
            gateway: true,
            origins: owned(origins),
            hosts: owned(hosts),
        }
    }

    fn request(host: &str) -> Request<()> {
        let builder = Request::builder().uri("/v3/kv/range");
        builder.header("host", host).body(()).expect("a request")
    }

    #[test]
    fn host_name_strips_port() {
        for (host, name) in [
            ("localhost:2379", "localhost"),
            ("localhost", "localhost"),
            ("127.0.0.1:1", "127.0.0.1"),
            ("[::1]:2379", "::1"),
            ("[::1]", "::1"),
            ("a:b:c", ""),
            ("", ""),
        ] {
            assert_eq!(host_name(&request(host)), name, "{host}");
        }
    }

    #[test]
    fn rejects_unlisted_host() {
        let access = access(&["*"], &["localhost"]);
        assert!(access.reject_host(&request("localhost:9")).is_none());
        let rejection = access
            .reject_host(&request("evil.example:9"))
            .expect("rejected");
        assert_eq!(rejection.status(), 421);
        assert!(
            self::access(&[], &[])
                .reject_host(&request("any"))
                .is_none()
        );
        assert!(Access::default().reject_host(&request("any")).is_none());
    }

    #[test]
    fn cors_allows_only_listed_origins() {
        let mut headers = HeaderMap::new();
        let origin = |access: &Access, headers: &HeaderMap| {
            access.cors(headers).map(|cors| cors[1].1.clone())
        };
        assert_eq!(origin(&Access::default(), &headers).expect("all"), "*");

        let item = access(&["https://a.example"], &["*"]);
        assert_eq!(origin(&item, &headers), None);
        headers.insert("origin", HeaderValue::from_static("https://a.example"));
        assert_eq!(
            origin(&item, &headers).expect("listed"),
            "https://a.example"
        );

        headers.insert("origin", HeaderValue::from_static("https://b.example"));
        assert_eq!(origin(&item, &headers), None);
    }
}
