//! Trust domain: the ID of a cluster in its certificates.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;

use crate::PkiError;

/// Trust domain of a cluster. Generated at bootstrap and kept through all rotations and restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TrustDomain(pub [u8; 16]);

impl TrustDomain {
    /// Generates a trust domain.
    pub fn generate() -> Result<Self, PkiError> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(PkiError::Random)?;
        Ok(Self(bytes))
    }

    /// Returns the DNS name in the certificate of the join listener, which no other certificate has.
    #[must_use]
    pub fn join_name(&self) -> String {
        format!("join.{self}.kvorum")
    }
}

impl fmt::Display for TrustDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl FromStr for TrustDomain {
    type Err = PkiError;

    /// Parses lower-case hexadecimal digits only, so that each domain has exactly one representation.
    fn from_str(text: &str) -> Result<Self, PkiError> {
        let bytes = HEXLOWER.decode(text.as_bytes()).unwrap_or_default();
        let domain = <[u8; 16]>::try_from(bytes).map(Self);
        domain.map_err(|_| PkiError::InvalidText {
            text: text.to_owned(),
            expected: "a trust domain: 32 hex digits",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_canonical_form() {
        let domain = TrustDomain([0xab; 16]);
        let text = domain.to_string();
        assert_eq!(text, "ab".repeat(16));
        assert_eq!(text.parse::<TrustDomain>().expect("canonical form"), domain);

        for invalid in [
            "",
            "ab",
            &text.to_uppercase(),
            &format!("{text}ab"),
            &format!(" {text}"),
        ] {
            invalid.parse::<TrustDomain>().expect_err("not canonical");
        }
    }

    #[test]
    fn generated_domains_differ() {
        let one = TrustDomain::generate().expect("random");
        let other = TrustDomain::generate().expect("random");
        assert_ne!(one, other);
    }
}
