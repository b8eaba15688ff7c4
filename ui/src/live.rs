//! Live state from the event stream, with the status of its connection.

use std::collections::VecDeque;

use kvorum_console_api::health::{self, HealthSummary, Severity};
use kvorum_console_api::{MemberStatus, MetricsSample, Overview, OverviewEvent, format};

/// Number of stored samples, as on the server.
const SAMPLES_KEPT: usize = 600;
/// Age from which data is marked as outdated.
const STALE_AFTER_MS: u64 = 3500;
/// The same for a hidden page, which asks once a minute. Browsers may delay that by another minute.
const STALE_HIDDEN_AFTER_MS: u64 = 150_000;

/// Minimum time between two updates of the page in which only figures change. Each one costs the browser a frame.
const DRAW_FIGURES_AFTER_MS: u64 = 2500;

/// Status of the connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ConnectionStatus {
    /// No data received yet.
    #[default]
    Connecting,
    /// Receiving data.
    Live,
    /// Connected, but the last data is outdated.
    Stale,
    /// Disconnected; the browser reconnects.
    Reconnecting,
}

/// Data of the Overview page.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LiveState {
    /// Newest overview; `None` until the first event.
    pub(crate) overview: Option<Overview>,
    /// Samples, oldest first.
    pub(crate) samples: VecDeque<MetricsSample>,
    /// The event stream is open.
    pub(crate) connected: bool,
    /// Time of the last event, by the browser's clock.
    heard_ms: u64,
    /// Time until which the data is shown as the current state.
    current_until_ms: u64,
    /// Time of the last event that updated the page.
    drawn_ms: u64,
}

impl LiveState {
    /// Applies an event. Returns `false` if the page can wait for the next one, as only figures have changed.
    pub(crate) fn apply(&mut self, event: OverviewEvent, now_ms: u64) -> bool {
        let is_due = !matches!(event, OverviewEvent::Sample { .. })
            || now_ms.abs_diff(self.drawn_ms) >= DRAW_FIGURES_AFTER_MS;
        if is_due {
            self.drawn_ms = now_ms;
        }

        self.connected = true;
        self.heard_ms = now_ms;
        self.current_until_ms = now_ms + STALE_AFTER_MS;
        match event {
            OverviewEvent::Full { overview, samples } => {
                self.overview = Some(overview);
                self.samples = samples.into();
            }
            OverviewEvent::Update { overview, sample } => {
                self.overview = Some(overview);
                self.push(sample);
            }
            OverviewEvent::Sample { sample } => {
                if let Some(overview) = &mut self.overview {
                    overview.now = sample;
                }
                self.push(sample);
            }
        }

        is_due
    }

    /// Adapts the time for the next data to a page that was hidden or shown. Outdated data stays outdated.
    pub(crate) fn await_next(&mut self, is_hidden: bool, now_ms: u64) {
        if !self.is_outdated(now_ms) {
            self.current_until_ms = now_ms
                + if is_hidden {
                    STALE_HIDDEN_AFTER_MS
                } else {
                    STALE_AFTER_MS
                };
        }
    }

    fn push(&mut self, sample: MetricsSample) {
        self.samples.push_back(sample);
        while self.samples.len() > SAMPLES_KEPT {
            self.samples.pop_front();
        }
    }

    /// Returns the connection status at a time of the browser's clock.
    pub(crate) fn link(&self, now_ms: u64) -> ConnectionStatus {
        match (&self.overview, self.connected) {
            (None, _) => ConnectionStatus::Connecting,
            (_, false) => ConnectionStatus::Reconnecting,
            _ if self.is_outdated(now_ms) => ConnectionStatus::Stale,
            _ => ConnectionStatus::Live,
        }
    }

    /// Returns `true` if the data is too old to be shown as the current state.
    pub(crate) fn is_outdated(&self, now_ms: u64) -> bool {
        now_ms > self.current_until_ms
    }

    /// Returns the health of the cluster, or that it is unknown because the console's own member does not answer.
    /// `None` before the first event.
    pub(crate) fn summary(&self, now_ms: u64) -> Option<HealthSummary> {
        let overview = self.overview.as_ref()?;
        if !self.is_outdated(now_ms) {
            let samples: Vec<_> = self.samples.iter().copied().collect();
            return Some(health::assess_health(overview, &samples));
        }

        let remedy = match &list_other_hosts(overview)[..] {
            [] => "This page reconnects by itself.".to_owned(),
            others => format!(
                "The state of the others is unknown here; open the console of another member: {}.",
                others.join(", ")
            ),
        };
        let reason = format!(
            "{} has not answered this console for {}. {remedy}",
            overview.identity.member_name,
            format::duration(self.age_ms(now_ms))
        );

        Some(HealthSummary {
            severity: Severity::Critical,
            title: "No answer".to_owned(),
            reason,
        })
    }

    /// Returns the age of the data.
    pub(crate) fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.heard_ms)
    }
}

/// Returns the other members with their hosts for clients. Members do not know the addresses of each other's consoles.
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
            samples: vec![sample(1)],
        }
    }

    #[test]
    fn a_sample_updates_the_figures_and_the_curve() {
        let mut live = LiveState::default();
        live.apply(state(), 0);
        live.apply(OverviewEvent::Sample { sample: sample(2) }, 0);
        assert_eq!(live.samples.len(), 2);
        assert_eq!(live.overview.expect("state was applied").now.unix_ms, 2);
    }

    #[test]
    fn figures_alone_are_drawn_every_third_second() {
        let mut live = LiveState::default();
        let second = |live: &mut LiveState, second| {
            let sample = sample(second);
            live.apply(OverviewEvent::Sample { sample }, second * 1000)
        };
        assert!(live.apply(state(), 0));

        let drawn = [1, 2, 3, 4, 5, 6].map(|at| second(&mut live, at));
        assert_eq!(drawn, [false, false, true, false, false, true]);
        assert!(
            live.apply(state(), 6100),
            "a leader or an alarm cannot wait"
        );
    }

    #[test]
    fn a_second_state_replaces_the_first() {
        let mut live = LiveState::default();
        live.apply(state(), 0);
        live.apply(state(), 0);
        assert_eq!(live.samples.len(), 1);
    }

    #[test]
    fn the_curve_is_bounded() {
        let mut live = LiveState::default();
        for second in 0..2000 {
            live.apply(
                OverviewEvent::Sample {
                    sample: sample(second),
                },
                0,
            );
        }

        assert_eq!(live.samples.len(), SAMPLES_KEPT);
        assert_eq!(live.samples[0].unix_ms, 2000 - SAMPLES_KEPT as u64);
    }

    #[test]
    fn old_data_is_not_summarized_as_the_current_state() {
        let mut live = LiveState::default();
        assert_eq!(live.summary(0), None);
        live.apply(state(), 1000);
        let title = |now_ms| live.summary(now_ms).map(|summary| summary.title);
        assert_ne!(title(2000).as_deref(), Some("No answer"));
        assert_eq!(title(9000).as_deref(), Some("No answer"));
    }

    #[test]
    fn without_an_answer_the_other_members_are_named_with_their_hosts() {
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
    fn a_hidden_page_waits_longer_and_a_shown_one_does_not() {
        let mut live = LiveState::default();
        live.apply(state(), 1000);
        live.await_next(true, 2000);
        assert!(!live.is_outdated(120_000));
        live.await_next(false, 120_000);
        assert!(!live.is_outdated(121_000));
        assert!(live.is_outdated(125_000));
        live.await_next(true, 125_000);
        assert!(live.is_outdated(125_000), "no answer is no reason to trust");
    }

    #[test]
    fn silence_makes_the_figures_stale() {
        let mut live = LiveState::default();
        assert_eq!(live.link(0), ConnectionStatus::Connecting);
        live.apply(state(), 1000);
        assert_eq!(live.link(2000), ConnectionStatus::Live);
        assert_eq!(live.link(9000), ConnectionStatus::Stale);
        live.connected = false;
        assert_eq!(live.link(9000), ConnectionStatus::Reconnecting);
    }
}
