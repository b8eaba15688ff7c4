//! An administrator who does what a warning says.

use serde_json::Value;

use crate::model::HostId;
use crate::statements::ledger::Invariant;
use crate::statements::rules::Condition;
use crate::statements::said::{Alert, items, text_of};
use crate::statements::site::{ScenarioCluster, Step};

/// Remedies that are the body of a request, with its path.
const REQUESTS: [(&str, &str); 3] = [
    ("cancel_watch", "/watches/cancel"),
    ("clear_alarm", "/alarms/clear"),
    ("compact", "/compactions"),
];

/// Commands that only show something, and so cannot end a condition.
const DIAGNOSTICS: [&str; 6] = ["status", "doctor", "logs", "events", "list", "test"];

/// Ends a condition by the advice of a host's warnings, and checks that the warnings end.
///
/// Returns `false` if no warning has a remedy or a command. The caller must then repair the fault.
pub(super) fn follow(site: &mut ScenarioCluster, host: HostId, condition: Condition) -> bool {
    let sample = site.observe(host);
    site.end(condition);

    let followed = items(&sample.status["checks"])
        .iter()
        .filter(|check| Alert::of_check(check).is_some())
        .find_map(|check| apply(site, host, check));
    let Some(followed) = followed else {
        return false;
    };

    let ended = followed
        .and_then(|()| site.wait_healthy(condition.rule().clear))
        .map_err(|error| format!("the advice does not end {condition:?}: {error}"));
    site.check(Invariant::Advice, ended);
    true
}

/// Like [`follow`], for a condition that the manual promises a remedy for.
pub(super) fn require(site: &mut ScenarioCluster, host: HostId, condition: Condition) {
    if !follow(site, host, condition) {
        let detail = format!("no warning has a remedy for {condition:?}");
        site.check(Invariant::Advice, Err(detail));
    }
}

/// Applies the remedy of a check, or runs the command that it quotes. Returns `None` if it has neither.
fn apply(site: &ScenarioCluster, host: HostId, check: &Value) -> Option<Step> {
    let remedy = &check["remedy"];
    for (kind, path) in REQUESTS {
        if remedy[kind].is_object() {
            return Some(site.hosts.post(host, path, &remedy[kind]).map(drop));
        }
    }

    let line = match remedy["raise_quota"]["bytes"].as_u64() {
        Some(bytes) => format!("kvorum config set quota-backend-bytes={bytes}"),
        None => quoted_command(text_of(&check["detail"]))?.to_owned(),
    };
    Some(site.hosts.shell(host, &line).map(drop))
}

/// Returns the first command in backticks that changes something, and has no placeholder such as `NAME`.
pub(super) fn quoted_command(text: &str) -> Option<&str> {
    let is_placeholder = |word: &str| word.chars().all(|letter| letter.is_ascii_uppercase());
    let is_action = |command: &str| {
        let mut words = command.split_whitespace();
        words.next() == Some("kvorum")
            && words.all(|word| !DIAGNOSTICS.contains(&word) && !is_placeholder(word))
    };

    let quoted = text.split('`').skip(1).step_by(2);
    quoted
        .map(|command| command.trim_start_matches("sudo "))
        .find(|command| is_action(command))
}
