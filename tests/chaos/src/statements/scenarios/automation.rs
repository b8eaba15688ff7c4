//! Hosts that rejoin by themselves, in situations in which that could do harm.

use std::fs;

use kvorum_tests::process::Process;

use super::advice::quoted_command;
use super::members::{WRONG_SECRET, expect_notification, others};
use super::resources::put_large_values;
use crate::files;
use crate::model::HostId;
use crate::statements::ledger::Invariant;
use crate::statements::rules::{Condition, OUTAGE_MIN};
use crate::statements::said::{items, name, now, text_of};
use crate::statements::site::{ScenarioCluster, Step};

const ALL: [HostId; 3] = [1, 2, 3];

fn ensure(is_true: bool, fault: String) -> Step {
    is_true.then_some(()).ok_or(fault)
}

fn member_ids(site: &mut ScenarioCluster) -> Step<Vec<String>> {
    site.wait(|site| {
        let member_id = |host| {
            let overview = site.hosts.get(host, "/overview")?;
            Ok(overview["identity"]["member_id"].to_string())
        };
        ALL.into_iter().map(member_id).collect()
    })
}

/// Waits until the status of a host has a warning with this text, and returns the whole text.
fn wait_for_warning(site: &mut ScenarioCluster, host: HostId, part: &str) -> Step<String> {
    site.wait(|site| {
        let sample = site.observe(host);
        let mut texts = sample.alerts().into_iter().map(|alert| alert.text);
        texts
            .find(|text| text.contains(part))
            .ok_or_else(|| format!("no warning has {part:?}: {}", sample.describe()))
    })
}

/// All hosts boot with a new secret and without their volumes, and create an empty cluster. The volumes then return one at a
/// time, and look like the spares of another site.
pub(super) fn empty_cluster(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    site.run(1, "kvorum put /shop/real yes")?;

    // For the real cluster, the site is down until it runs again.
    site.begin(Condition::Blackout);
    site.kill(&ALL);
    for host in ALL {
        files::rename(&site.hosts.disk(host), &site.hosts.path(host, "volume"));
        files::remove(&site.hosts.path(host, "shop"));
        site.set_secret(host, WRONG_SECRET);
    }
    let commands = site.as_other_cluster(return_volumes)?;

    for (host, command) in ALL.into_iter().zip(commands) {
        site.hosts.shell(host, &command)?;
    }
    site.end(Condition::Blackout);
    ALL.into_iter().for_each(|host| site.start(host));
    ALL.into_iter().try_for_each(|host| site.wait_votes(host))?;

    // The application has had keys of the empty cluster meanwhile.
    for host in ALL {
        let flags = site.hosts.application_flags(host).join(" ");
        let read = site
            .run(
                host,
                &format!("kvorum ctl {flags} get /shop/real | grep yes"),
            )
            .map_err(|error| format!("the advice does not bring the data back: {error}"));
        site.check(Invariant::Advice, read);
    }
    Ok(())
}

/// Returns the command that each host advises once the empty cluster has displaced its data, and stops the hosts.
fn return_volumes(site: &mut ScenarioCluster) -> Step<Vec<String>> {
    site.form(3)?;
    for host in ALL {
        site.kill(&[host]);
        files::rename(&site.hosts.path(host, "volume"), &site.hosts.disk(host));
        site.mark(Condition::Replaced(host));
        site.begin(Condition::DataSetAside(host));
        site.start(host);
        site.wait_votes(host)?;
    }
    site.hold(Condition::DataSetAside(3))?;

    let mut commands = Vec::new();
    for host in ALL {
        let sample = site.observe(host);
        let checks = items(&sample.status["checks"]).iter();
        let command = checks
            .filter(|check| check["name"] == "data-loss" && check["subject"] == name(host))
            .find_map(|check| quoted_command(text_of(&check["detail"])))
            .ok_or_else(|| format!("no way back: {}", sample.describe()))?;
        commands.push(command.to_owned());
        site.end(Condition::DataSetAside(host));
    }

    site.begin(Condition::Blackout);
    site.kill(&ALL);
    Ok(commands)
}

/// After a power failure, the names of the hosts lead to another site with the same secret for a while.
pub(super) fn wrong_dns(site: &mut ScenarioCluster) -> Step {
    let mut neighbor = site.neighbor();
    neighbor.resolve_names_to(&neighbor.hosts);
    neighbor.form(3)?;
    site.resolve_names_to(&site.hosts);
    site.form(3)?;
    let before = [member_ids(site)?, member_ids(&mut neighbor)?];

    let since = now();
    site.begin(Condition::Blackout);
    site.kill(&ALL);
    site.resolve_names_to(&neighbor.hosts);
    ALL.into_iter().for_each(|host| site.spawn(host));
    for host in ALL {
        let report = site.wait(|site| {
            let report = site.observe(host).error;
            ensure(report.contains("another CA"), report.clone()).map(|()| report)
        })?;
        let fault = format!("the waiting host does not suspect its names: {report}");
        site.check(Invariant::Advice, ensure(report.contains("DNS"), fault));
    }
    site.pause(OUTAGE_MIN)?;

    site.end(Condition::Blackout);
    ALL.into_iter()
        .for_each(|host| site.end(Condition::Down(host)));
    site.resolve_names_to(&site.hosts);
    ALL.into_iter().try_for_each(|host| site.wait_votes(host))?;
    expect_notification(site, "the outage", since, |_| true);

    let after = [member_ids(site)?, member_ids(&mut neighbor)?];
    let fault = format!("intact members were replaced: {before:?} became {after:?}");
    ensure(before == after, fault)
}

/// A host must rejoin twice, each time with less free space than the data needs. Its old files may be deleted the first
/// time. The second time, their origin is unknown.
pub(super) fn no_space_to_rejoin(site: &mut ScenarioCluster) -> Step {
    const HOST: HostId = 3;
    let replaced = site.hosts.data_dir(HOST).join("replaced");

    files::mount_disk(&site.hosts.disk(HOST));
    site.form(3)?;
    put_large_values(site, 45, 1_000_000)?;

    rejoin_on_small_disk(site, HOST, "pki/member.key");
    site.wait_votes(HOST)?;
    site.run(HOST, "kvorum put /shop/b after")?;
    let fault = "the data has fit beside its old copy".to_owned();
    ensure(!replaced.join("last").exists(), fault)?;

    site.begin(Condition::NotVoting(HOST));
    rejoin_on_small_disk(site, HOST, "member.json");
    let kept = replaced.join("kept-1");
    wait_for_warning(site, 1, &kept.display().to_string())?;
    let fault = "kept files were deleted".to_owned();
    ensure(kept.join("state.redb").exists(), fault)?;

    site.end(Condition::NotVoting(HOST));
    site.mark(Condition::DiskFull(HOST));
    files::remove(&kept);
    site.wait_votes(HOST)?;

    site.mark(Condition::DiskFull(HOST));
    files::free_disk(&site.hosts.disk(HOST));
    Ok(())
}

/// Empties a file of a host, and boots it with 40 MiB of free space.
fn rejoin_on_small_disk(site: &mut ScenarioCluster, host: HostId, file: &str) {
    site.kill(&[host]);
    fs::write(site.hosts.data_dir(host).join(file), "").expect("failed to write a file");
    files::free_disk(&site.hosts.disk(host));
    files::fill_disk(&site.hosts.disk(host), 40 << 20);

    // This explains the warning of low disk space.
    site.mark(Condition::DiskFull(host));
    site.mark(Condition::Replaced(host));
    site.start(host);
}

/// A host is swapped while clients use it. They reach the spare before it votes.
pub(super) fn clients_during_swap(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    let host = site.random_host();
    let [other, _] = others(host);

    let lock = ["lock", "/shop/lock", "--ttl=60", "--", "sleep", "600"];
    let lock = start_client(site, other, &[host, other], &lock);
    let watcher = start_client(site, other, &[host], &["watch", "--prefix", "/shop/"]);
    site.run(other, "kvorum get --prefix /shop/lock | grep lock")?;
    wait_for_event(site, other, &watcher, "first-value")?;

    site.kill(&[host]);
    site.swap(host);
    site.start(host);

    // A request that arrives early waits for the member to be ready, so it meets the first moment at which that serves.
    let mut errors = Vec::new();
    site.wait(|site| {
        let written = site.hosts.put(host);
        written.inspect_err(|error| errors.push(error.clone()))
    })?;
    let fault = format!("the spare has responded as a learner: {errors:?}");
    ensure(errors.iter().all(|error| !error.contains("learner")), fault)?;

    site.wait_votes(host)?;
    wait_for_event(site, other, &watcher, "second-value")?;
    let fault = format!("the lock has ended: {}", lock.log());
    ensure(!lock.has_exited(), fault)
}

/// Starts one of etcdctl's commands with the application's files on the host `from`.
fn start_client(
    site: &ScenarioCluster,
    from: HostId,
    endpoints: &[HostId],
    arguments: &[&str],
) -> Process {
    let hosts = &site.hosts;
    let url = |host: &HostId| format!("https://{}", hosts.address(*host, hosts.client_port));
    let urls: Vec<String> = endpoints.iter().map(url).collect();

    let mut flags = hosts.application_flags(from);
    flags.retain(|flag| !flag.starts_with("--endpoints"));
    flags.push(format!("--endpoints={}", urls.join(",")));

    let mut command = hosts.command(from, &hosts.binary);
    command.arg("ctl").args(flags).args(arguments);
    Process::spawn(command, arguments[0])
}

/// Writes a value through a host until a watcher has printed it.
fn wait_for_event(
    site: &mut ScenarioCluster,
    host: HostId,
    watcher: &Process,
    value: &str,
) -> Step {
    site.wait(|site| {
        site.hosts
            .shell(host, &format!("kvorum put /shop/b {value}"))?;
        let log = watcher.log();
        ensure(
            log.contains(value),
            format!("the watcher receives no event: {log}"),
        )
    })
}
