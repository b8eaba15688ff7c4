//! The reason that a receiver gives for rejecting a request. It is stored and logged, and the receiver may repeat the
//! request's URL or token in it.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use hyper::body::{Body as _, Incoming};
use hyper::header::AUTHORIZATION;
use hyper::{Request, Response};

/// Time for which the body may follow the status.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
const BODY_BYTES_MAX: usize = 1024;
const REASON_CHARS_MAX: usize = 120;
/// Length from which a part of a credential is also hidden within a longer word.
const FRAGMENT_CHARS_MIN: usize = 4;
const HIDDEN: &str = "***";
/// Path segments that all URLs of a service such as Slack or Discord share, and that its reasons use too.
const PUBLIC_SEGMENTS: [&str; 8] = [
    "api",
    "hooks",
    "services",
    "slack",
    "triggers",
    "webhook",
    "webhooks",
    "workflows",
];

/// The words of a request that may be credentials, in lowercase.
pub(super) struct Credentials(Vec<String>);

impl Credentials {
    pub(super) fn of(request: &Request<String>) -> Self {
        let target = request.uri().path_and_query().map(|target| target.as_str());
        let token = request.headers().get(AUTHORIZATION);
        let token = token.and_then(|value| value.to_str().ok());

        let segments = target.into_iter().flat_map(|target| target.split('/'));
        let private = segments.filter(|segment| !PUBLIC_SEGMENTS.contains(segment));
        let parts = private.chain(token);
        let words = parts.flat_map(|part| part.split(|c: char| !c.is_ascii_alphanumeric()));
        Self(
            words
                .filter(|word| !word.is_empty())
                .map(str::to_ascii_lowercase)
                .collect(),
        )
    }

    /// Compares single words, so that neither escaping nor truncation lets a credential pass.
    fn is_revealed_by(&self, word: &str) -> bool {
        let word = word.to_ascii_lowercase();
        let is_part =
            |part: &str, whole: &str| part.len() >= FRAGMENT_CHARS_MIN && whole.contains(part);
        let mut secrets = self.0.iter();
        secrets.any(|secret| *secret == word || is_part(secret, &word) || is_part(&word, secret))
    }

    /// Returns the start of a text on one line, without the credentials.
    fn filter(&self, text: &str) -> String {
        let mut filtered = String::new();
        for piece in text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
            let word = piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
            filtered += if self.is_revealed_by(word) {
                HIDDEN
            } else {
                word
            };
            filtered += &piece[word.len()..];
        }

        let words = filtered.split(|c: char| !c.is_ascii_graphic());
        let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
        line.chars().take(REASON_CHARS_MAX).collect()
    }
}

/// Returns the start of a response's body; `None` if it is empty, late, or a web page.
pub(super) async fn read(
    response: Response<Incoming>,
    credentials: &Credentials,
) -> Option<String> {
    let mut body = pin!(response.into_body());
    let frame = tokio::time::timeout(BODY_TIMEOUT, poll_fn(|task| body.as_mut().poll_frame(task)));
    let data = frame.await.ok()??.ok()?.into_data().ok()?;

    let text = String::from_utf8_lossy(&data[..data.len().min(BODY_BYTES_MAX)]);
    Some(credentials.filter(&text)).filter(|reason| !reason.is_empty() && !reason.starts_with('<'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_words_that_every_url_of_a_service_has() {
        for (url, reason) in [
            ("/services/T01/B01/s3cret", "no_service"),
            ("/api/webhooks/123/s3cret/slack", "Unknown Webhook"),
        ] {
            let request = Request::post(url).body(String::new()).expect("is valid");
            let filtered = Credentials::of(&request).filter(&format!("{reason} s3cret"));
            assert_eq!(filtered, format!("{reason} ***"));
        }
    }
}
