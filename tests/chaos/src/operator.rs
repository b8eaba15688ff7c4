//! What an administrator does: create a cluster, end faults, and follow the advice that kvorum prints.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_tests::network::address;
use kvorum_tests::process::write_private;
use serde_json::Value;

use crate::checks::has_recovered;
use crate::files;
use crate::invariant::{Invariant, Outcome};
use crate::model::{Damage, Fault, HostId, Role, Voter};
use crate::site::{RoundHosts, identity_flags};

/// Runs a command, and repeats it while it fails: the cluster rejects some for a few seconds after a change.
pub(crate) fn run(site: &mut RoundHosts, host: HostId, line: &str) -> Outcome<String> {
    site.wait(Invariant::TruthfulStatus, |site| site.shell(host, line))
}

/// Creates a cluster with one member for each role. Every host keeps an image from the time of its first start.
pub(crate) fn create_cluster(site: &mut RoundHosts, roles: &[Role], has_auth: bool) -> Outcome {
    if site.model.is_listed {
        form_from_list(site, roles)?;
    } else {
        // `kvorum init` would do the same through systemd.
        add_voter(site, 1, Role::Server);
        site.start_with(1, &[]);
    }

    run(site, 1, "kvorum admin add root --out-dir client")?;
    if has_auth {
        run(site, 1, "kvorum auth enable")?;
    }
    run(
        site,
        1,
        "kvorum backup setup $PWD/backups --recovery-key recovery.key",
    )?;
    settle(site)?;

    for (host, role) in (1..).zip(roles).skip(site.model.voters.len()) {
        join(site, 1, host, token_command(*role))?;
        settle(site)?;
    }
    Ok(())
}

/// Boots identically configured hosts in a random order, with crashes and partitions, until they are one cluster.
fn form_from_list(site: &mut RoundHosts, roles: &[Role]) -> Outcome {
    (1..)
        .zip(roles)
        .for_each(|(host, role)| add_voter(site, host, *role));
    let hosts = site.model.all();
    let entry = |host: &HostId| format!("m{host}={}", address(*host));
    let list = |hosts: &[HostId]| hosts.iter().map(entry).collect::<Vec<_>>().join(",");
    let secret = [(); 4]
        .map(|()| format!("{:016x}", site.random.u64(..)))
        .concat();
    write_private(&site.dir.join("secret"), secret.as_bytes());
    site.flags = vec![
        format!("--members={}", list(&hosts)),
        format!(
            "--arbiters={}",
            list(&site.model.hosts(|voter| voter.role == Role::Arbiter))
        ),
        "--bootstrap-secret-file=secret".to_owned(),
    ];

    let mut unbooted = hosts.clone();
    for _ in 0..3 * hosts.len() {
        if !unbooted.is_empty()
            && hosts
                .iter()
                .any(|host| site.data_dir(*host).join("pki").exists())
        {
            return Err(Invariant::OneHistory
                .violated(format!("a cluster exists before {unbooted:?} have booted")));
        }

        let [host, other] = [(); 2].map(|()| site.pick(&hosts));
        site.note(&format!("boot m{host}"));
        site.kill(host);
        site.start(host);
        unbooted.retain(|waiting| *waiting != host);
        if site.random.u64(..4) == 0 {
            site.cut(host, other);
        } else {
            site.heal_network();
        }
        let pause = Duration::from_millis(site.random.u64(..1200));
        site.pause(pause)?;
    }

    site.heal_network();
    unbooted.into_iter().for_each(|host| site.start(host));
    site.wait(Invariant::Progress, |site| healthy_ids(site))
        .map(drop)
}

/// Starts a declared host with an empty data directory.
pub(crate) fn start_empty(site: &mut RoundHosts, host: HostId) {
    site.note(&format!("  m{host} starts empty"));
    site.kill(host);
    files::rename(&site.data_dir(host), &site.disk(host).join("old"));
    files::remove(&site.image(host));
    site.start(host);
}

pub(crate) fn token_command(role: Role) -> &'static str {
    match role {
        Role::Server => "kvorum token create",
        Role::Arbiter => "kvorum token create --role arbiter",
    }
}

/// Runs `create_token` on `through`, moves the data directory of `host` aside, and joins with the printed command.
pub(crate) fn join(
    site: &mut RoundHosts,
    through: HostId,
    host: HostId,
    create_token: &str,
) -> Outcome {
    site.note(&format!(
        "  m{host} joins with `{create_token}` on m{through}"
    ));
    site.kill(host);
    files::rename(&site.data_dir(host), &site.disk(host).join("old"));
    files::remove(&site.image(host));

    let printed = run(site, through, create_token)?;
    run(
        site,
        host,
        &format!("{} {}", printed.trim(), identity_flags(host)),
    )?;

    let is_arbiter = create_token.contains("arbiter");
    add_voter(
        site,
        host,
        if is_arbiter {
            Role::Arbiter
        } else {
            Role::Server
        },
    );
    site.start(host);
    Ok(())
}

fn add_voter(site: &mut RoundHosts, host: HostId, role: Role) {
    forget(site, host);
    site.model.voters.push(Voter {
        host,
        role,
        fault: None,
        damage: None,
    });
}

/// Removes the member of a host from the model.
pub(crate) fn forget(site: &mut RoundHosts, host: HostId) {
    site.model.voters.retain(|voter| voter.host != host);
    site.ids.remove(&host);
}

/// Ends all faults of hosts and links. Damaged files remain.
pub(crate) fn end_faults(site: &mut RoundHosts) {
    site.heal_network();
    for host in site.model.all() {
        match site.model.voter_mut(host).fault {
            Some(Fault::Down) => site.start(host),
            Some(Fault::Frozen) => site.unfreeze(host),
            Some(Fault::Stalled) => site.resume_log(host),
            // The fault remains the cause of an exit that is under way, until the cluster has settled.
            Some(Fault::DiskFull) => {
                files::free_disk(&site.disk(host));
                continue;
            }
            None => {}
        }
        site.model.voter_mut(host).fault = None;
    }
}

/// Waits until every member reports a healthy cluster, and follows the advice of those that have given up.
pub(crate) fn settle(site: &mut RoundHosts) -> Outcome {
    loop {
        let next = site.wait(Invariant::Progress, |site| {
            accept_reported_loss(site);
            accept_lost_uncommitted_entries(site);

            match site
                .model
                .all()
                .into_iter()
                .find(|host| site.has_given_up(*host))
            {
                Some(host) => Ok(Err(host)),
                None => healthy_ids(site).map(Ok),
            }
        })?;

        match next {
            Ok(ids) => return accept_ids(site, ids),
            Err(host) => follow_advice(site, host)?,
        }
        if site.model.voters.is_empty() {
            return Ok(());
        }
    }
}

/// Ends the timeline if a damaged single member reports a loss, and dismisses the report as it advises.
fn accept_reported_loss(site: &mut RoundHosts) {
    let [
        Voter {
            host,
            damage: Some(_),
            ..
        },
    ] = site.model.voters[..]
    else {
        return;
    };

    if let Some((_, file)) = loss_report(site, host) {
        site.note(&format!("  m{host} reports a loss"));
        end_timeline(site);
        // The report lasts a moment longer than its file.
        let _ = fs::remove_file(file);
    }
}

/// Dismisses the reports of entries that a member may have appended without a quorum, and then lost.
///
/// The member cannot know that they were never committed. The timeline continues, so the history check still fails if
/// a client had an acknowledgement for one. Any other report, such as that of a divergence, remains and fails the round.
fn accept_lost_uncommitted_entries(site: &mut RoundHosts) {
    for host in site.model.damaged_without_quorum.clone() {
        if let Some((report, file)) = loss_report(site, host)
            && report.contains("no other voter has its entries")
            && fs::remove_file(file).is_ok()
        {
            site.note(&format!("  m{host} reports entries that only it had"));
        }
    }
}

/// Returns a member's report of a loss, and the file whose removal dismisses it.
fn loss_report(site: &RoundHosts, host: HostId) -> Option<(String, PathBuf)> {
    let status = site.status(host).ok()?;
    let checks = status["checks"].as_array()?.iter();
    let mut reports = checks.filter(|check| check["name"] == "data-loss");

    let (report, file) =
        reports.find_map(|report| report["detail"].as_str()?.rsplit_once(" remove "))?;
    // The text of another condition of this check may follow.
    let file = file.split(". ").next()?;
    Some((report.to_owned(), file.trim_end_matches('.').into()))
}

/// Returns the member ID of each host, if all of them report a healthy cluster with the voters of the model.
fn healthy_ids(site: &RoundHosts) -> Result<Vec<(HostId, String)>, String> {
    let voters = site.model.voters.len();
    let member_id = |host| {
        let status = site
            .status(host)
            .map_err(|error| format!("m{host}: {error}"))?;
        let raft = &status["raft"];
        if !has_recovered(&status) || raft["voters"] != voters || raft["learners"] != 0 {
            return Err(format!(
                "m{host} does not report {voters} healthy voters: {} {raft}",
                status["health"]
            ));
        }
        Ok((host, status["identity"]["member_id"].to_string()))
    };

    site.model.all().into_iter().map(member_id).collect()
}

/// Checks that only damaged members were replaced, and updates the model for a healthy cluster.
fn accept_ids(site: &mut RoundHosts, ids: Vec<(HostId, String)>) -> Outcome {
    for (host, id) in ids {
        let previous = site.ids.insert(host, id.clone());
        let is_replaced = previous.as_ref().is_some_and(|previous| *previous != id);

        let voter = site.model.voter_mut(host);
        if is_replaced && voter.damage.is_none() {
            return Err(
                Invariant::NoHarm.violated(format!("the intact member m{host} was replaced"))
            );
        }
        voter.fault = None;
        if is_replaced || voter.damage == Some(Damage::Evident) {
            voter.damage = None;
        }

        // A round replaces members much more often than a site would.
        if is_replaced && site.model.is_listed && !site.model.is_single() {
            run(site, host, &format!("kvorum member admit m{host}"))?;
        }

        if !site.image(host).exists() {
            take_image(site, host);
        }
    }

    site.model.damaged_without_quorum.clear();
    site.set_endpoints(&site.model.servers());
    Ok(())
}

/// Copies a data directory at one instant, as a snapshot of a virtual machine does.
pub(crate) fn take_image(site: &mut RoundHosts, host: HostId) {
    site.freeze(host);
    files::copy(&site.data_dir(host), &site.image(host));
    site.unfreeze(host);
}

/// Runs the commands that a stopped member advises, as printed. Where it prints none, follows the manual.
fn follow_advice(site: &mut RoundHosts, host: HostId) -> Outcome {
    let advice = site.status(host).err().unwrap_or_default() + &logged_text(site, host);
    let advised = |prefix: &str| {
        let mut quoted = advice.split('`').skip(1).step_by(2);
        quoted.find(|command| command.starts_with(prefix))
    };

    if site.model.is_single() {
        end_timeline(site);
        match advised("kvorum recover") {
            Some(recover) => return recover_on(site, host, recover),
            // The member has reported that it needs a backup, and there is none.
            None => forget(site, host),
        }
        return Ok(());
    }

    if site.model.is_listed {
        return Err(Invariant::Progress.violated(format!(
            "the declared host m{host} needs an operator: {advice}"
        )));
    }

    let through = site.pick(&site.model.hosts(|voter| voter.damage.is_none()));
    let role = site.model.voter_mut(host).role;
    let by_name = format!("kvorum member remove m{host}");
    let remove = advised("kvorum member remove").unwrap_or(&by_name);
    let create_token = advised("kvorum token create").unwrap_or(token_command(role));

    site.note(&format!("  `{remove}` on m{through}"));
    run(site, through, remove)?;
    join(site, through, host, create_token)
}

/// Returns the text in the fields of a host's last log line.
fn logged_text(site: &RoundHosts, host: HostId) -> String {
    let line = site.last_log_line(host);
    match serde_json::from_str(&line) {
        Ok(Value::Object(fields)) => fields
            .values()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(" "),
        _ => line,
    }
}

pub(crate) fn end_timeline(site: &mut RoundHosts) {
    site.stop_load();
    site.model.has_timeline_ended = true;
}

/// Makes a host the only member of a new cluster with a printed command.
pub(crate) fn recover_on(site: &mut RoundHosts, host: HostId, command: &str) -> Outcome {
    site.note(&format!("  `{command}` on m{host}"));
    site.stop(host)?;
    let recovered = site.shell(host, command);
    recovered.map_err(|error| Invariant::TruthfulStatus.violated(error))?;

    site.model.voters.clear();
    site.ids.clear();
    add_voter(site, host, Role::Server);
    site.start(host);
    Ok(())
}
