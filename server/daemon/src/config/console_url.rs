//! The console's URL behind a reverse proxy.

use kvorum_admin_http::Login;
use kvorum_core::membership::PeerUrl;
use kvorum_settings::ADVERTISE_CONSOLE_URL;

use super::parser::ConfigParser;

/// Returns the URL as browsers send it in the `Origin` header, if it is set.
pub(crate) fn read(parser: &mut ConfigParser, login: Option<Login>) -> Option<String> {
    parser.read(ADVERTISE_CONSOLE_URL, |text| {
        if login == Some(Login::Off) {
            return Err("a console without login must not be reachable from other hosts; add --console-login required".into());
        }
        origin(text).ok_or_else(|| "expected https://HOST or https://HOST:PORT, without a path".into())
    })
}

fn origin(text: &str) -> Option<String> {
    let text = text.trim_end_matches('/').to_ascii_lowercase();
    let url = PeerUrl::parse(&text)
        .or_else(|_| PeerUrl::parse(&format!("{text}:443")))
        .ok()
        .filter(|url| url.is_https && !url.is_unix)?;
    Some(url.to_string().trim_end_matches(":443").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_like_a_browser() {
        for (text, expected) in [
            ("https://KV.example/", Some("https://kv.example")),
            ("https://kv.example:443", Some("https://kv.example")),
            ("https://kv.example:8443", Some("https://kv.example:8443")),
            ("https://[fd00::1]", Some("https://[fd00::1]")),
            ("https://kv.example/console", None),
            ("https://*.example", None),
            ("http://kv.example", None),
            ("kv.example", None),
        ] {
            assert_eq!(origin(text).as_deref(), expected, "{text}");
        }
    }
}
