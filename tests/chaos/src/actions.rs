//! The faults and the operator's actions. Each changes the site and records that in its model.
//!
//! Some losses leave no evidence. The preconditions avoid exactly these, so the checks excuse nothing:
//!
//! - A directory is reverted, or has a damaged log tail that is newer than its sync marker, only while all other members
//!   are reachable and know better.
//! - Clients do not use a reverted member that believes it is the only voter until it has had contact with its peers.

use std::fs;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::network::TEST_PROCESS;
use kvorum_tests::requests::get;
use rustix::process::Signal;

use crate::elections::{failover, firewall};
use crate::invariant::{Invariant, Outcome};
use crate::model::{Damage, Fault, HostId, Model, Role};
use crate::site::{RoundHosts, client_url};
use crate::{boxes, checks, files, operator};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Action {
    pub(crate) name: &'static str,
    /// Relative frequency.
    pub(crate) weight: u64,
    pub(crate) is_possible: fn(&Model) -> bool,
    /// The host has an intact member, and is the leader in at least half of the cases.
    pub(crate) perform: fn(&mut RoundHosts, HostId) -> Outcome,
}

const fn action(
    name: &'static str,
    weight: u64,
    is_possible: fn(&Model) -> bool,
    perform: fn(&mut RoundHosts, HostId) -> Outcome,
) -> Action {
    Action {
        name,
        weight,
        is_possible,
        perform,
    }
}

pub(crate) const ACTIONS: &[Action] = &[
    // Processes and disks.
    action("kill", 4, always, kill),
    action("stop", 2, always, stop),
    action("freeze", 2, always, freeze),
    action("crash", 3, always, crash),
    action("failover", 3, has_spare_voter, failover),
    action("power-failure", 3, always, power_failure),
    action("torn-power-failure", 4, has_spare_voter, torn_power_failure),
    action("stall-disk", 2, is_calm_with_peers, stall_disk),
    action("fill-disk", 3, always, fill_disk),
    action("use-tolerance", 2, is_calm_with_peers, use_tolerance),
    // Links.
    action("outage", 12, Model::is_calm, outage),
    action("isolate", 3, has_peers, isolate),
    action("cut-outbound", 2, has_peers, cut_outbound),
    action("cut-inbound", 2, has_peers, cut_inbound),
    action("cut-link", 2, has_peers, cut_link),
    action("firewall", 3, has_spare_voter, firewall),
    // Files.
    action("flip-log-bit", 3, Model::allows_damage, flip_log_bit),
    action(
        "flip-applied-log-bits",
        2,
        Model::is_calm,
        flip_applied_log_bits,
    ),
    action(
        "zero-synced-tail",
        3,
        Model::allows_damage,
        zero_synced_tail,
    ),
    action("zero-recent-tail", 2, others_know_better, zero_recent_tail),
    action("zero-idle-tail", 2, Model::is_single, zero_idle_tail),
    action("corrupt-state", 2, Model::allows_damage, corrupt_state),
    action(
        "flip-while-running",
        2,
        |model| has_peers(model) && model.allows_damage(),
        flip_while_running,
    ),
    action("delete-file", 3, Model::allows_damage, delete_file),
    action(
        "empty-directory",
        2,
        |model| !model.is_listed && model.allows_damage(),
        empty_directory,
    ),
    // Boxes of a declared cluster.
    action(
        "swap",
        6,
        |model| model.is_listed && has_peers(model) && model.allows_damage(),
        boxes::swap,
    ),
    action("put-back", 4, is_calm_and_declared, boxes::put_back),
    action("foreign-box", 4, is_calm_and_declared, boxes::foreign_box),
    action("spare-box", 4, is_calm_and_declared, boxes::spare_box),
    action(
        "swap-behind-firewall",
        3,
        is_calm_and_declared,
        boxes::swap_behind_firewall,
    ),
    // The operator.
    action("take-image", 1, Model::is_calm, take_image),
    action("revert", 5, others_know_better, revert),
    action("start-copy", 4, is_calm_with_peers, start_copy),
    action(
        "join",
        2,
        |model| is_changeable(model) && model.voters.len() < 5,
        join,
    ),
    action(
        "remove",
        2,
        |model| is_changeable(model) && model.servers().len() > 1,
        remove,
    ),
    action("upgrade", 2, Model::is_calm, upgrade),
    action(
        "rotate-ca",
        2,
        |model| model.is_calm() && !model.has_rotated,
        rotate_ca,
    ),
    action(
        "lock-out",
        2,
        |model| is_changeable(model) && model.servers().len() > 1 && model.voters.len() > 2,
        lock_out,
    ),
    action(
        "recover",
        1,
        |model| is_changeable(model) && has_peers(model),
        recover,
    ),
];

/// Faults that the model does not record, with the invariant that a check must then find violated.
pub(crate) const SABOTAGE: &[(Action, Invariant)] = &[
    (
        action("revert-single", 1, always, revert_single),
        Invariant::NoSilentLoss,
    ),
    (action("terminate", 1, always, terminate), Invariant::NoHarm),
    (
        action("block-clients", 1, always, block_clients),
        Invariant::Progress,
    ),
    (
        action("pretend-stalled", 1, always, pretend_stalled),
        Invariant::TruthfulStatus,
    ),
];

fn always(_: &Model) -> bool {
    true
}

fn has_peers(model: &Model) -> bool {
    !model.is_single()
}

fn is_calm_with_peers(model: &Model) -> bool {
    model.is_calm() && has_peers(model)
}

/// Returns `true` if the operator may add and remove hosts.
fn is_changeable(model: &Model) -> bool {
    model.is_calm() && !model.is_listed
}

fn is_calm_and_declared(model: &Model) -> bool {
    model.is_listed && is_calm_with_peers(model) && model.allows_damage()
}

fn has_spare_voter(model: &Model) -> bool {
    model.is_calm() && model.voters.len() > 2 && model.servers().len() > 1
}

fn others_know_better(model: &Model) -> bool {
    // After a rotation, the others reject the certificate in an old image, and so cannot tell it anything.
    is_calm_with_peers(model) && model.allows_damage() && !model.has_rotated
}

fn kill(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.kill(host);
    site.model.voter_mut(host).fault = Some(Fault::Down);
    Ok(())
}

fn stop(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model.voter_mut(host).fault = Some(Fault::Down);
    site.stop(host)
}

/// Keeps a majority or all of the voters from committing, for long enough to be an outage.
fn outage(site: &mut RoundHosts, _: HostId) -> Outcome {
    const DROP_LARGE_PACKETS: &str = "nft 'table ip mtu { chain input { type filter hook input priority 0; \
                                      tcp dport 2380 meta length > 300 drop; }; }'";
    let mut hosts = site.model.intact();
    site.random.shuffle(&mut hosts);
    hosts.truncate(site.pick(&[hosts.len() / 2 + 1, hosts.len()]));
    let fault = site.pick(&[
        Some(Fault::Down),
        Some(Fault::Frozen),
        Some(Fault::Stalled),
        None,
    ]);
    site.note(&format!("  {fault:?} on {hosts:?}"));

    for host in hosts.iter().copied() {
        match fault {
            Some(Fault::Down) => site.kill(host),
            Some(Fault::Frozen) => site.freeze(host),
            Some(_) => site.stall_log(host),
            None => drop(site.shell(host, DROP_LARGE_PACKETS).expect("nft runs")),
        }
        site.model.voter_mut(host).fault = fault;
    }
    let duration = Duration::from_secs(site.random.u64(8..18));
    site.pause(duration)?;

    for host in hosts.into_iter().filter(|_| fault.is_none()) {
        site.shell(host, "nft delete table ip mtu")
            .expect("nft runs");
    }
    operator::end_faults(site);
    operator::settle(site)
}

fn freeze(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.freeze(host);
    site.model.voter_mut(host).fault = Some(Fault::Frozen);
    Ok(())
}

fn crash(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.kill(host);
    site.start(host);
    Ok(())
}

fn power_failure(site: &mut RoundHosts, _: HostId) -> Outcome {
    let hosts = site
        .model
        .hosts(|voter| voter.fault.is_none() && site.is_running(voter.host));
    hosts.iter().for_each(|host| site.kill(*host));
    hosts.iter().for_each(|host| site.start(*host));
    Ok(())
}

/// Cuts the power of all hosts during a write of `host`, and leaves another one dead.
fn torn_power_failure(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    let others = site.model.hosts(|voter| voter.host != host);
    others.iter().for_each(|other| site.freeze(*other));
    site.pause(Duration::from_millis(200))?;

    // No one can acknowledge what a leader writes from here on.
    let dir = site.data_dir(host);
    let segment = files::last_segment(&dir);
    let sync_marker = || fs::read(dir.join("log/sync-marker")).expect("the log has a marker");
    let (before, marked) = (files::written_len(&segment), sync_marker());
    let _unacknowledged = site.write(host);
    site.model
        .all()
        .into_iter()
        .for_each(|host| site.kill(host));

    let end = files::written_len(&segment);
    if end > before && sync_marker() == marked && files::last_segment(&dir) == segment {
        files::flip_bits(&segment, end - 1..end, 1, &mut site.random);
    }

    let dead = site.pick(&others);
    site.note(&format!("  m{dead} stays dead"));
    site.model.voter_mut(dead).fault = Some(Fault::Down);
    site.model
        .intact()
        .into_iter()
        .for_each(|host| site.start(host));
    Ok(())
}

/// Stalls the log writes of a member, and checks that no other member counts it as online.
fn stall_disk(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.stall_log(host);
    site.model.voter_mut(host).fault = Some(Fault::Stalled);

    for other in site.model.intact() {
        site.wait(Invariant::TruthfulStatus, |site| {
            let status = site.status(other)?;
            let mut members = status["members"].as_array().into_iter().flatten();
            let is_reported = members.any(|member| {
                member["name"] == format!("m{host}") && member["is_disk_stalled"] == true
            });
            let line = format!("kvorum member can-restart m{other}");
            let is_blocked = site.shell(other, &line).is_err();
            (is_reported && is_blocked).then_some(()).ok_or(format!(
                "m{other} overlooks the stalled disk: {}",
                status["members"]
            ))
        })?;
    }
    Ok(())
}

fn fill_disk(site: &mut RoundHosts, host: HostId) -> Outcome {
    let free = site.pick(&[0, 1 << 20, 15 << 20]);
    site.note(&format!("  {free} bytes remain free"));
    files::fill_disk(&site.disk(host), free);
    site.model.voter_mut(host).fault = Some(Fault::DiskFull);
    Ok(())
}

/// Kills as many members as a healthy cluster claims to tolerate.
fn use_tolerance(site: &mut RoundHosts, host: HostId) -> Outcome {
    let mut victim = host;
    for _ in 0..(site.model.voters.len() - 1) / 2 {
        kill(site, victim)?;
        victim = site.pick(&site.model.intact());
    }
    Ok(())
}

fn isolate(site: &mut RoundHosts, host: HostId) -> Outcome {
    cut_outbound(site, host)?;
    cut_inbound(site, host)
}

fn cut_outbound(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model
        .all()
        .into_iter()
        .for_each(|other| site.cut(host, other));
    Ok(())
}

fn cut_inbound(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model
        .all()
        .into_iter()
        .for_each(|other| site.cut(other, host));
    Ok(())
}

fn cut_link(site: &mut RoundHosts, host: HostId) -> Outcome {
    let other = site.pick(&site.model.hosts(|voter| voter.host != host));
    site.note(&format!("  to m{other}"));
    site.cut(host, other);
    site.cut(other, host);
    Ok(())
}

/// Starts a member whose files were changed.
fn start_damaged(site: &mut RoundHosts, host: HostId, damage: Damage) -> Outcome {
    site.model.record_damage(host, damage);
    site.start(host);
    Ok(())
}

fn flip_log_bit(site: &mut RoundHosts, host: HostId) -> Outcome {
    // After a crash, a corrupt last frame counts as torn.
    if others_know_better(&site.model) {
        operator::settle(site)?;
    } else {
        site.stop(host)?;
    }
    let is_crash = site.is_running(host);
    site.kill(host);

    let segment = files::last_segment(&site.data_dir(host));
    let end = files::written_len(&segment);
    let start = site.pick(&[0, end.saturating_sub(100)]);
    files::flip_bits(&segment, start..end, 1, &mut site.random);
    start_damaged(site, host, Damage::Evident)?;
    if is_crash {
        operator::settle(site)?;
    }
    Ok(())
}

/// Corrupts an entry on every member that its state store no longer needs. That is no damage.
fn flip_applied_log_bits(site: &mut RoundHosts, _: HostId) -> Outcome {
    operator::settle(site)?;

    let mut flips = Vec::new();
    for host in site.model.all() {
        let segment = files::last_segment(&site.data_dir(host));
        flips.push((files::written_len(&segment) / 2, segment));
    }
    for host in site.model.all() {
        site.stop(host)?;
    }

    // A member may have dropped the segment since.
    flips.retain(|(_, segment)| segment.exists());
    for (end, segment) in flips {
        files::flip_bits(&segment, 0..end, 1, &mut site.random);
    }
    site.model
        .all()
        .into_iter()
        .for_each(|host| site.start(host));
    Ok(())
}

fn zero_synced_tail(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.stop(host)?;
    files::zero_log_tail(&site.data_dir(host), &mut site.random);
    start_damaged(site, host, Damage::Evident)
}

fn zero_recent_tail(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.kill(host);
    files::zero_log_tail(&site.data_dir(host), &mut site.random);
    start_damaged(site, host, Damage::Evident)?;
    operator::settle(site)
}

/// Kills a member that has had time to write its sync marker.
fn zero_idle_tail(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.stop_load();
    site.wait(Invariant::Progress, |site| {
        let leases = site.call(host, pb::LeaseLeasesRequest {})?.leases;
        leases
            .is_empty()
            .then_some(())
            .ok_or("a lease does not expire".to_owned())
    })?;
    site.pause(Duration::from_secs(6))?;

    site.kill(host);
    files::zero_log_tail(&site.data_dir(host), &mut site.random);
    site.start_load();
    start_damaged(site, host, Damage::Evident)
}

fn corrupt_state(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.stop(host)?;
    let state = site.data_dir(host).join("state.redb");
    files::flip_bits(&state, 0..files::written_len(&state), 4, &mut site.random);
    start_damaged(site, host, Damage::Latent)
}

fn flip_while_running(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model.record_damage(host, Damage::Latent);

    let dir = site.data_dir(host);
    site.freeze(host);
    for path in [files::last_segment(&dir), dir.join("state.redb")] {
        files::flip_bits(&path, 0..files::written_len(&path), 4, &mut site.random);
    }
    site.unfreeze(host);
    Ok(())
}

fn delete_file(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.stop(host)?;

    let dir = site.data_dir(host);
    let segment = files::last_segment(&dir);
    let segment = [segment.to_str().expect("the path is UTF-8")];
    let names = site.pick(&[
        &["state.redb"][..],
        &["member.json"],
        &["log"],
        &["log/sync-marker"],
        &segment,
        &["state.redb", "member.json", "log"],
    ]);
    site.note(&format!("  {names:?}"));
    names.iter().for_each(|name| files::remove(&dir.join(name)));
    start_damaged(site, host, Damage::Evident)
}

fn empty_directory(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.kill(host);
    files::remove(&site.data_dir(host));
    start_damaged(site, host, Damage::Evident)
}

fn take_image(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::take_image(site, host);
    Ok(())
}

/// Reverts a host to its image. The first image of the first host is from before the others joined.
fn revert(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    let host = site.pick(&[host, site.model.all()[0]]);
    site.note(&format!("  m{host}"));

    let others = site
        .model
        .hosts(|voter| voter.host != host && voter.role == Role::Server);
    site.kill(host);
    site.set_endpoints(&others);

    files::copy(&site.image(host), &site.data_dir(host));
    start_damaged(site, host, Damage::Evident)?;
    site.wait(Invariant::OneHistory, |site| {
        let is_follower = |status: serde_json::Value| {
            status["raft"]["voters"] != 1 && checks::has_recovered(&status)
        };
        if site.has_given_up(host) || site.status(host).is_ok_and(is_follower) {
            Ok(())
        } else {
            Err(format!(
                "the reverted m{host} neither stops nor catches up: {:?}",
                site.status(host).map(|status| status["health"].to_string())
            ))
        }
    })?;
    operator::settle(site)
}

/// Starts a file-by-file copy of a running member on a spare host, which clients use too.
fn start_copy(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    let spare = site.model.spare().expect("there is a spare host");
    files::copy(&site.data_dir(host), &site.data_dir(spare));

    // A copy of files that are being written may be inconsistent.
    if site.pick(&[false, true]) {
        let state = site.data_dir(spare).join("state.redb");
        files::flip_bits(&state, 0..512, 4, &mut site.random);
    }

    site.set_endpoints(&[site.model.servers(), vec![spare]].concat());
    site.start(spare);
    checks::check_gives_up(site, spare)?;
    site.kill(spare);
    operator::settle(site)
}

fn join(site: &mut RoundHosts, through: HostId) -> Outcome {
    let spare = site.model.spare().expect("there is a spare host");
    operator::join(site, through, spare, operator::token_command(Role::Server))?;
    operator::settle(site)
}

fn remove(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    operator::forget(site, host);

    let through = site.pick(&site.model.all());
    // The response is lost if the removal changes the leader.
    let line = format!("kvorum member remove m{host} || ! kvorum member list | grep -w m{host}");
    operator::run(site, through, &line)?;
    checks::check_gives_up(site, host)?;
    operator::settle(site)
}

fn upgrade(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.install(&site.binary());
    operator::run(site, host, "kvorum upgrade --allow-downtime").map(drop)
}

/// Starts a rotation, which continues during the next actions.
fn rotate_ca(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.model.has_rotated = true;
    operator::run(site, host, "kvorum ca rotate")?;
    operator::run(site, host, "kvorum ca export > client/ca.crt")?;
    site.set_endpoints(&site.model.servers());
    Ok(())
}

/// Locks out a host, whether it still runs or not, and joins it again. The clients keep their files.
fn lock_out(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    let role = site.model.voter_mut(host).role;
    // Its name is ambiguous if the host has been replaced before.
    let id = site.ids[&host].clone();
    operator::forget(site, host);
    site.model.has_rotated = true;
    let through = site.pick(&site.model.servers());
    if site.pick(&[true, false]) {
        site.kill(host);
    }

    let pki = site.data_dir(host).join("pki").display().to_string();
    let thief = format!(
        "kvorum member list --endpoints {} --cacert client/ca.crt --cert {pki}/admin.crt --key {pki}/admin.key",
        client_url(through)
    );
    let remove = format!("kvorum member remove {id} --compromised");
    // If the clients' key was generated on this host, it is locked out too, unless the operator keeps it.
    let confirmed = format!(
        "review=$({remove} 2>&1); \
         keep=$(echo \"$review\" | grep -A1 'unless you keep them' | grep -o 'certificate/[0-9a-f]*'); \
         {remove} ${{keep:+--keep $keep}} --confirm ${{review##* }}"
    );
    operator::run(site, through, &confirmed)?;
    if site.shell(through, &thief).is_ok() {
        return Err(Invariant::TruthfulStatus
            .violated(format!("m{host} still has access after its lockout")));
    }

    operator::run(site, through, &format!("{remove} --done"))?;
    operator::join(site, through, host, operator::token_command(role))?;
    operator::settle(site)
}

/// Loses all other hosts, and follows `kvorum recover plan`.
fn recover(site: &mut RoundHosts, survivor: HostId) -> Outcome {
    operator::settle(site)?;
    checks::check_history(site)?;
    operator::end_timeline(site);

    let server = site.pick(&site.model.servers());
    let written = site.wait(Invariant::Progress, |site| {
        site.call(server, pb::PutRequest::new("survives", "yes"))
    })?;
    let revision = written.header.map_or(0, |header| header.revision);
    site.wait(Invariant::Progress, |site| {
        let applied = site.status(survivor)?["now"]["store"]["revision"].as_i64();
        (applied >= Some(revision))
            .then_some(())
            .ok_or(format!("m{survivor} lags"))
    })?;

    let lost = site.model.hosts(|voter| voter.host != survivor);
    lost.iter().for_each(|host| site.kill(*host));
    let plan = site.wait(Invariant::TruthfulStatus, |site| {
        let plan = site.shell(survivor, "kvorum recover plan")?;
        let has_noticed = plan.starts_with("Quorum lost: 1 of");
        if has_noticed { Ok(plan) } else { Err(plan) }
    })?;

    // The plan leaves stopping and starting to the supervisor, if there is one.
    let command = |part: &str| {
        let line = plan
            .lines()
            .find(|line| line.starts_with(' ') && line.contains(part));
        line.map(str::trim)
            .ok_or_else(|| Invariant::TruthfulStatus.violated(format!("no `{part}` in {plan}")))
    };
    operator::recover_on(site, survivor, command("recover force-single")?)?;
    operator::settle(site)?;
    operator::join(site, survivor, lost[0], command("token create")?)?;
    operator::settle(site)?;

    for host in site.model.servers() {
        let read = site.wait(Invariant::Progress, |site| site.call(host, get("survives")))?;
        if read.kvs.is_empty() {
            return Err(
                Invariant::NoSilentLoss.violated("the recovery lost a write that the survivor had")
            );
        }
    }
    Ok(())
}

fn revert_single(site: &mut RoundHosts, host: HostId) -> Outcome {
    checks::check_progress(site)?;
    site.kill(host);
    files::copy(&site.image(host), &site.data_dir(host));
    site.start(host);
    Ok(())
}

fn terminate(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.signal(host, Signal::TERM);
    Ok(())
}

fn block_clients(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.blackhole("add", host, TEST_PROCESS, "sport 2379");
    site.timeout = Duration::ZERO;
    Ok(())
}

/// Records a fault without causing it. A wrong status does not end the round, so it is one that can be ended on a running member.
fn pretend_stalled(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model.voter_mut(host).fault = Some(Fault::Stalled);
    site.timeout = Duration::ZERO;
    Ok(())
}
