//! HTTP access to the client listeners: allowed hosts and origins, and the JSON gateway.

use kvorum_settings as catalog;
use kvorum_v3rpc::{Access, SAME_ORIGIN};

use super::error::InvalidValue;
use super::parser::{ConfigParser, split};

/// Matches any host or origin.
const ANY: &str = "*";

pub(crate) fn read(parser: &mut ConfigParser) -> Option<Access> {
    let gateway = parser.flag(catalog::ENABLE_GRPC_GATEWAY);
    let origins = parser.read(catalog::CORS, |text| split(text).map(origin).collect());
    let hosts = parser.read(catalog::HOST_WHITELIST, |text| {
        Ok(split(text).map(str::to_owned).collect::<Vec<_>>())
    });

    // An invalid name matches no request.
    if let Some(reason) = hosts.iter().flatten().find_map(|name| host(name).err()) {
        parser.tolerate(catalog::HOST_WHITELIST, &reason.to_string());
    }

    Some(Access {
        gateway: gateway?,
        origins: origins?,
        hosts: hosts?,
    })
}

/// Validates an origin in the form that browsers send: scheme, host and optional port.
fn origin(text: &str) -> Result<String, InvalidValue> {
    if text == ANY || text == SAME_ORIGIN {
        return Ok(text.to_owned());
    }

    let host = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"))
        .ok_or_else(|| {
            format!(
                "invalid origin {text:?}: expected `{ANY}` or a URL such as https://app.example"
            )
        })?;
    if host.is_empty() || host.contains(['/', '?', '#', '@']) || !is_printable(host) {
        return Err(
            format!("invalid origin {text:?}: use only a scheme, a host and a port").into(),
        );
    }

    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, InvalidValue> {
    if text.contains('/') || !is_printable(text) {
        return Err(
            format!("invalid host name {text:?}: specify it without scheme and port").into(),
        );
    }
    if text
        .rsplit_once(':')
        .is_some_and(|(name, _)| !name.contains(':'))
    {
        return Err(format!("{text:?} must not have a port").into());
    }

    Ok(text.to_owned())
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_origins() {
        for good in [
            "*",
            "http://a.example",
            "https://a.example:8443",
            "http://[::1]:80",
        ] {
            assert_eq!(origin(good), Ok(good.to_owned()));
        }
        for (bad, part) in [
            ("a.example", "expected `*`"),
            ("ftp://a", "expected `*`"),
            ("https://", "use only a scheme"),
            ("https://a/", "use only a scheme"),
            ("https://u@a", "use only a scheme"),
        ] {
            let text = origin(bad).expect_err(bad).to_string();
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn validates_host_names() {
        for good in ["*", "localhost", "127.0.0.1", "::1"] {
            assert_eq!(host(good), Ok(good.to_owned()));
        }
        for (bad, part) in [
            ("http://a", "invalid host name"),
            ("a b", "invalid host name"),
            ("localhost:2379", "must not have a port"),
        ] {
            let text = host(bad).expect_err(bad).to_string();
            assert!(text.contains(part), "{text}");
        }
    }
}
