//! Serial numbers of certificates, by which they are revoked.

use std::fmt;
use std::str::FromStr;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use rustls_pki_types::CertificateDer;

use crate::PkiError;
use crate::der::parsed;

/// Maximum length according to RFC 5280.
const BYTES_MAX: usize = 20;

/// Serial number of a certificate: big-endian, without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// Generates a random number of 126 bits with a fixed length.
    pub(crate) fn generate() -> Result<Self, PkiError> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(PkiError::Random)?;
        // Keeps the number positive and its length constant in DER.
        bytes[0] = bytes[0] & 0x3f | 0x40;
        Ok(Self(bytes.to_vec()))
    }

    /// Creates a serial number from big-endian bytes, with or without leading zeros.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        Self(bytes.get(zeros..).unwrap_or_default().to_vec())
    }

    /// Returns the serial number of a certificate.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, PkiError> {
        Ok(Self::from_bytes(parsed(certificate)?.raw_serial()))
    }

    /// Returns the bytes: big-endian, without leading zeros.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl FromStr for Serial {
    type Err = PkiError;

    /// Parses hexadecimal digits in upper or lower case, with or without the colons that openssl prints.
    fn from_str(text: &str) -> Result<Self, PkiError> {
        let mut digits = text.trim().replace(':', "");
        if !digits.len().is_multiple_of(2) {
            digits.insert(0, '0');
        }

        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        let serial = Self::from_bytes(&bytes.unwrap_or_default());
        if (1..=BYTES_MAX).contains(&serial.0.len()) {
            Ok(serial)
        } else {
            Err(PkiError::InvalidText {
                text: text.to_owned(),
                expected: "a serial number: up to 40 hex digits",
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_notations() {
        let serial = Serial::from_bytes(&[0, 0x4a, 0x0b]);
        assert_eq!(serial.to_string(), "4a0b");
        for text in ["4a0b", "4A0B", "4A:0B", " 004a0b "] {
            assert_eq!(text.parse::<Serial>().expect("a serial"), serial);
        }

        assert_eq!(
            "a0b".parse::<Serial>().expect("odd"),
            Serial::from_bytes(&[0x0a, 0x0b])
        );

        for invalid in ["", "0", "xyz", &"ab".repeat(21)] {
            invalid.parse::<Serial>().expect_err("no serial");
        }
    }

    #[test]
    fn generated_serials_have_fixed_length() {
        for _ in 0..64 {
            assert_eq!(Serial::generate().expect("random").to_string().len(), 32);
        }
    }
}
