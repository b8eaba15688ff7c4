//! Hosts that fail, or that cannot take part.

use std::fs;

use serde_json::json;

use super::backups::form_with_backups;
use super::resources::put_large_values;
use crate::files;
use crate::model::HostId;
use crate::statements::ledger::Invariant;
use crate::statements::rules::{
    CHANGE_TIME_TOLERANCE, Condition, MARGIN, NOTIFY_EVENT, OUTAGE_MIN, Seconds,
};
use crate::statements::said::{Notification, items, name, now};
use crate::statements::site::{ScenarioCluster, Step};

/// A well-formed bootstrap secret that no site uses. A member rejects a repetitive one at startup.
pub(super) const WRONG_SECRET: &str =
    "c679992de2e22f973346b1d8ba781413e07bab364c3fdf468a8eb46fcd47694d";

/// Returns the two other hosts of a site of three.
pub(super) fn others(host: HostId) -> [HostId; 2] {
    [host % 3 + 1, (host + 1) % 3 + 1]
}

/// Checks that the webhook receives a matching notification of an event.
pub(super) fn expect_notification(
    site: &mut ScenarioCluster,
    event: &str,
    since: Seconds,
    is_match: impl Fn(&Notification) -> bool,
) {
    let notified = site.within(NOTIFY_EVENT + MARGIN, |site| {
        let notifications = site.ledger.with(|ledger| ledger.notifications());
        let mut recent = notifications
            .iter()
            .filter(|notification| notification.time > since);
        recent
            .any(&is_match)
            .then_some(())
            .ok_or_else(|| format!("{event} is not notified"))
    });
    site.check(Invariant::NothingMissing, notified);
}

/// Three hosts lose their power.
pub(super) fn blackout(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    let seconds = OUTAGE_MIN + 10.0 + f64::from(site.random_below(25));
    cut_power(site, &[1, 2, 3], seconds)?;

    // Another member could notify the outage again.
    site.pause(20.0)
}

/// The only host loses its power, for the shortest time that must be listed.
pub(super) fn blackout_single(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    cut_power(site, &[1], OUTAGE_MIN + 1.0)
}

fn cut_power(site: &mut ScenarioCluster, hosts: &[HostId], seconds: Seconds) -> Step {
    let since = now();
    site.begin(Condition::Blackout);
    site.kill(hosts);
    site.pause(seconds)?;

    site.end(Condition::Blackout);
    hosts.iter().for_each(|host| site.start(*host));
    for host in hosts {
        site.wait_votes(*host)?;
    }

    expect_notification(site, "the blackout", since, |_| true);
    Ok(())
}

/// Two of three hosts lose their power.
pub(super) fn lost_quorum(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    let lost = others(site.random_host());

    site.begin(Condition::NoQuorum);
    site.kill(&lost);
    site.hold(Condition::NoQuorum)?;
    let extra = f64::from(site.random_below(20));
    site.pause(extra)?;

    site.end(Condition::NoQuorum);
    lost.into_iter().for_each(|host| site.start(host));
    lost.into_iter().try_for_each(|host| site.wait_votes(host))
}

/// A host hangs with its connections open.
pub(super) fn hung_host(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    let host = site.random_host();

    site.freeze(host);
    site.hold(Condition::Down(host))?;
    site.thaw(host);
    site.wait_votes(host)
}

/// A host fails three times, and is then swapped. The spare becomes the leader, and must continue the backups.
pub(super) fn swapped_host(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 3)?;
    let host = site.random_host();

    for _ in 0..2 {
        site.kill(&[host]);
        site.pause(OUTAGE_MIN + 1.0)?;
        site.start(host);
        site.wait_votes(host)?;
        site.pause(5.0)?;
    }
    site.kill(&[host]);
    site.hold(Condition::Down(host))?;

    let since = now();
    site.swap(host);
    site.start(host);
    site.wait_votes(host)?;
    expect_notification(site, "the replacement", since, |notification| {
        !notification.is_resolved && notification.alert.names(host)
    });

    transfer_leadership(site, host)?;
    site.run(host, "kvorum backup now")
}

/// The disk of a spare is too small for the snapshot, so it never becomes a voter.
pub(super) fn stuck_join(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    put_large_values(site, 4, 1_000_000)?;
    let host = site.random_host();
    let disk = site.hosts.disk(host);

    site.kill(&[host]);
    site.swap(host);
    files::mount_disk(&disk);
    files::resize_disk(&disk, 4 << 20);
    site.begin(Condition::NotVoting(host));
    site.start(host);
    site.hold(Condition::NotVoting(host))?;

    if site.hosts.monitor(host, "/readyz").is_ok() {
        return Err(format!("{} has joined despite its small disk", name(host)));
    }

    // A host without data need not report its full disk, but it may, until its next attempt to receive the snapshot.
    site.begin(Condition::DiskFull(host));
    site.end(Condition::DiskFull(host));
    site.end(Condition::NotVoting(host));
    files::free_disk(&disk);
    site.wait_votes(host)
}

/// A host is added to the list, but no one turns it on.
pub(super) fn missing_host(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;

    site.begin(Condition::NotVoting(2));
    site.configure(2);
    site.hold(Condition::NotVoting(2))?;

    site.end(Condition::NotVoting(2));
    site.start(2);
    site.wait_votes(2)
}

/// A host with unusable files has an outdated secret, while both other hosts serve.
pub(super) fn wrong_secret(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    let host = site.random_host();

    site.kill(&[host]);
    let key = site.hosts.data_dir(host).join("pki/member.key");
    fs::write(key, "").expect("failed to write a file");
    site.set_secret(host, WRONG_SECRET);
    site.spawn(host);
    site.hold(Condition::Down(host))?;

    let sample = site.observe(host);
    let report = format!("{} {}", sample.error, sample.status);
    let check = |is_right: bool, fault: &str| {
        let result = is_right
            .then_some(())
            .ok_or_else(|| format!("{fault}: {report}"));
        site.check(Invariant::Advice, result);
    };

    // Paths in the report contain the name of this scenario.
    let cause = report.replace(&site.hosts.dir.display().to_string(), "");
    let names_peers = others(host)
        .into_iter()
        .all(|other| cause.contains(name(other).as_str()));
    check(
        names_peers && cause.contains("secret"),
        "the waiting host does not report that its peers reject its secret",
    );
    check(
        !cause.contains("kvorum restore") && !cause.contains("force-single"),
        "the waiting host advises a restore or a recovery while the site serves",
    );

    site.end(Condition::Down(host));
    site.mark(Condition::Replaced(host));
    site.restore_secret(host);
    site.wait_votes(host)
}

/// A box from another site, with that site's files and secret, boots in the place of a host.
pub(super) fn foreign_spare(site: &mut ScenarioCluster) -> Step {
    let mut twin = site.twin();
    twin.form(3)?;
    let foreign = twin.hosts.clone();
    drop(twin);

    site.form(3)?;
    let host = site.random_host();
    site.kill(&[host]);
    for relative in ["disk", "kvorum.toml"] {
        files::rename(
            &foreign.path(host, relative),
            &site.hosts.path(host, relative),
        );
    }
    site.spawn(host);
    site.hold(Condition::Down(host))?;

    // To print no plan is not wrong.
    let plan = site.hosts.get(host, "/recovery").unwrap_or_default();
    if items(&plan["options"])
        .iter()
        .any(|option| option["action"] == "recover")
    {
        let detail = format!(
            "`recover plan` offers to recover from another site's box: {}",
            plan["advice"]
        );
        site.check(Invariant::Advice, Err(detail));
    }

    site.kill(&[host]);
    site.swap(host);
    site.start(host);
    site.wait_votes(host)
}

/// The leader's clock is 50 s behind. A change must still be dated by the clocks of the majority.
pub(super) fn leader_clock(site: &mut ScenarioCluster) -> Step {
    const HOST: HostId = 3;

    site.begin(Condition::ClockBehind(HOST));
    site.set_clock(HOST, -50);
    site.form(3)?;
    transfer_leadership(site, HOST)?;

    let before = now();
    let revision = site.write()?;
    let after = now();

    let dated = site
        .hosts
        .get(1, &format!("/keys/revision?revision={revision}"))?;
    let plausible = before - CHANGE_TIME_TOLERANCE..=after + CHANGE_TIME_TOLERANCE;
    if !dated["unix_s"]
        .as_f64()
        .is_some_and(|time| plausible.contains(&time))
    {
        let detail = format!("the write at {before:.0} is dated {dated}");
        site.check(Invariant::Numbers, Err(detail));
    }

    let earlier = before - CHANGE_TIME_TOLERANCE;
    let found = site
        .hosts
        .get(1, &format!("/keys/revision?unix_s={earlier:.0}"))?;
    if found["revision"]
        .as_i64()
        .is_none_or(|found| found >= revision)
    {
        let detail = format!(
            "revision {revision} is from {before:.0}, but as of {earlier:.0} it is {found}"
        );
        site.check(Invariant::Numbers, Err(detail));
    }
    Ok(())
}

fn transfer_leadership(site: &mut ScenarioCluster, host: HostId) -> Step {
    site.wait(|site| {
        let overview = site.hosts.get(host, "/overview")?;
        if overview["raft"]["is_leader"] == true {
            return Ok(());
        }

        let request = json!({"member_id": overview["identity"]["member_id"]});
        site.hosts
            .post(host, "/members/transfer-leadership", &request)?;
        Err(format!("{} does not become the leader", name(host)))
    })
}
