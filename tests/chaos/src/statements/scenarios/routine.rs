//! Routine work. The ledger has no condition that could explain a warning.

use std::net::TcpStream;

use super::backups::form_with_backups;
use super::resources::{put_large_values, start_watcher};
use crate::statements::ledger::Invariant;
use crate::statements::said::{items, name, now, text_of};
use crate::statements::site::{ScenarioCluster, Step};

/// Three hosts boot for the first time.
pub(super) fn start(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;
    site.pause(15.0)?;

    let sample = site.observe(1);
    let hosts = &sample.status["availability"]["hosts"];
    if items(hosts).len() != 3 {
        let detail = format!("the availability of three hosts is {hosts}");
        site.check(Invariant::NothingMissing, Err(detail));
    }
    Ok(())
}

/// A site grows from one host to three.
pub(super) fn join(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    site.pause(10.0)?;

    for host in [2, 3] {
        site.configure(host);
        site.observe_for(2.0)?;
        site.start(host);
        site.observe_for(12.0)?;
        site.wait_votes(host)?;
    }
    Ok(())
}

pub(super) fn rolling_restart(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 3)?;

    let first = site.random_host();
    for host in (first..=3).chain(1..first) {
        site.stop(host);
        site.observe_all();
        site.start(host);
        site.wait_votes(host)?;
        site.observe_for(8.0)?;
    }
    Ok(())
}

/// The root CA is rotated.
pub(super) fn rotation(site: &mut ScenarioCluster) -> Step {
    site.form(3)?;

    let host = site.random_host();
    site.run(host, "kvorum ca rotate")?;
    site.observe_for(15.0)?;
    site.pause(15.0)
}

/// A load balancer and an application probe a quiet site, which gets hardly any other request.
pub(super) fn probes(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    let flags = site.hosts.application_flags(1).join(" ");

    let end = now() + 45.0;
    while now() < end {
        for path in ["/health", "/livez", "/readyz"] {
            site.wait(|site| site.hosts.monitor(1, path))?;
        }
        for port in [site.hosts.client_port, site.hosts.peer_port] {
            TcpStream::connect(site.hosts.address(1, port)).map_err(|error| error.to_string())?;
        }

        // The application may not read the key of this probe. etcdctl takes the denial for a sign of health.
        site.run(1, &format!("kvorum ctl {flags} endpoint health"))?;
        site.pause(0.8)?;
    }
    Ok(())
}

/// A client writes without a break, a watcher keeps up with it, and the changes are backed up.
pub(super) fn load(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 3)?;
    let host = site.random_host();
    let _watcher = start_watcher(site, host)?;
    put_large_values(site, 2, 500_000)?;

    let end = now() + 35.0;
    while now() < end {
        site.write()?;
        site.pause(0.05)?;
    }
    Ok(())
}

/// Two sites are built from the same file, each with its own secret. Their notifications must tell them apart.
pub(super) fn twin_sites(site: &mut ScenarioCluster) -> Step {
    let first = notified_name(&mut site.twin())?;
    let second = notified_name(site)?;

    if first == second {
        let detail = format!("the notifications of two sites have the same name, {first:?}");
        site.check(Invariant::NothingMissing, Err(detail));
    }
    Ok(())
}

/// Boots a site, and returns the cluster name in its test notification.
fn notified_name(site: &mut ScenarioCluster) -> Step<String> {
    site.form(1)?;
    site.run(1, "kvorum notify test ops")?;

    site.wait(|site| {
        let messages = site.ledger.with(|ledger| ledger.messages.clone());
        let mut bodies = messages.iter().map(|message| message.webhook_body());
        let body = bodies.find(|body| body["status"] == "test");
        body.map(|body| text_of(&body["cluster"]).to_owned())
            .ok_or_else(|| format!("the test notification of {} does not arrive", name(1)))
    })
}
