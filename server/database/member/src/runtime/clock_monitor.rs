//! Reports wrong clocks, and saves the settled time for the next start.

use std::time::{Duration, Instant};

use kvorum_admin_api::format;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::cluster_time::CLOCK_TOLERANCE_MS;
use kvorum_telemetry::Condition;
use kvorum_telemetry::metrics::families::gauge;
use kvorum_types::Timestamp;
use prometheus::IntGauge;

use crate::state::MemberState;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds of the save interval. The interval equals the uptime, so that a host that often loses power still makes
/// progress.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(60);
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(3600);

const WRONG_CLOCK: Condition = Condition::new(
    CheckName::ClockOffset,
    CheckSeverity::Warning,
    "Wrong clock",
);
const INVALID_SERVER_CERTIFICATE: Condition = Condition::new(
    CheckName::ServerCertificate,
    CheckSeverity::Critical,
    "Invalid server certificate",
)
.with_link("View certificates", "/certificates");

/// Periodic work for the wall clock. Owned by the store thread, as it writes a file.
#[derive(Debug)]
pub(crate) struct ClockMonitor {
    offset: IntGauge,
    next_check: Instant,
    next_save: Instant,
}

impl ClockMonitor {
    pub(crate) fn new(shared: &MemberState) -> Self {
        Self {
            offset: gauge(
                &shared.telemetry.metrics().registry,
                "kvorum_clock_offset_seconds",
                "Offset of this member's clock from the cluster time; 0 if within one second.",
            ),
            next_check: Instant::now(),
            next_save: Instant::now(),
        }
    }

    pub(crate) fn tick(&mut self, shared: &MemberState) {
        let now = Instant::now();
        if now >= self.next_check {
            self.next_check = now + CHECK_INTERVAL;
            shared
                .telemetry
                .local_checks()
                .set(WRONG_CLOCK, self.check(shared));
            shared.telemetry.local_checks().set(
                INVALID_SERVER_CERTIFICATE,
                shared
                    .keys
                    .server_certificate_error(shared.wall_clock().time()),
            );
        }

        if now >= self.next_save || shared.is_stopping() {
            let uptime = Duration::from_millis(shared.clock.now_ms());
            self.next_save = now + uptime.clamp(SAVE_INTERVAL_MIN, SAVE_INTERVAL_MAX);
            if let Err(error) = shared.wall_clock().save(&shared.options.data_dir) {
                tracing::warn!(%error, "failed to save the settled time");
            }
        }
    }

    /// Updates the offset metric and describes the clocks that are skewed.
    fn check(&self, shared: &MemberState) -> Option<String> {
        let time = shared.wall_clock().time();
        let own_offset_ms = Timestamp::now()
            .unix_ms()
            .saturating_sub(time.now.unix_ms());
        self.offset.set(own_offset_ms / 1000);
        if !time.is_known {
            return Some("No member's clock is set: all show a time before this version was built. Enable NTP.".into());
        }

        let mut offsets = shared.wall_clock().peer_offsets(time);
        offsets.push((shared.identity.member_id, own_offset_ms));
        offsets.retain(|(_, offset_ms)| offset_ms.saturating_abs() > CLOCK_TOLERANCE_MS);

        let view = shared.replicated.view();
        let sentences = offsets.into_iter().map(|(id, offset_ms)| {
            let member = view.members.iter().find(|member| member.id == id.0);
            let name = member.map_or_else(|| id.to_string(), |member| member.name.clone());
            let direction = if offset_ms > 0 { "ahead" } else { "behind" };
            // Rounded to minutes, so that the text does not change with each reading.
            let amount = format::duration((offset_ms.unsigned_abs() + 30_000) / 60_000 * 60_000);
            format!("The clock of {name} is {amount} {direction}. ")
        });
        let text: String = sentences.collect();
        (!text.is_empty()).then(|| text + "Enable NTP.")
    }
}
