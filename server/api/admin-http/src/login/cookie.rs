//! The session cookie.

use axum::http::{HeaderMap, HeaderValue, header};

/// Name and attributes of a cookie.
pub(crate) struct Cookie {
    pub(crate) name: String,
    attributes: &'static str,
}

impl Cookie {
    /// Describes the session cookie. Over TLS, the `__Host-` prefix binds it to this host. Browsers reject that prefix
    /// over plain HTTP, which is used for loopback and tests.
    ///
    /// Browsers send a cookie to every port of its host. Two clusters behind SSH tunnels on `localhost` would therefore
    /// overwrite each other's cookie, unless its name ends with a `cluster_tag` that differs between them.
    pub(crate) fn session(https: bool, cluster_tag: &str) -> Self {
        if https {
            Self {
                name: format!("__Host-kvorum-{cluster_tag}"),
                attributes: "Path=/; Secure; HttpOnly; SameSite=Strict",
            }
        } else {
            Self {
                name: format!("kvorum-session-{cluster_tag}"),
                attributes: "Path=/; HttpOnly; SameSite=Strict",
            }
        }
    }

    /// Returns the unverified cookie value. Returns `None` if it occurs twice, because one copy must have been
    /// injected.
    pub(crate) fn read<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let lines = headers.get_all(header::COOKIE).iter();
        let pairs = lines
            .filter_map(|line| line.to_str().ok())
            .flat_map(|line| line.split(';'));
        let mut values = pairs.filter_map(|pair| {
            let (name, value) = pair.trim().split_once('=')?;
            (name == self.name).then_some(value)
        });
        let value = values.next()?;
        values.next().is_none().then_some(value)
    }

    /// Returns the header that sets the cookie. It has no expiry attribute, because the server enforces session expiry.
    pub(crate) fn set(&self, value: &str) -> Option<HeaderValue> {
        let mut header =
            HeaderValue::try_from(format!("{}={value}; {}", self.name, self.attributes)).ok()?;
        header.set_sensitive(true);
        Some(header)
    }

    /// Returns the header that deletes the cookie.
    pub(crate) fn clear(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{}=; Max-Age=0; {}", self.name, self.attributes)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> bool {
        let mut headers = HeaderMap::new();
        for line in lines {
            let value = HeaderValue::from_str(line).expect("a header");
            headers.append(header::COOKIE, value);
        }
        Cookie::session(true, "0a").read(&headers).is_some()
    }

    #[test]
    fn rejects_duplicate_cookie() {
        let id = format!("__Host-kvorum-0a={}", "a1".repeat(32));
        assert!(read(&[&id]));
        assert!(read(&[&format!("theme=dark; {id}; x=y")]));
        assert!(!read(&[&id, &id]));
        assert!(!read(&[&format!("{id}; {id}")]));
        assert!(!read(&[&id.replace('=', "-browser=")]));
        assert!(!read(&[&format!("kvorum-session-0a={}", "a1".repeat(32))]));
        assert!(!read(&[]));
    }
}
