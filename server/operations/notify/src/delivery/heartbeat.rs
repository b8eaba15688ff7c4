//! Heartbeats for a dead man's switch, in the formats of Healthchecks and Uptime Kuma.

use std::time::Duration;

use hyper::Request;
use hyper::header::CONTENT_TYPE;
use kvorum_admin_api::Secret;
use kvorum_admin_api::health::{HealthSummary, Severity};

use super::{DeliveryError, TIMEOUT, webhook};
use crate::channels::{ChannelError, parse_url};

/// Part of the path of every push monitor of Uptime Kuma.
const UPTIME_KUMA_PATH: &str = "/api/push/";
/// Keeps the URL within the limits of proxies.
const MESSAGE_BYTES_MAX: usize = 500;

/// Receiver of heartbeats.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    url: Secret,
    /// Time between two heartbeats.
    pub interval: Duration,
}

impl Heartbeat {
    /// Validates the URL.
    pub fn new(url: &str, interval: Duration) -> Result<Self, ChannelError> {
        let url = Secret(parse_url(url)?.to_string());
        Ok(Self { url, interval })
    }

    /// Sends one heartbeat for the named cluster, within 15 seconds.
    pub async fn send(&self, cluster: &str, health: &HealthSummary) -> Result<(), DeliveryError> {
        let request = self
            .request(cluster, health)
            .map_err(DeliveryError::prepare)?;
        let sent = tokio::time::timeout(TIMEOUT, webhook::exchange(request)).await;
        sent.unwrap_or(Err(DeliveryError::Timeout))
    }

    fn request(
        &self,
        cluster: &str,
        health: &HealthSummary,
    ) -> hyper::http::Result<Request<String>> {
        // A warning can last for weeks. If it counted as down, the receiver would not report the loss of the site.
        let is_up = health.severity != Severity::Critical;
        let mut message = format!("[{cluster}] {}: {}", health.title, health.reason);
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));

        let url = &self.url.0;
        let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        if base.contains(UPTIME_KUMA_PATH) {
            // The URL that Uptime Kuma displays has these parameters already, with fixed values.
            let given = form_urlencoded::parse(query.trim_start_matches('?').as_bytes());
            let query = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(given.filter(|(name, _)| name != "status" && name != "msg"))
                .append_pair("status", if is_up { "up" } else { "down" })
                .append_pair("msg", &message)
                .finish();
            return Request::get(format!("{base}?{query}")).body(String::new());
        }

        let request = if is_up {
            Request::post(url)
        } else {
            Request::post(format!("{}/fail{query}", base.trim_end_matches('/')))
        };
        request
            .header(CONTENT_TYPE, "text/plain; charset=utf-8")
            .body(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_critical_health_is_reported_as_down() {
        let kuma = "/api/push/t?status=up&msg=OK&ping=";
        for (path, severity, expected) in [
            ("/id", Severity::Good, "POST /id [s] A: b&c"),
            ("/id", Severity::Warning, "POST /id [s] A: b&c"),
            (
                "/id/?create=1",
                Severity::Critical,
                "POST /id/fail?create=1 [s] A: b&c",
            ),
            (
                kuma,
                Severity::Good,
                "GET /api/push/t?ping=&status=up&msg=%5Bs%5D+A%3A+b%26c ",
            ),
            (
                kuma,
                Severity::Critical,
                "GET /api/push/t?ping=&status=down&msg=%5Bs%5D+A%3A+b%26c ",
            ),
        ] {
            let heartbeat = Heartbeat::new(&format!("https://example.com{path}"), Duration::ZERO)
                .expect("a valid URL");
            let health = HealthSummary {
                severity,
                title: "A".into(),
                reason: "b&c".into(),
            };

            let request = heartbeat.request("s", &health).expect("a valid request");
            let target = request.uri().path_and_query().expect("a path");
            assert_eq!(
                format!("{} {target} {}", request.method(), request.body()),
                expected
            );
        }
    }
}
