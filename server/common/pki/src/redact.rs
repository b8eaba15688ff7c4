//! Keeps secrets out of messages.
//!
//! A parser of a secret never quotes its input. But a secret that is given in the wrong place, such as a key instead of
//! the path of its file, reaches code that does quote. Standard error, the log, configuration errors and audit events
//! therefore pass through this module, which recognizes secrets by their form.

use std::ops::Range;
use std::path::Path;

/// What is shown instead of a secret.
pub const HIDDEN: &str = "***";
/// Number of consecutive hexadecimal digits from which input is taken for a bootstrap secret or a generated password.
const HEX_DIGITS_MIN: usize = 24;
/// Length of the secret in a join token, without its last characters, which may by chance be the token's marker.
const TOKEN_SECRET_CHARS: usize = 26 - "kv1".len();

/// A marker, and the function that finds the secret in the text after it.
type Form = (&'static str, fn(&str) -> Option<Range<usize>>);

const FORMS: [Form; 11] = [
    ("-BEGIN", pem_key),
    // PEM in base64, as in a pipeline's variable or a Kubernetes Secret.
    ("LS0tLS1CRUdJTi", base64),
    ("AGE-SECRET-KEY-1", word),
    ("age-secret-key-1", word),
    ("kvorum-backup-key:", word),
    ("kv1.", join_token),
    ("://", url_credentials),
    // After a lost line break or an unclosed quote, a value in an environment file includes the next variables.
    ("PASSWORD=", line),
    ("SECRET_ACCESS_KEY=", line),
    ("SESSION_TOKEN=", line),
    ("HEALTH_PING_URL=", line),
];
/// The path of a webhook or a login link is a credential.
const URL_PATHS: [Form; 2] = [("http://", url_path), ("https://", url_path)];

/// Returns a message without private keys, recovery and backup keys, join tokens, and the credentials in URLs.
#[must_use]
pub fn message(text: &str) -> String {
    FORMS.iter().fold(text.to_owned(), hide)
}

/// Returns `true` if [`message`] would hide a part of the text.
#[must_use]
pub fn contains_secret(text: &str) -> bool {
    message(text) != text
}

/// Returns a user's input for quoting. Unlike [`message`], this also hides what only may be a secret: the paths of
/// URLs, and long hexadecimal numbers.
#[must_use]
pub fn input(text: &str) -> String {
    let mut numbers = text.split(|next: char| !next.is_ascii_hexdigit());
    if !text.contains('/') && numbers.any(|number| number.len() >= HEX_DIGITS_MIN) {
        return HIDDEN.to_owned();
    }

    URL_PATHS.iter().fold(message(text), hide)
}

/// Returns the path of a file with a password or a token, for quoting. Those have no form, and a user may have given
/// one instead of the path, so a path is shown only if the file or its named directory exists.
#[must_use]
pub fn secret_path(path: &Path) -> String {
    let dir = path.parent().filter(|dir| dir.file_name().is_some());
    if path.exists() || dir.is_some_and(Path::exists) {
        message(&path.to_string_lossy())
    } else {
        HIDDEN.to_owned()
    }
}

fn hide(text: String, (marker, find): &Form) -> String {
    if !text.contains(marker) {
        return text;
    }

    // Each search ends at the next marker. Clients choose some texts, so the time must be linear in their length.
    let mut parts = text.split(marker);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for after in parts {
        shown += marker;

        // A text may pass through here more than once.
        let is_visible = |secret: &Range<usize>| {
            !secret.is_empty() && !after[secret.start..].starts_with(HIDDEN)
        };
        match find(after).filter(is_visible) {
            Some(secret) => shown.extend([&after[..secret.start], HIDDEN, &after[secret.end..]]),
            None => shown += after,
        }
    }
    shown
}

/// Returns the start of a text, up to the first character that is not accepted.
fn take_while(text: &str, accepts: impl Fn(char) -> bool) -> &str {
    text.split(|next| !accepts(next)).next().unwrap_or_default()
}

fn word(text: &str) -> Option<Range<usize>> {
    let word = take_while(text, |next| next.is_ascii_alphanumeric() || next == ':');
    Some(0..word.trim_end_matches(':').len())
}

fn line(text: &str) -> Option<Range<usize>> {
    Some(0..take_while(text, |next| next != '\n').len())
}

/// Finds base64 whose line breaks may be real, escaped, or replaced with spaces.
fn base64(text: &str) -> Option<Range<usize>> {
    let digits = take_while(text, |next| {
        next.is_ascii_alphanumeric() || next.is_ascii_whitespace() || "+/=\\".contains(next)
    });
    Some(0..digits.len())
}

fn pem_key(text: &str) -> Option<Range<usize>> {
    let (label, _) = text.split_once('-')?;
    let label = Some(label).filter(|label| label.ends_with("KEY") && label.contains("PRIVATE"))?;

    let body = text[label.len()..].trim_start_matches('-');
    let length = match body.split_once("-END") {
        Some((content, _)) => content.trim_end_matches('-').len(),
        None => base64(body)?.end,
    };
    let start = text.len() - body.len();
    Some(start..start + length)
}

/// A host name may start with the marker too, but has shorter parts.
fn join_token(text: &str) -> Option<Range<usize>> {
    let token = take_while(text, |next| next.is_ascii_alphanumeric() || next == '.');
    let mut parts = token.split('.');
    let is_token = parts.any(|part| part.len() >= TOKEN_SECRET_CHARS);
    is_token.then_some(0..token.len())
}

/// Returns the rest of a URL that starts before the text.
fn url(text: &str) -> &str {
    take_while(text, |next| {
        !next.is_whitespace() && !next.is_control() && next != '"'
    })
}

fn url_credentials(text: &str) -> Option<Range<usize>> {
    let url = url(text);
    let authority = take_while(url, |next| next != '/');

    // What follows the colon is a password with a slash, unless it is a port or a part of an IPv6 address.
    let is_cut_short = !authority.starts_with('[')
        && !authority.contains('@')
        && (authority.split_once(':')).is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let end = if is_cut_short { url } else { authority }.rfind('@')?;
    Some(0..end)
}

fn url_path(text: &str) -> Option<Range<usize>> {
    // In a list, the next URL follows a comma.
    let url = take_while(url(text), |next| next != ',');
    Some(url.find(['/', '?', '#'])? + 1..url.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyPair;
    use crate::recovery_key::RecoveryKey;

    #[test]
    fn hides_private_key_however_it_is_broken() {
        let pem = KeyPair::generate().expect("random").to_pem();
        let secret = pem.lines().nth(2).expect("a key has three lines");

        for text in [
            pem.to_string(),
            pem.replace('\n', " "),
            pem.replace('\n', "\\n"),
            pem.replace(['\n', ' '], ""),
            pem.replace("-----END PRIVATE KEY-----", ""),
        ] {
            let shown = message(&format!("failed to read {text}: no such file"));
            assert!(!shown.contains(secret), "{shown}");
            assert!(shown.ends_with(": no such file"), "{shown}");
            assert_eq!(message(&shown), shown);
        }
    }

    #[test]
    fn hides_only_the_secret() {
        let key = RecoveryKey::generate();
        let recovery = format!("{}: missing", *key.private_key().to_text());
        let backup = format!("{}: missing", *key.backup_key().to_text());

        for (text, expected) in [
            (&*recovery, "AGE-SECRET-KEY-1***: missing"),
            (&*backup, "kvorum-backup-key:***: missing"),
            (
                "'kv1.0123456789abcdef.0123456789abcdefghjkmnpqrs.pin.crc@a:1'",
                "'kv1.***@a:1'",
            ),
            (
                "kv1.0123456789abcdef.0123456789abcdefghjkmnpkv1.pin",
                "kv1.***kv1.pin",
            ),
            ("A_PASSWORD=a B_PASSWORD=b", "A_PASSWORD=***PASSWORD=***"),
            ("http://a:1,http://u:p@s@b/c", "http://a:1,http://***@b/c"),
            ("s3://id:se/cret@bucket/x", "s3://***@bucket/x"),
            (
                "info AWS_SECRET_ACCESS_KEY=a b\nc",
                "info AWS_SECRET_ACCESS_KEY=***\nc",
            ),
        ] {
            assert_eq!(message(text), expected);
        }
    }

    #[test]
    fn leaves_other_text_alone() {
        for text in [
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----",
            "a line that starts with AGE-SECRET-KEY-1",
            "https://kv1.site.example.com:2379 and kv1.kvorum-headless.production.svc.cluster.local",
            "https://[::1]:2382/setup#code",
            r#"{"url":"https://chat.example:8443/a@b","to":"c@d"}"#,
        ] {
            assert_eq!(message(text), text);
        }
    }

    /// A search from each marker to the end of the text would take hours.
    #[test]
    fn long_name_of_markers_does_not_stall_the_member() {
        for part in ["://", "kv1.", "http://a,", "PASSWORD=***"] {
            let text = part.repeat(100_000);
            assert!(input(&text) == text, "{part}");
        }
    }

    #[test]
    fn input_also_loses_what_may_be_secret() {
        let digits = "0f".repeat(32);
        let volume = format!("/volumes/{digits}");

        for (text, expected) in [
            ("https://chat.example/hooks/x?y", "https://chat.example/***"),
            ("http://a:1,http://b:1/", "http://a:1,http://b:1/"),
            (&*digits, HIDDEN),
            (&*volume, &*volume),
        ] {
            assert_eq!(input(text), expected);
        }
    }

    #[test]
    fn shows_path_of_secret_only_if_it_is_one() {
        let in_directory = concat!(env!("CARGO_MANIFEST_DIR"), "/token");
        for (path, expected) in [
            (in_directory, in_directory),
            ("hunter2", HIDDEN),
            ("/hunter2", HIDDEN),
            ("hun/ter2", HIDDEN),
        ] {
            assert_eq!(secret_path(Path::new(path)), expected);
        }
    }
}
