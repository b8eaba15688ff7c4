//! Join tokens: one-time secrets that identify a cluster and allow one host to join it.
//!
//! Format: `kv1.<id>.<secret>.<pin>.<crc>@host:port,host:port`, in base 32, with about 90 characters before the
//! addresses. Contains no characters that are special in a shell. IPv6 addresses have no brackets: the port follows
//! the last colon.

use std::fmt;
use std::num::NonZeroU16;
use std::sync::LazyLock;

use crc32c::{crc32c, crc32c_append};
use data_encoding::{Encoding, Specification};
use rustls_pki_types::{CertificateDer, ServerName};
use zeroize::Zeroizing;

use crate::PkiError;
use crate::chain::spki_sha256;

const VERSION: &str = "kv1";
const ID_BYTES: usize = 10;
const TEXT_BYTES_MAX: usize = 4096;

/// Crockford's base 32 in lower case, without letters that are easily confused with digits.
static BASE32: LazyLock<Encoding> = LazyLock::new(|| {
    let mut digits = Specification::new();
    digits.symbols.push_str("0123456789abcdefghjkmnpqrstvwxyz");
    digits.encoding().expect("32 distinct symbols")
});

/// First 20 bytes of the SHA-256 of the root's public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootPin([u8; 20]);

/// Join token with its secret. Erased from memory on drop.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Public ID, for lists, revocation and the audit log.
    pub id: String,
    /// Secret. Must only be sent to a server that presents the pinned root.
    pub secret: Zeroizing<[u8; 16]>,
    /// Pin of the cluster's root CA.
    pub pin: RootPin,
    /// Addresses of the join listeners as `host:port`, with IPv6 addresses in brackets.
    pub addresses: Vec<String>,
}

/// Errors in the text of a join token. Messages never contain the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenParseError {
    /// The text does not look like a join token.
    #[error(
        "not a join token: it must start with kv1. and end with the addresses after @. Copy the entire line again, or \
         create a new token with `kvorum token create`"
    )]
    InvalidFormat,
    /// The token has a newer format version.
    #[error(
        "unsupported join token version: expected kv1. Unless the token was mistyped, install the same kvorum version \
         as the cluster"
    )]
    UnsupportedVersion,
    /// A character is wrong or missing.
    #[error(
        "the join token has a typo: copy the entire line again, including the addresses, or create a new token with \
         `kvorum token create`"
    )]
    Typo,
}

impl RootPin {
    /// Returns the pin of a root certificate. It stays the same when the root is renewed with the same key.
    pub fn from_certificate(root: &CertificateDer<'_>) -> Result<Self, PkiError> {
        let mut pin = [0; 20];
        pin.copy_from_slice(&spki_sha256(root)?[..20]);
        Ok(Self(pin))
    }
}

impl JoinToken {
    /// Length of a token's ID, in characters.
    pub const ID_CHARS: usize = ID_BYTES * 8 / 5;

    /// Creates a token with a new ID and secret.
    pub fn generate(pin: RootPin, addresses: &[String]) -> Result<Self, PkiError> {
        if let Some(invalid) = addresses.iter().find(|address| !is_address(address)) {
            return Err(PkiError::Address(invalid.clone()));
        }
        if addresses.is_empty() {
            return Err(PkiError::Address("none".to_owned()));
        }

        let mut id = [0; ID_BYTES];
        getrandom::fill(&mut id).map_err(PkiError::Random)?;
        let mut token = Self {
            id: BASE32.encode(&id),
            secret: Zeroizing::new([0; 16]),
            pin,
            addresses: addresses.to_vec(),
        };
        getrandom::fill(&mut *token.secret).map_err(PkiError::Random)?;
        Ok(token)
    }

    /// Parses a token. Ignores surrounding white space and line breaks that a terminal inserted.
    /// Errors contain the recommended action, never the token.
    pub fn parse(text: &str) -> Result<Self, JoinTokenParseError> {
        let mut joined = Zeroizing::new(String::with_capacity(text.len()));
        joined.extend(text.chars().filter(|c| !c.is_ascii_whitespace()));
        let (secrets, addresses) = joined
            .split_once('@')
            .ok_or(JoinTokenParseError::InvalidFormat)?;
        let parts: Vec<&str> = secrets.split('.').collect();
        let (id, secret, pin) = match parts[..] {
            [VERSION, id, secret, pin, _crc] => (id, secret, pin),
            [version, _, _, _, _]
                if (version.strip_prefix("kv")).is_some_and(|n| n.parse::<u32>().is_ok()) =>
            {
                return Err(JoinTokenParseError::UnsupportedVersion);
            }
            _ => return Err(JoinTokenParseError::InvalidFormat),
        };

        let with_brackets = |address: &str| match address.rsplit_once(':') {
            Some((host, port)) if host.contains(':') => format!("[{host}]:{port}"),
            _ => address.to_owned(),
        };
        let token = Self {
            id: decode::<ID_BYTES>(id).map(|_| id.to_owned())?,
            secret: Zeroizing::new(decode(secret)?),
            pin: RootPin(decode(pin)?),
            addresses: addresses.split(',').map(with_brackets).collect(),
        };

        // Re-encoding and comparing also verifies the checksum.
        let is_canonical = *token.to_text() == *joined;
        if is_canonical && token.addresses.iter().all(|address| is_address(address)) {
            Ok(token)
        } else {
            Err(JoinTokenParseError::Typo)
        }
    }

    /// Returns the text of the token, secret included.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let addresses = format!("@{}", self.addresses.join(",")).replace(['[', ']'], "");
        // Preallocated, so that no reallocation leaves a copy of the secret in memory.
        let mut text = Zeroizing::new(String::with_capacity(TEXT_BYTES_MAX));
        text.extend([VERSION, ".", &self.id]);
        for part in [&self.secret[..], &self.pin.0] {
            text.push('.');
            BASE32.encode_append(part, &mut text);
        }

        // The checksum covers all other parts.
        let crc = crc32c_append(crc32c(text.as_bytes()), addresses.as_bytes());
        text.push('.');
        BASE32.encode_append(&crc.to_be_bytes(), &mut text);
        text.push_str(&addresses);
        text
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("id", &self.id)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

fn decode<const N: usize>(text: &str) -> Result<[u8; N], JoinTokenParseError> {
    let bytes = Zeroizing::new(BASE32.decode(text.as_bytes()).unwrap_or_default());
    <[u8; N]>::try_from(&bytes[..]).map_err(|_| JoinTokenParseError::Typo)
}

/// Returns `true` for `host:port`, with an IPv6 address in brackets.
fn is_address(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let is_port = |number: NonZeroU16| number.to_string() == port;
    ServerName::try_from(bare.unwrap_or(host)).is_ok() && port.parse().is_ok_and(is_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        let addresses: Vec<String> = [
            "node-1.example.net:2380",
            "10.1.2.3:2380",
            "[2001:db8::1]:2380",
        ]
        .map(str::to_owned)
        .to_vec();
        JoinToken::generate(RootPin([0x5a; 20]), &addresses).expect("a token")
    }

    #[test]
    fn token_round_trips() {
        let token = token();
        let text = token.to_text();
        let parsed = JoinToken::parse(&text).expect("valid token");
        assert!(parsed == token);
        assert_eq!(
            parsed.addresses,
            [
                "node-1.example.net:2380",
                "10.1.2.3:2380",
                "[2001:db8::1]:2380"
            ]
        );
        assert_eq!(parsed.secret, token.secret);

        let (secrets, _) = text.split_once('@').expect("addresses");
        assert_eq!(secrets.len(), 3 + 4 + 16 + 26 + 32 + 7);
        let is_shell_safe = |c: char| c.is_ascii_alphanumeric() || "-._:,@".contains(c);
        assert!(
            text.chars().all(is_shell_safe),
            "contains shell metacharacters"
        );
    }

    #[test]
    fn ignores_whitespace() {
        let token = token();
        let text = token.to_text();
        let (left, right) = text.split_at(60);
        let broken = format!("  {left}\n{right}\r\n");
        assert!(JoinToken::parse(&broken).expect("the same token") == token);
    }

    #[test]
    fn rejects_single_character_substitutions() {
        let text = token().to_text();
        for position in 0..text.len() {
            for other in (b'!'..=b'~').chain([b' ', b'\n']) {
                let mut changed = text.as_bytes().to_vec();
                if std::mem::replace(&mut changed[position], other) == other {
                    continue;
                }
                let changed = String::from_utf8(changed).expect("ascii");
                assert!(JoinToken::parse(&changed).is_err(), "{position}: {changed}");
            }
        }
    }

    #[test]
    fn rejects_deletions_duplications_and_transpositions() {
        let text = token().to_text();
        for position in 0..text.len() {
            let mut lost = text.to_string();
            let character = lost.remove(position);
            assert!(JoinToken::parse(&lost).is_err(), "{lost}");

            let mut doubled = text.to_string();
            doubled.insert(position, character);
            assert!(JoinToken::parse(&doubled).is_err(), "{doubled}");

            let mut swapped = text.as_bytes().to_vec();
            if position > 0 && swapped[position] != swapped[position - 1] {
                swapped.swap(position, position - 1);
                let swapped = String::from_utf8(swapped).expect("ascii");
                assert!(JoinToken::parse(&swapped).is_err(), "{swapped}");
            }

            assert!(JoinToken::parse(&text[..position]).is_err());
        }
    }

    #[test]
    fn errors_are_specific_and_never_contain_the_token() {
        let text = token().to_text();
        let parse_error = |text: &str| JoinToken::parse(text).expect_err("invalid token");
        assert_eq!(parse_error(""), JoinTokenParseError::InvalidFormat);
        assert_eq!(
            parse_error("K10abc::server:def"),
            JoinTokenParseError::InvalidFormat
        );
        assert_eq!(
            parse_error(&text.replacen("kv1", "kv2", 1)),
            JoinTokenParseError::UnsupportedVersion
        );
        assert_eq!(
            parse_error(&text.replacen(":2380", ":2381", 1)),
            JoinTokenParseError::Typo
        );
        assert_eq!(
            parse_error(&text.to_uppercase()),
            JoinTokenParseError::InvalidFormat
        );
        assert_eq!(
            parse_error(&"a".repeat(TEXT_BYTES_MAX + 1)),
            JoinTokenParseError::InvalidFormat
        );

        let secret = text.split('.').nth(2).expect("a secret").to_owned();
        let broken = text.replacen(&secret, &secret[1..], 1);
        assert_eq!(parse_error(&broken), JoinTokenParseError::Typo);
        assert!(!parse_error(&broken).to_string().contains(&secret[1..]));
        assert!(!format!("{:?}", token()).contains("secret"));
    }

    #[test]
    fn rejects_invalid_addresses() {
        for address in [
            "",
            "host",
            "host:",
            ":2380",
            "host:0",
            "host:65536",
            "host:02380",
            "a b:1",
            "a,b:1",
            "http://a:1",
            "a@b:1",
            "[::1:1",
            "[::1]",
            "host:+1",
            "fe80::1%eth0:1",
        ] {
            let result = JoinToken::generate(RootPin([0; 20]), &[address.to_owned()]);
            result.expect_err(address);
        }

        let none = JoinToken::generate(RootPin([0; 20]), &[]);
        none.expect_err("no address");
    }
}
