//! Boxes that are swapped in a declared cluster. Each must become a voter without the operator, and must displace no intact member.

use std::mem;
use std::time::Duration;

use crate::invariant::{Invariant, Outcome};
use crate::model::{Damage, HostId};
use crate::site::RoundHosts;
use crate::{files, operator};

/// Swaps a declared host for an empty one.
pub(crate) fn swap(site: &mut RoundHosts, host: HostId) -> Outcome {
    site.model.record_damage(host, Damage::Evident);
    operator::start_empty(site, host);
    Ok(())
}

/// Swaps a host, and then puts the first box back in place of the second.
pub(crate) fn put_back(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    swap(site, host)?;
    operator::settle(site)?;

    site.note("  the first box is put back");
    site.kill(host);
    files::rename(&site.disk(host).join("old"), &site.data_dir(host));
    files::remove(&site.image(host));
    site.model.record_damage(host, Damage::Evident);
    site.start(host);
    operator::settle(site)
}

/// Swaps a host for one that has been a site of its own, whose files must be kept.
pub(crate) fn foreign_box(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.model.record_damage(host, Damage::Evident);
    site.kill(host);
    files::remove(&site.data_dir(host));
    files::remove(&site.image(host));

    let declared_flags = mem::take(&mut site.flags);
    site.start_with(host, &[]);
    site.flags = declared_flags;
    operator::run(site, host, "kvorum put foreign yes")?;
    site.stop(host)?;
    site.start(host);

    // Until it notices the other hosts, it is a healthy cluster of one.
    let kept = site.data_dir(host).join("replaced/kept-1");
    wait_for_status(site, host, &kept.display().to_string())?;
    if !kept.join("state.redb").exists() {
        return Err(Invariant::NoSilentLoss
            .violated(format!("m{host} has not kept the other site's files")));
    }

    // The box has had this address, so only the operator knows that its data is not this site's.
    files::remove(&site.data_dir(host).join("data-loss"));
    operator::settle(site)
}

/// Restarts a member slowly, while an empty spare with its name applies from another address.
pub(crate) fn spare_box(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    let spare = site.model.spare().expect("there is a spare host");
    files::remove(&site.data_dir(spare));
    site.start_as(spare, host, &["--existing"]);
    wait_for_status(site, spare, "has not admitted it")?;

    site.stop(host)?;
    site.pause(Duration::from_secs(7))?;
    site.start(host);

    // This fails if the member has a new ID.
    let settled = operator::settle(site);
    site.kill(spare);
    settled
}

/// Swaps a host for one whose peer port is closed, which it must report.
pub(crate) fn swap_behind_firewall(site: &mut RoundHosts, host: HostId) -> Outcome {
    operator::settle(site)?;
    site.model
        .all()
        .into_iter()
        .for_each(|other| site.cut(other, host));
    swap(site, host)?;
    wait_for_status(site, host, "firewall")
}

fn wait_for_status(site: &mut RoundHosts, host: HostId, expected: &str) -> Outcome {
    site.wait(Invariant::TruthfulStatus, |site| {
        let status = site
            .status(host)
            .map_or_else(|error| error, |status| status.to_string());
        status
            .contains(expected)
            .then_some(())
            .ok_or(format!("m{host} does not report {expected:?}: {status}"))
    })
}
