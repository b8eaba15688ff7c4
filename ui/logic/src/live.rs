//! Live cluster state from the event stream, and the stream's connection status.

use kvorum_admin_api::health::{self, HealthSummary, Severity};
use kvorum_admin_api::{MemberStatus, Overview, OverviewEvent, format};

/// Age at which data is considered stale.
const STALE_AFTER_MS: u64 = 3500;
/// Stale threshold for a hidden tab, which polls once a minute. Browsers can delay timers by another minute.
const STALE_HIDDEN_AFTER_MS: u64 = 150_000;

/// Minimum interval between re-renders when only metrics have changed. Each one costs the browser a frame.
const METRICS_RENDER_INTERVAL_MS: u64 = 2500;

/// Status of the event stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConnectionStatus {
    /// No data received yet.
    #[default]
    Connecting,
    /// Receiving data.
    Live,
    /// Connected, but the data is stale.
    Stale,
    /// Disconnected; the browser is reconnecting.
    Reconnecting,
}

/// Cluster state received from the event stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveState {
    /// Latest overview, or `None` before the first event.
    pub overview: Option<Overview>,

    /// Whether the event stream is open.
    pub connected: bool,
    /// Time of the last event, by the browser's clock.
    last_event_ms: u64,
    /// Time at which the data becomes stale.
    stale_at_ms: u64,
    /// Time of the last event that triggered a re-render.
    last_render_ms: u64,
}

impl LiveState {
    /// Applies an event. Returns `false` if only metrics changed and the re-render can wait for a later event.
    pub fn apply(&mut self, event: OverviewEvent, now_ms: u64) -> bool {
        // A new revision is rendered immediately, because the Keys page follows it.
        let revision = self
            .overview
            .as_ref()
            .map(|overview| overview.now.store.revision);
        let is_due = !matches!(&event, OverviewEvent::Sample { sample } if Some(sample.store.revision) == revision)
            || now_ms.abs_diff(self.last_render_ms) >= METRICS_RENDER_INTERVAL_MS;
        if is_due {
            self.last_render_ms = now_ms;
        }

        self.connected = true;
        self.last_event_ms = now_ms;
        self.stale_at_ms = now_ms + STALE_AFTER_MS;
        match event {
            OverviewEvent::Full { overview } => self.overview = Some(overview),
            OverviewEvent::Sample { sample } => {
                if let Some(overview) = &mut self.overview {
                    overview.now = sample;
                }
            }
        }

        is_due
    }

    /// Resets the stale deadline after the tab's visibility changes. Data that is already stale remains stale.
    pub fn reset_stale_deadline(&mut self, is_hidden: bool, now_ms: u64) {
        if self.is_outdated(now_ms) {
            return;
        }

        let timeout_ms = if is_hidden {
            STALE_HIDDEN_AFTER_MS
        } else {
            STALE_AFTER_MS
        };
        self.stale_at_ms = now_ms + timeout_ms;
    }

    /// Returns the connection status. `now_ms` is the browser's clock.
    pub fn connection_status(&self, now_ms: u64) -> ConnectionStatus {
        match (&self.overview, self.connected) {
            (None, _) => ConnectionStatus::Connecting,
            (_, false) => ConnectionStatus::Reconnecting,
            _ if self.is_outdated(now_ms) => ConnectionStatus::Stale,
            _ => ConnectionStatus::Live,
        }
    }

    /// Returns `true` if the data is too old to be shown as the current state.
    pub fn is_outdated(&self, now_ms: u64) -> bool {
        now_ms > self.stale_at_ms
    }

    /// Returns the cluster health, or a critical "Unreachable" status if the member serving the console does not
    /// respond. Returns `None` before the first event.
    pub fn summary(&self, now_ms: u64) -> Option<HealthSummary> {
        let overview = self.overview.as_ref()?;
        if !self.is_outdated(now_ms) {
            return Some(health::summarize(overview));
        }

        let advice = match &list_other_hosts(overview)[..] {
            [] => "Reconnecting automatically.".to_owned(),
            others => format!(
                "Cluster status is unknown. Try the console of another member: {}.",
                others.join(", ")
            ),
        };
        let reason = format!(
            "No response from {} for {}. {advice}",
            overview.identity.member_name,
            format::duration(self.age_ms(now_ms))
        );

        Some(HealthSummary {
            severity: Severity::Critical,
            title: "Unreachable".to_owned(),
            reason,
        })
    }

    /// Returns the time since the last event.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last_event_ms)
    }
}

/// Lists the other members with the host of their client URL. Members do not know each other's console URLs.
fn list_other_hosts(overview: &Overview) -> Vec<String> {
    let others = overview.members.iter().filter(|member| !member.is_self);
    let describe = |member: &MemberStatus| {
        let name = health::member_label(member);
        let authority = member.client_urls.first()?.split("//").nth(1)?;
        let host = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        Some(format!("{name} on {host}"))
    };
    others
        .map(|member| describe(member).unwrap_or_else(|| health::member_label(member)))
        .collect()
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MetricsSample;

    use super::*;

    fn sample(unix_ms: u64) -> MetricsSample {
        MetricsSample {
            unix_ms,
            ..MetricsSample::default()
        }
    }

    fn state() -> OverviewEvent {
        OverviewEvent::Full {
            overview: Overview::default(),
        }
    }

    #[test]
    fn sample_updates_overview() {
        let mut live = LiveState::default();
        live.apply(state(), 0);
        live.apply(OverviewEvent::Sample { sample: sample(2) }, 0);

        assert_eq!(live.overview.expect("state was applied").now.unix_ms, 2);
    }

    #[test]
    fn throttles_metrics_only_renders() {
        let mut live = LiveState::default();
        let second = |live: &mut LiveState, second| {
            let sample = sample(second);
            live.apply(OverviewEvent::Sample { sample }, second * 1000)
        };
        assert!(live.apply(state(), 0));

        let rendered = [1, 2, 3, 4, 5, 6].map(|at| second(&mut live, at));
        assert_eq!(rendered, [false, false, true, false, false, true]);
        assert!(
            live.apply(state(), 6100),
            "state changes render immediately"
        );
    }

    #[test]
    fn stale_data_reports_unreachable() {
        let mut live = LiveState::default();
        assert_eq!(live.summary(0), None);
        live.apply(state(), 1000);
        let title = |now_ms| live.summary(now_ms).map(|summary| summary.title);
        assert_ne!(title(2000).as_deref(), Some("Unreachable"));
        assert_eq!(title(9000).as_deref(), Some("Unreachable"));
    }

    #[test]
    fn lists_other_members_with_hosts() {
        let member = |name: &str, url: &str| MemberStatus {
            name: name.into(),
            is_self: name == "a",
            client_urls: vec![url.into()],
            ..MemberStatus::default()
        };

        let overview = Overview {
            members: vec![
                member("a", "https://10.0.0.1:2379"),
                member("b", "https://10.0.0.2:2379"),
                member("c", "https://[fd00::3]:2379"),
            ],
            ..Overview::default()
        };
        let hosts = list_other_hosts(&overview);
        assert_eq!(hosts, ["b on 10.0.0.2", "c on [fd00::3]"]);
    }

    #[test]
    fn hidden_tab_has_longer_stale_timeout() {
        let mut live = LiveState::default();
        live.apply(state(), 1000);
        live.reset_stale_deadline(true, 2000);
        assert!(!live.is_outdated(120_000));
        live.reset_stale_deadline(false, 120_000);
        assert!(!live.is_outdated(121_000));
        assert!(live.is_outdated(125_000));
        live.reset_stale_deadline(true, 125_000);
        assert!(live.is_outdated(125_000), "stale data remains stale");
    }

    #[test]
    fn connection_status_transitions() {
        let mut live = LiveState::default();
        assert_eq!(live.connection_status(0), ConnectionStatus::Connecting);
        live.apply(state(), 1000);
        assert_eq!(live.connection_status(2000), ConnectionStatus::Live);
        assert_eq!(live.connection_status(9000), ConnectionStatus::Stale);
        live.connected = false;
        assert_eq!(live.connection_status(9000), ConnectionStatus::Reconnecting);
    }
}
