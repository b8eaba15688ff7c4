//! Parser for `--auth-token`: `simple`, or `jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=10m`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::{Algorithm, AlgorithmFamily};
use kvorum_pki::text_file;
use kvorum_proto::parse_duration;

use super::TokenProvider;
use super::jwt::{Jwt, SIGN_METHODS};
use super::keys::KeyError;

/// Default lifetime of a JWT.
const JWT_TTL: Duration = Duration::from_secs(300);

/// Error in `--auth-token`. The text never contains the contents of a file.
#[derive(Debug, thiserror::Error)]
pub enum TokenConfigError {
    /// Unknown token type.
    #[error(
        "unknown token type {0:?}: use simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE"
    )]
    Kind(String),
    /// Unknown, repeated or malformed option.
    #[error(
        "invalid option {0:?}: use sign-method, pub-key, priv-key and ttl, each once, as name=value"
    )]
    Option(String),
    /// Missing or unknown `sign-method`.
    #[error("unknown sign-method {0:?}: use one of {SIGN_METHODS}")]
    Method(String),
    /// Invalid `ttl`.
    #[error("invalid ttl {0:?}: use a positive duration such as 10m or 1h30m")]
    Ttl(String),
    /// Unreadable key file.
    #[error("{file}: {error}")]
    File {
        /// Path of the file.
        file: String,
        /// Underlying I/O error.
        error: io::Error,
    },
    /// Invalid keys.
    #[error("{0}")]
    Key(#[from] KeyError),
}

impl TokenProvider {
    /// Parses the setting and reads the key files that it refers to.
    ///
    /// # Errors
    /// Returns an error if the token type is unknown, an option is invalid or repeated, or a key file is unreadable or
    /// has no suitable key.
    pub fn from_setting(text: &str) -> Result<Self, TokenConfigError> {
        let mut parts = text.split(',');
        match parts.next().expect("a split has at least one part") {
            "simple" => match parts.next() {
                None => Ok(Self::Simple),
                Some(option) => Err(TokenConfigError::Option(option.to_owned())),
            },
            "jwt" => Ok(Self::Jwt(Arc::new(jwt(parts)?))),
            other => Err(TokenConfigError::Kind(other.to_owned())),
        }
    }
}

fn jwt<'a>(parts: impl Iterator<Item = &'a str>) -> Result<Jwt, TokenConfigError> {
    let [mut method, mut public, mut private, mut ttl] = [None; 4];
    for part in parts {
        let invalid = || TokenConfigError::Option(part.to_owned());
        let (name, value) = part.split_once('=').ok_or_else(invalid)?;
        let slot = match name {
            "sign-method" => &mut method,
            "pub-key" => &mut public,
            "priv-key" => &mut private,
            "ttl" => &mut ttl,
            _ => return Err(invalid()),
        };
        if slot.replace(value).is_some() {
            return Err(invalid());
        }
    }

    let method = method.unwrap_or_default();
    let algorithm = method
        .parse()
        .map_err(|_| TokenConfigError::Method(method.to_owned()))?;
    let ttl = match ttl {
        None => JWT_TTL,
        Some(text) => parse_ttl(text).ok_or_else(|| TokenConfigError::Ttl(text.to_owned()))?,
    };
    let public = read(public, algorithm)?;
    let private = read(private, algorithm)?;

    Ok(Jwt::new(
        algorithm,
        public.as_deref(),
        private.as_deref(),
        ttl,
    )?)
}

fn read(file: Option<&str>, algorithm: Algorithm) -> Result<Option<Vec<u8>>, TokenConfigError> {
    let Some(file) = file else {
        return Ok(None);
    };
    let read = match algorithm.family() {
        // etcd signs with the exact bytes of such a file, and members of both kinds must accept each other's tokens.
        AlgorithmFamily::Hmac => std::fs::read(file),
        _ => text_file::read(file),
    };
    read.map(Some).map_err(|error| TokenConfigError::File {
        file: file.to_owned(),
        error,
    })
}

/// Parses a token TTL, which must be at least one second.
fn parse_ttl(text: &str) -> Option<Duration> {
    parse_duration(text).ok().filter(|ttl| ttl.as_secs() > 0)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn parses_go_durations() {
        for (text, seconds) in [
            ("10m", 600),
            ("1h30m", 5400),
            ("1.5h", 5400),
            ("45s", 45),
            ("1m0s", 60),
        ] {
            assert_eq!(
                parse_ttl(text),
                Some(Duration::from_secs(seconds)),
                "{text}"
            );
        }
        for text in ["", "0s", "10", "m", "-1m", "1m2", "99999999999h", "1ms"] {
            assert_eq!(parse_ttl(text), None, "{text}");
        }
    }

    #[test]
    fn errors_suggest_valid_syntax() {
        assert!(matches!(
            TokenProvider::from_setting("simple"),
            Ok(TokenProvider::Simple)
        ));
        for (text, expected) in [
            ("", "use simple"),
            ("none", "use simple"),
            ("simple,ttl=1m", "invalid option"),
            ("jwt", "unknown sign-method \"\""),
            ("jwt,sign-method=ES512", "use one of HS256"),
            ("jwt,sign-method=HS256,ttl=never", "10m"),
            ("jwt,sign-method=HS256,ttl=1m,ttl=2m", "each once"),
            ("jwt,sign-method=HS256,key=x", "invalid option"),
            ("jwt,sign-method=HS256,priv-key", "invalid option"),
            ("jwt,sign-method=HS256", "set priv-key"),
            (
                "jwt,sign-method=RS256,priv-key=/nowhere/key",
                "/nowhere/key",
            ),
        ] {
            let error = TokenProvider::from_setting(text)
                .expect_err(text)
                .to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn reads_key_files() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/auth_tokens/jwt");
        let file = |name| dir.join(name).display().to_string();
        let text = format!(
            "jwt,pub-key={},priv-key={},sign-method=RS256,ttl=10m",
            file("rsa_test_public.pem"),
            file("rsa_test_key.pem")
        );
        assert!(matches!(
            TokenProvider::from_setting(&text),
            Ok(TokenProvider::Jwt(_))
        ));

        let text = format!(
            "jwt,priv-key={},sign-method=ES256",
            file("rsa_test_key.pem")
        );
        assert!(matches!(
            TokenProvider::from_setting(&text),
            Err(TokenConfigError::Key(KeyError::Private))
        ));
    }
}
