//! Probes: `/health` as etcd has always had it, and `/livez` and `/readyz` of the Kubernetes kind.

use bytes::Bytes;
use http::{Response, StatusCode, header};
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_proto::etcdserverpb::{AlarmMember, AlarmType, RangeRequest};

use super::{NO_SNIFF, PLAIN_TEXT, go_error, params, quoted, text};
use crate::{context::IoContext, error::Status};

/// Probe of the Kubernetes kind: its name and the checks it runs.
type Probe = (&'static str, Vec<&'static str>);

const DATA_CORRUPTION: &str = "data_corruption";
const SERIALIZABLE_READ: &str = "serializable_read";
const LINEARIZABLE_READ: &str = "linearizable_read";
const NON_LEARNER: &str = "non_learner";

/// Returns the probe that `path` names with the checks that it asks for: all but the excluded ones, or one by its own
/// path.
pub(super) fn select(path: &str, query: &str) -> Option<Probe> {
    let mut names = path.strip_prefix('/')?.splitn(2, '/');
    let (name, mut checks) = match names.next()? {
        "livez" => ("livez", vec![SERIALIZABLE_READ]),
        "readyz" => (
            "readyz",
            vec![
                DATA_CORRUPTION,
                SERIALIZABLE_READ,
                LINEARIZABLE_READ,
                NON_LEARNER,
            ],
        ),
        _ => return None,
    };

    match names.next() {
        Some(only) => {
            checks.retain(|check| *check == only);
            (!checks.is_empty()).then_some((name, checks))
        }
        None => {
            checks.retain(|check| !params(query).any(|it| it.0 == "exclude" && it.1 == *check));
            Some((name, checks))
        }
    }
}

/// Runs the checks of a probe.
pub(super) async fn probe(
    cx: &IoContext,
    (probe, mut checks): Probe,
    query: &str,
) -> Response<Bytes> {
    let mut details = String::new();
    let mut healthy = true;

    // etcd knows no such check, so it shows only when it fails; a check that is asked for alone stands alone.
    // What waits for that disk is not asked for then: a probe must learn the reason before it gives up.
    if probe == "readyz"
        && checks.len() > 1
        && let Some(reason) = cx.handle.disk_stall()
    {
        healthy = false;
        details.push_str(&format!("[-]disk failed: {reason}\n"));
        checks.retain(|check| *check != LINEARIZABLE_READ);
    }

    if probe == "readyz"
        && checks.len() > 1
        && let Some(reason) = cx.handle.server_certificate_error()
    {
        healthy = false;
        details.push_str(&format!("[-]certificate failed: {reason}\n"));
    }

    for name in checks {
        let outcome = check(&cx.handle, name).await;
        let health = &cx.metrics.health;
        health.record_check(probe, name, outcome.is_ok());
        match outcome {
            Ok(()) => details.push_str(&format!("[+]{name} ok\n")),
            Err(reason) => {
                healthy = false;
                details.push_str(&format!("[-]{name} failed: {reason}\n"));
            }
        }
    }

    if !healthy {
        tracing::error!(probe, details, "health check failed");
        return go_error(StatusCode::SERVICE_UNAVAILABLE, &details);
    }

    if !params(query).any(|(name, _)| name == "verbose") {
        details.clear();
    }
    let mut response = text(StatusCode::OK, PLAIN_TEXT, details + "ok\n");
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

async fn check(handle: &MemberHandle, name: &str) -> Result<(), String> {
    let is_corrupt = |alarm: &AlarmMember| alarm.alarm() == AlarmType::Corrupt;
    match name {
        DATA_CORRUPTION if handle.status().alarms.iter().any(is_corrupt) => {
            Err("alarm activated: CORRUPT".to_owned())
        }
        NON_LEARNER if handle.is_learner() => Err("not supported for learner".to_owned()),
        SERIALIZABLE_READ | LINEARIZABLE_READ => read(handle, name == SERIALIZABLE_READ).await,
        _ => Ok(()),
    }
}

/// Looks for one key; that there is none does not matter.
async fn read(handle: &MemberHandle, serializable: bool) -> Result<(), String> {
    let request = RangeRequest {
        key: Bytes::from_static(&[0]),
        limit: 1,
        keys_only: true,
        serializable,
        ..Default::default()
    };
    let read = handle.range(&AuthInfo::internal(), request).await;
    let error_text = |error| Status::from(error).message.into_owned();
    read.map(drop).map_err(error_text)
}

pub(super) async fn health(cx: &IoContext, query: &str) -> Response<Bytes> {
    let metrics = &cx.metrics.health;
    match check_health(&cx.handle, query).await {
        Ok(()) => {
            metrics.successes.inc();
            text(StatusCode::OK, PLAIN_TEXT, health_json(true, ""))
        }
        Err(reason) => {
            metrics.failures.inc();
            tracing::warn!(reason, "/health is false");
            let json = health_json(false, &reason);
            go_error(StatusCode::SERVICE_UNAVAILABLE, &json)
        }
    }
}

async fn check_health(handle: &MemberHandle, query: &str) -> Result<(), String> {
    let status = handle.status();
    let is_excluded = |alarm: &AlarmMember| {
        let name = alarm.alarm().as_str_name();
        params(query).any(|pair| pair.0 == "exclude" && pair.1 == name)
    };
    if let Some(alarm) = status.alarms.iter().find(|alarm| !is_excluded(alarm)) {
        return Err(match alarm.alarm() {
            AlarmType::None => "ALARM UNKNOWN".to_owned(),
            raised => format!("ALARM {}", raised.as_str_name()),
        });
    }

    // The first of several counts.
    let serializable = params(query).find(|pair| pair.0 == "serializable");
    let serializable = serializable.is_some_and(|pair| pair.1 == "true");
    if !serializable && status.leader == 0 {
        return Err("RAFT NO LEADER".to_owned());
    }

    let read = read(handle, serializable).await;
    read.map_err(|error| format!("RANGE ERROR:{error}"))
}

fn health_json(healthy: bool, reason: &str) -> String {
    let reason = quoted(reason);
    format!(r#"{{"health":"{healthy}","reason":{reason}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks(target: &'static str) -> Option<Vec<&'static str>> {
        let uri = http::Uri::from_static(target);
        let (_, checks) = select(uri.path(), uri.query().unwrap_or_default())?;
        Some(checks)
    }

    #[test]
    fn probes_run_what_the_path_and_query_ask() {
        let all = [
            "data_corruption",
            "serializable_read",
            "linearizable_read",
            "non_learner",
        ];
        assert_eq!(checks("/readyz").expect("known"), all);
        assert_eq!(checks("/readyz?verbose").expect("known"), all);
        assert_eq!(
            checks("/readyz?exclude=non_learner&exclude=data%5fcorruption&exclude=x")
                .expect("known"),
            ["serializable_read", "linearizable_read"]
        );
        assert_eq!(
            checks("/readyz/linearizable_read").expect("known"),
            ["linearizable_read"]
        );
        assert_eq!(checks("/livez").expect("known"), ["serializable_read"]);
        assert_eq!(checks("/livez/linearizable_read"), None);
        assert_eq!(checks("/readyzz"), None);
        assert_eq!(checks("/readyz/"), None);
        assert_eq!(checks("/health"), None);
        assert_eq!(checks("/"), None);
    }

    #[test]
    fn health_is_etcds_json() {
        assert_eq!(health_json(true, ""), r#"{"health":"true","reason":""}"#);
        assert_eq!(
            health_json(false, "RANGE ERROR:\"x\"\n"),
            r#"{"health":"false","reason":"RANGE ERROR:\"x\"\n"}"#
        );
    }
}
