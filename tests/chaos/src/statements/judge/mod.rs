//! Compares what kvorum said with what was true, after a scenario has ended. No I/O.
//!
//! A statement is judged by its severity, the host that it names and its numbers. Texts may therefore change, and a new
//! health check needs no change here.

mod alerts;
mod numbers;
#[cfg(test)]
mod tests;
mod verdict;

use super::ledger::{Finding, Ledger};

/// Returns all violations, including repetitions.
pub(super) fn judge(ledger: &Ledger) -> Vec<Finding> {
    let checks: [fn(&Ledger) -> Vec<Finding>; 13] = [
        alerts::missing_statuses,
        alerts::missing_alerts,
        alerts::missing_notifications,
        alerts::false_alerts,
        alerts::false_notifications,
        alerts::repeated_outage_notifications,
        verdict::summaries,
        verdict::gauges,
        verdict::wrong_heartbeats,
        verdict::missing_heartbeats,
        numbers::availability,
        numbers::ongoing_outages,
        numbers::backup_times,
    ];

    let found = checks.into_iter().flat_map(|check| check(ledger));
    found.chain(ledger.findings.iter().cloned()).collect()
}
