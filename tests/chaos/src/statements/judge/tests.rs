//! Each check accepts a true statement, and rejects a false or missing one.

use serde_json::{Value, json};

use super::judge;
use crate::statements::ledger::{Invariant, Ledger};
use crate::statements::rules::{Condition, Seconds};
use crate::statements::said::{ALERTS_PATH, Message, Sample, Span, ping_path, text_of};

/// Returns the ledger of a site whose first host sends a heartbeat every 20 s, except during an outage.
fn site_with(condition: Condition, start: Seconds, end: Seconds) -> Ledger {
    let span = Span::new(start, end);
    let mut ledger = Ledger::default();
    ledger.record(condition, span);

    let is_outage = matches!(condition, Condition::Blackout | Condition::NoQuorum);
    for second in 0..1000_u32 {
        let time = f64::from(second);
        if is_outage && span.contains(Span::at(time)) {
            continue;
        }

        ledger.writes.push(Span::at(time));
        if second.is_multiple_of(20) {
            ledger.messages.push(ping(time, ""));
        }
    }
    ledger
}

fn ping(time: Seconds, suffix: &str) -> Message {
    Message {
        time,
        path: format!("{}{suffix}", ping_path(1)),
        body: String::new(),
    }
}

fn warning(name: &str, subject: &str) -> Value {
    json!({"name": name, "subject": subject, "severity": "warning"})
}

/// Returns a sample of the first host in which the summary, the exit code and the metrics agree with the check.
fn sample(time: Seconds, check: Option<Value>) -> Sample {
    let severity = if check.is_some() { "warning" } else { "good" };
    let gauge = |check: &Value| {
        let name = text_of(&check["name"]);
        format!("kvorum_health_check_status{{check=\"{name}\"}} 2")
    };

    Sample {
        host: 1,
        span: Span::at(time),
        exit_code: Some(i32::from(check.is_some())),
        metrics: check.as_ref().map(gauge).unwrap_or_default(),
        status: json!({"health": {"severity": severity}, "checks": check.as_slice()}),
        error: String::new(),
    }
}

fn notification(time: Seconds, event: &str, mut check: Value) -> Message {
    check["event"] = json!(event);
    Message {
        time,
        path: ALERTS_PATH.to_owned(),
        body: json!({"id": time.to_string(), "checks": [check]}).to_string(),
    }
}

fn violated(ledger: &Ledger) -> Vec<Invariant> {
    let findings = judge(ledger);
    findings.iter().map(|finding| finding.invariant).collect()
}

#[test]
fn lasting_condition_needs_a_warning_that_names_its_host() {
    let condition = Condition::NotVoting(3);
    let end = 100.0 + condition.hold_time();
    let judged = |time: Seconds, check: Option<Value>| {
        let mut ledger = site_with(condition, 100.0, end);
        let firing = notification(end - 1.0, "firing", warning("any", "kv3"));
        ledger.messages.push(firing);
        ledger.samples.push(sample(time, check));
        violated(&ledger)
    };

    assert!(judged(101.0, None).is_empty());
    assert!(judged(end, Some(warning("any", "kv3"))).is_empty());
    assert_eq!(judged(end, None), [Invariant::NothingMissing]);
    assert_eq!(
        judged(end, Some(warning("any", "kv2"))),
        [Invariant::NothingMissing, Invariant::NothingFalse]
    );
    assert_eq!(
        judged(end + 100.0, Some(warning("any", "kv3"))),
        [Invariant::NothingFalse]
    );
}

#[test]
fn resolved_notification_does_not_cover_a_lasting_condition() {
    let mut ledger = site_with(Condition::Down(3), 100.0, 400.0);
    let check = warning("any", "kv3");
    ledger
        .messages
        .push(notification(130.0, "firing", check.clone()));
    assert!(violated(&ledger).is_empty());

    ledger.messages.push(notification(200.0, "resolved", check));
    assert_eq!(violated(&ledger), [Invariant::NothingMissing]);
}

#[test]
fn routine_restart_explains_no_warning() {
    let judged = |end: Seconds| {
        let mut ledger = site_with(Condition::Starting(2), 100.0, end);
        ledger
            .samples
            .push(sample(end, Some(warning("any", "kv2"))));
        violated(&ledger)
    };

    assert_eq!(judged(102.0), [Invariant::NothingFalse]);
    assert!(judged(200.0).is_empty());
}

#[test]
fn measured_slow_sync_explains_only_a_slow_disk() {
    let judged = |name: &str| {
        let mut ledger = site_with(Condition::SlowSync, 100.0, 101.0);
        ledger
            .samples
            .push(sample(110.0, Some(warning(name, "kv1"))));
        violated(&ledger)
    };

    assert!(judged("slow-disk").is_empty());
    assert_eq!(judged("disk-space"), [Invariant::NothingFalse]);
}

#[test]
fn exit_code_metrics_and_heartbeat_follow_the_checks() {
    let judged = |change: fn(&mut Ledger)| {
        let mut ledger = site_with(Condition::ClockBehind(1), 100.0, 200.0);
        for time in [150.0, 160.0] {
            ledger
                .samples
                .push(sample(time, Some(warning("any", "kv1"))));
        }
        change(&mut ledger);
        violated(&ledger)
    };

    assert!(judged(|_| {}).is_empty());
    assert!(judged(|ledger| ledger.samples[0].metrics.clear()).is_empty());

    let lies: [fn(&mut Ledger); 4] = [
        |ledger| ledger.samples[0].exit_code = Some(0),
        |ledger| {
            ledger
                .samples
                .iter_mut()
                .for_each(|sample| sample.metrics.clear())
        },
        |ledger| ledger.messages.push(ping(150.0, "/fail")),
        |ledger| {
            ledger
                .messages
                .retain(|message| message.time < 110.0 || message.time > 155.0)
        },
    ];
    for lie in lies {
        assert_eq!(judged(lie), [Invariant::OneVerdict]);
    }
}

#[test]
fn outage_is_listed_as_the_client_saw_it() {
    let judged = |outages: &[(u64, u64, &str)]| {
        let describe = |&(start_s, duration_s, kind): &(u64, u64, &str)| {
            json!({
                "start_unix_ms": start_s * 1000,
                "duration_ms": duration_s * 1000,
                "is_ongoing": false,
                "cause": {"kind": kind},
            })
        };
        let listed: Vec<Value> = outages.iter().map(describe).collect();

        let mut last = sample(900.0, None);
        last.status["availability"] = json!({"outages": listed});
        let mut ledger = site_with(Condition::Blackout, 100.0, 200.0);
        ledger.samples.push(last);
        violated(&ledger)
    };

    let right = (99, 102, "all_stopped");
    assert!(judged(&[right]).is_empty());
    assert_eq!(judged(&[]), [Invariant::NothingMissing]);
    assert_eq!(judged(&[(99, 50, "all_stopped")]), [Invariant::Numbers]);
    assert_eq!(judged(&[(99, 102, "no_leader")]), [Invariant::Advice]);
    assert_eq!(
        judged(&[right, (500, 50, "no_leader")]),
        [Invariant::NothingFalse]
    );
}

#[test]
fn downtime_is_listed_as_it_happened() {
    let judged = |start_s: u64, end_s: u64| {
        let down = json!({"start_unix_ms": start_s * 1000, "end_unix_ms": end_s * 1000});
        let mut last = sample(900.0, None);
        last.status["availability"] = json!({"hosts": [{"name": "kv3", "down": [down]}]});

        let mut ledger = site_with(Condition::Down(3), 100.0, 200.0);
        let firing = notification(130.0, "firing", warning("any", "kv3"));
        ledger.messages.push(firing);
        ledger.samples.push(last);
        violated(&ledger)
    };

    assert!(judged(101, 202).is_empty());
    assert_eq!(judged(150, 200), [Invariant::NothingMissing]);
    assert_eq!(judged(100, 300), [Invariant::NothingFalse]);
}
