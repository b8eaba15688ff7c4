//! PEM encoding that leaves no copies of a secret in memory. Parsing uses a library.

use std::sync::LazyLock;

use data_encoding::{BASE64, Encoding};
use rustls_pki_types::pem::Error;
use zeroize::Zeroizing;

/// Base 64 in lines of 64 characters.
static BASE64_LINES: LazyLock<Encoding> = LazyLock::new(|| {
    let mut lines = BASE64.specification();
    lines.wrap.width = 64;
    lines.wrap.separator.push('\n');
    lines.encoding().expect("the width is a multiple of 4")
});

pub(crate) fn encode(label: &str, der: &[u8]) -> Zeroizing<String> {
    // Preallocated, so that no reallocation leaves a copy of a secret in memory.
    let length = BASE64_LINES.encode_len(der.len()) + 2 * (label.len() + 20);
    let mut text = Zeroizing::new(String::with_capacity(length));
    text.extend(["-----BEGIN ", label, "-----\n"]);
    BASE64_LINES.encode_append(der, &mut text);
    text.extend(["-----END ", label, "-----\n"]);
    text
}

/// Describes a PEM error for users. The library's message quotes a line of the input, which is the whole private key if
/// the file has lost its line breaks.
#[must_use]
pub fn describe_pem_error(error: &Error) -> String {
    let reason = match error {
        Error::Io(error) => return error.to_string(),
        Error::MissingSectionEnd { .. } => {
            "a BEGIN line has no END line: the file is truncated, or has lost its line breaks"
        }
        Error::IllegalSectionStart { .. } => {
            "a BEGIN line does not end with five hyphens: the file may have lost its line breaks"
        }
        Error::NoItemsFound => "no PEM section found",
        Error::SectionTooLarge => "a PEM section is too large",
        _ => "a PEM section is not valid base64",
    };
    reason.to_owned()
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::{CertificateDer, pem::PemObject};

    use super::*;

    #[test]
    fn round_trips_without_reallocation() {
        for length in 0..300 {
            let der: Vec<u8> = (0..length)
                .map(|n| u8::try_from(n % 251).expect("small"))
                .collect();
            let text = encode("CERTIFICATE", &der);
            assert!(text.capacity() < text.len() + 16, "reallocated");
            assert!(text.lines().all(|line| line.len() <= 64));

            if length > 0 {
                let read = CertificateDer::from_pem_slice(text.as_bytes()).expect("PEM");
                assert_eq!(read.as_ref(), der);
            }
        }
    }

    #[test]
    fn truncation_is_described_for_users() {
        let text = encode("CERTIFICATE", &[7; 100]);
        let truncated = &text.as_bytes()[..text.len() / 2];
        let error = CertificateDer::from_pem_slice(truncated).expect_err("truncated");
        let message = describe_pem_error(&error);
        assert!(message.contains("truncated"), "{message}");
        assert!(!message.contains("67, 69"), "{message}");

        let error = CertificateDer::from_pem_slice(b"").expect_err("empty");
        assert_eq!(describe_pem_error(&error), "no PEM section found");
    }
}
