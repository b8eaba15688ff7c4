//! Health probes: etcd's `/health` and the Kubernetes-style `/livez` and `/readyz`.

use bytes::Bytes;
use http::{Response, StatusCode, header};
use kvorum_member::{AuthInfo, MemberHandle};
use kvorum_proto::etcdserverpb::{AlarmMember, AlarmType, RangeRequest};

use super::{NO_SNIFF, PLAIN_TEXT, go_error, params, quoted, text};
use crate::{context::IoContext, error::Status};

/// Kubernetes-style probe.
pub(super) struct Probe {
    name: &'static str,
    checks: Vec<&'static str>,
}

/// Reason for a failed check. The texts are etcd's.
#[derive(Debug, thiserror::Error)]
enum HealthError {
    #[error("alarm activated: CORRUPT")]
    Corrupt,
    #[error("not supported for learner")]
    Learner,
    #[error(transparent)]
    Read(#[from] Status),
    #[error("ALARM {0}")]
    Alarm(&'static str),
    #[error("RAFT NO LEADER")]
    NoLeader,
    #[error("RANGE ERROR:{0}")]
    Range(Status),
}

const DATA_CORRUPTION: &str = "data_corruption";
const SERIALIZABLE_READ: &str = "serializable_read";
const LINEARIZABLE_READ: &str = "linearizable_read";
const NON_LEARNER: &str = "non_learner";

/// Returns the probe for `path` with the requested checks: all but the excluded ones, or the single one in the path.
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
            (!checks.is_empty()).then_some(Probe { name, checks })
        }
        None => {
            checks.retain(|check| !is_excluded(query, check));
            Some(Probe { name, checks })
        }
    }
}

/// Returns `true` if the query string has `exclude=<name>`.
fn is_excluded(query: &str, name: &str) -> bool {
    params(query).any(|(key, value)| key == "exclude" && value == name)
}

/// Runs the checks of a probe.
pub(super) async fn probe(
    cx: &IoContext,
    Probe {
        name: probe,
        mut checks,
    }: Probe,
    query: &str,
) -> Response<Bytes> {
    let mut details = String::new();
    let mut healthy = true;

    // etcd has no disk check, so it is listed only when it fails, and not when a single check is requested. The
    // linearizable read would block on the stalled disk and is skipped, so that the prober gets the reason before it
    // times out.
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
        // Probes fail during every start and join. The prober gets the details, and the metrics count the failure.
        tracing::debug!(probe, details, "health check failed");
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

async fn check(handle: &MemberHandle, name: &str) -> Result<(), HealthError> {
    let is_corrupt = |alarm: &AlarmMember| alarm.alarm() == AlarmType::Corrupt;
    match name {
        DATA_CORRUPTION if handle.status().alarms.iter().any(is_corrupt) => {
            Err(HealthError::Corrupt)
        }
        NON_LEARNER if handle.is_learner() => Err(HealthError::Learner),
        SERIALIZABLE_READ | LINEARIZABLE_READ => Ok(read(handle, name == SERIALIZABLE_READ).await?),
        _ => Ok(()),
    }
}

/// Reads one key, which need not exist.
async fn read(handle: &MemberHandle, serializable: bool) -> Result<(), Status> {
    if !serializable && handle.is_withdrawn() {
        return Err(Status::new(tonic::Code::Unavailable, "the disk is full"));
    }

    let request = RangeRequest {
        key: Bytes::from_static(&[0]),
        limit: 1,
        keys_only: true,
        serializable,
        ..Default::default()
    };
    handle.range(&AuthInfo::internal(), request).await?;
    Ok(())
}

pub(super) async fn health(cx: &IoContext, query: &str) -> Response<Bytes> {
    let metrics = &cx.metrics.health;
    match check_health(&cx.handle, query).await {
        Ok(()) => {
            metrics.successes.inc();
            text(StatusCode::OK, PLAIN_TEXT, health_json(true, ""))
        }
        Err(error) => {
            let reason = error.to_string();
            metrics.failures.inc();
            tracing::debug!(reason, "/health check failed");
            let json = health_json(false, &reason);
            go_error(StatusCode::SERVICE_UNAVAILABLE, &json)
        }
    }
}

async fn check_health(handle: &MemberHandle, query: &str) -> Result<(), HealthError> {
    let status = handle.status();
    let mut alarms = status.alarms.iter().map(AlarmMember::alarm);
    if let Some(alarm) = alarms.find(|alarm| !is_excluded(query, alarm.as_str_name())) {
        return Err(HealthError::Alarm(match alarm {
            AlarmType::None => "UNKNOWN",
            raised => raised.as_str_name(),
        }));
    }

    // If the parameter is repeated, the first value applies.
    let serializable = params(query)
        .find(|(key, _)| key == "serializable")
        .is_some_and(|(_, value)| value == "true");
    if !serializable && status.leader == 0 {
        return Err(HealthError::NoLeader);
    }
    // A joining host can read before it serves applications.
    if !serializable && handle.is_learner() && !handle.is_ready() {
        return Err(HealthError::Learner);
    }

    read(handle, serializable).await.map_err(HealthError::Range)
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
        Some(select(uri.path(), uri.query().unwrap_or_default())?.checks)
    }

    #[test]
    fn selects_checks_by_path_and_query() {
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
    fn health_json_matches_etcd() {
        assert_eq!(health_json(true, ""), r#"{"health":"true","reason":""}"#);
        assert_eq!(
            health_json(false, "RANGE ERROR:\"x\"\n"),
            r#"{"health":"false","reason":"RANGE ERROR:\"x\"\n"}"#
        );
    }
}
