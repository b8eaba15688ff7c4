//! The checks that compare a cluster with its model.

use kvorum_proto::etcdserverpb as pb;
use serde_json::Value;

use crate::files;
use crate::history_check::{self, CheckStats, Log};
use crate::invariant::{Invariant, Outcome};
use crate::model::{Fault, HostId};
use crate::site::{RoundHosts, identity_flags};

/// Low, because outages leave many indeterminate writes, and the history is checked after every episode.
const SEARCH_STEPS_MAX: usize = 20_000;

/// Checks that a write commits if the model has a quorum. The faults of the other members remain.
pub(crate) fn check_progress(site: &mut RoundHosts) -> Outcome {
    let intact = site.model.intact();
    if !site.model.has_quorum(&intact) {
        return Ok(());
    }

    let mut servers = site.model.servers();
    servers.retain(|host| intact.contains(host));
    site.wait(Invariant::Progress, |site| {
        let mut errors = Vec::new();
        for host in &servers {
            match site.write(*host) {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        Err(format!("no write commits: {errors:?}"))
    })
}

/// Checks the status on each host. It may lag behind a fault, so a wrong status is a violation only if it lasts.
pub(crate) fn check_status(site: &mut RoundHosts) -> Outcome {
    for host in site.model.hosts(|voter| voter.fault != Some(Fault::Frozen)) {
        site.wait(Invariant::TruthfulStatus, |site| match site.status(host) {
            Ok(status) if is_healthy(&status) => check_healthy(site, &status)
                .map_err(|error| format!("m{host} reports {}, but {error}", status["health"])),
            _ => Ok(()),
        })?;
    }

    Ok(())
}

/// Returns `true` if a status is healthy, or warns only about the recent past.
pub(crate) fn has_recovered(status: &Value) -> bool {
    const ABOUT_THE_PAST: [&str; 5] = [
        "error-rate",
        "forced-recovery",
        "frequent-elections",
        "member-replaced",
        "slow-disk",
    ];

    let is_alert = |severity: &Value| severity == "warning" || severity == "critical";
    let checks = status["checks"].as_array().into_iter().flatten();
    let alerts: Vec<_> = checks
        .filter(|check| is_alert(&check["severity"]) || is_alert(&check["last_severity"]))
        .collect();
    let is_past = |check: &&Value| ABOUT_THE_PAST.iter().any(|name| check["name"] == *name);

    is_healthy(status) || (!alerts.is_empty() && alerts.iter().all(is_past))
}

fn is_healthy(status: &Value) -> bool {
    status["health"]["title"] == "Healthy"
}

fn check_healthy(site: &mut RoundHosts, status: &Value) -> Result<(), String> {
    let reason = status["health"]["reason"].as_str().unwrap_or_default();
    let stated = stated_tolerance(reason).ok_or("it states no fault tolerance")?;

    // A member with damaged files may have repaired them. The writes below show that.
    let working = site
        .model
        .hosts(|voter| voter.fault.is_none() && site.is_running(voter.host));
    if !site.model.tolerates(&working, stated) {
        let cuts = &site.model.cuts;
        return Err(format!(
            "the working hosts are {working:?}, and the cut links {cuts:?}"
        ));
    }

    for host in site.model.servers() {
        site.write(host)
            .map_err(|error| format!("a write fails on {error}"))?;
    }
    Ok(())
}

/// Extracts the number from "3 of 3 voters online; one failure is tolerated."
fn stated_tolerance(reason: &str) -> Option<usize> {
    let (before, _) = reason.split_once(" failure")?;
    match before.rsplit(' ').next()? {
        "no" => Some(0),
        "one" => Some(1),
        number => number.parse().ok(),
    }
}

/// Checks that the stale or duplicate process on a host exits, and keeps its files.
pub(crate) fn check_gives_up(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.wait(Invariant::OneHistory, |site| {
        if !site.has_given_up(host) {
            return Err(format!(
                "the stale or duplicate process on m{host} keeps running"
            ));
        }
        if !site.data_dir(host).join("state.redb").exists() {
            return Err(format!("m{host} has not kept its files"));
        }
        Ok(())
    })
}

/// Stops the load, and checks its history against the revisions of every server.
pub(crate) fn check_history(site: &mut RoundHosts) -> Outcome<Option<CheckStats>> {
    site.stop_load();

    let mut logs: Vec<(HostId, Log)> = Vec::new();
    for host in site.model.intact() {
        if site.model.servers().contains(&host) {
            logs.push((
                host,
                site.wait(Invariant::Progress, |site| read_log(site, host))?,
            ));
        }
    }

    // A member with latent damage may find it now and stop. What it does return must be right.
    for host in site.model.hosts(|voter| voter.damage.is_some()) {
        logs.extend(read_log(site, host).map(|log| (host, log)));
    }

    let Some((first, log)) = logs.first() else {
        return Ok(None);
    };
    // Leases still expire, so a log that was read later may be longer.
    for (host, other) in &logs {
        if let Some(difference) = log.iter().zip(other).find(|(one, two)| one != two) {
            return Err(Invariant::OneHistory
                .violated(format!("m{first} and m{host} differ: {difference:?}")));
        }
    }

    history_check::check_lease_lifetimes(&site.history, log)
        .and_then(|()| history_check::check_log_within(&site.history, log, SEARCH_STEPS_MAX))
        .map(Some)
        .map_err(|error| Invariant::NoSilentLoss.violated(error))
}

/// Destroys all hosts, restores their backups with the recovery key, and compares the keys at the last revision.
pub(crate) fn check_restore(site: &mut RoundHosts) -> Outcome {
    let Some(host) = site
        .model
        .servers()
        .into_iter()
        .find(|host| site.model.intact().contains(host))
    else {
        return Ok(());
    };
    site.note("restore the backups");
    site.stop_load();

    let all = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let before = site.wait(Invariant::Progress, |site| {
        // A timeline can be restored only from its first snapshot on.
        site.shell(host, "kvorum backup now")?;
        site.call(host, pb::PutRequest::new("last", ""))
            .and_then(|_| site.call(host, all.clone()))
    })?;
    let revision = before.header.map_or(0, |header| header.revision);

    // The backups may have later revisions, in which leases expire.
    let restore = "kvorum restore --from backups --recovery-key recovery.key";
    let timeline = site.wait(Invariant::Progress, |site| {
        site.shell(host, "kvorum backup now")?;
        let plan = site.shell(host, &format!("{restore} --dry-run"))?;
        let field = |before: &str| plan.split_once(before)?.1.split_whitespace().next();
        let reached = field("revision ").and_then(|reached| reached.parse().ok());
        field("Timeline:")
            .filter(|_| reached >= Some(revision))
            .map(str::to_owned)
            .ok_or(plan.clone())
    })?;
    for lost in site.model.all() {
        site.kill(lost);
        files::remove(&site.data_dir(lost));
    }

    let flags = identity_flags(host);
    let restored = site.shell(
        host,
        &format!("{restore} --timeline {timeline} --revision {revision} --bump-revision 0 {flags}"),
    );
    restored.map_err(|error| Invariant::NoSilentLoss.violated(error))?;
    site.start(host);
    let after = site.wait(Invariant::Progress, |site| {
        site.call(
            host,
            pb::RangeRequest {
                revision,
                ..all.clone()
            },
        )
    });

    if after?.kvs != before.kvs {
        return Err(
            Invariant::NoSilentLoss.violated(format!("the restore differs at revision {revision}"))
        );
    }
    Ok(())
}

fn read_log(site: &RoundHosts, host: HostId) -> Result<Log, String> {
    site.with_client(host, site.timeout, async |rpc| {
        history_check::read_log(&rpc).await
    })
}

/// Checks the outages of the round so far against the acknowledged writes.
pub(crate) fn check_outages(site: &mut RoundHosts) -> Outcome {
    let Some(host) = site.model.intact().pop() else {
        return Ok(());
    };
    let count = site.wait(Invariant::TruthfulStatus, |site| {
        site.witnesses.judge(&site.status(host)?)
    })?;
    site.note(&format!("{count} outages agree with the writes"));
    Ok(())
}
