//! HTTP access to the client listeners: permitted hosts and origins, and the JSON gateway.

use kvorum_v3rpc::Access;

use super::options;
use super::parser::{ConfigParser, split};

/// Value that stands for all hosts or origins.
const ANY: &str = "*";

/// Parses the three settings.
pub(super) fn read(reader: &mut ConfigParser) -> Option<Access> {
    let gateway = reader.flag(options::ENABLE_GRPC_GATEWAY);
    let origins = reader.read(options::CORS, |text| split(text).map(origin).collect());
    let hosts = reader.read(options::HOST_WHITELIST, |text| {
        Ok(split(text).map(str::to_owned).collect::<Vec<_>>())
    });

    // An invalid name matches no request.
    if let Some(reason) = hosts.iter().flatten().find_map(|name| host(name).err()) {
        reader.tolerate(options::HOST_WHITELIST, &reason);
    }

    Some(Access {
        gateway: gateway?,
        origins: origins?,
        hosts: hosts?,
    })
}

/// Normalizes an origin to the form that browsers send: scheme and host, and the port unless it is the default.
fn origin(text: &str) -> Result<String, String> {
    if text == ANY {
        return Ok(ANY.to_owned());
    }

    let host = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"))
        .ok_or_else(|| {
            format!("{text:?} is no origin: write `{ANY}`, or one such as https://app.example")
        })?;
    if host.is_empty() || host.contains(['/', '?', '#', '@']) || !is_printable(host) {
        return Err(format!(
            "{text:?} is no origin: use only a scheme, a host and a port"
        ));
    }

    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, String> {
    if text.contains('/') || !is_printable(text) {
        return Err(format!(
            "{text:?} is no host name: write it as in a URL, without scheme and port"
        ));
    }
    if text
        .rsplit_once(':')
        .is_some_and(|(name, _)| !name.contains(':'))
    {
        return Err(format!("{text:?} has a port: write the name alone"));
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
    fn origins_are_what_browsers_send() {
        for good in [
            "*",
            "http://a.example",
            "https://a.example:8443",
            "http://[::1]:80",
        ] {
            assert_eq!(origin(good), Ok(good.to_owned()));
        }
        for (bad, part) in [
            ("a.example", "is no origin: write `*`"),
            ("ftp://a", "is no origin: write `*`"),
            ("https://", "use only a scheme"),
            ("https://a/", "use only a scheme"),
            ("https://u@a", "use only a scheme"),
        ] {
            let text = origin(bad).expect_err(bad);
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn hosts_are_names_alone() {
        for good in ["*", "localhost", "127.0.0.1", "::1"] {
            assert_eq!(host(good), Ok(good.to_owned()));
        }
        for (bad, part) in [
            ("http://a", "is no host name"),
            ("a b", "is no host name"),
            ("localhost:2379", "has a port"),
        ] {
            let text = host(bad).expect_err(bad);
            assert!(text.contains(part), "{text}");
        }
    }
}
