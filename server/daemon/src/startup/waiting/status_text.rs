//! What a host without a member waits for, as shown by `kvorum status`, `systemctl status` and the log.

use kvorum_core::formation::WaitReason;

use crate::config::HostSettings;

fn own_list(settings: &HostSettings) -> String {
    settings
        .formation
        .iter()
        .map(|options| options.hosts.to_string())
        .collect()
}

pub(super) fn unlisted(settings: &HostSettings) -> String {
    format!(
        "this host ({}) does not find itself in members ({}): no single entry has its name or its address\n\
         Check its host name and network, or set name to that of its entry.",
        settings.name,
        own_list(settings)
    )
}

pub(super) fn waiting(settings: &HostSettings, reason: &WaitReason) -> String {
    match reason {
        WaitReason::Unknown(hosts) => {
            let hosts: Vec<_> = hosts
                .iter()
                .map(|(name, reason)| format!("{name} ({reason})"))
                .collect();
            format!(
                "waits for {}\nIt joins as soon as a member responds. A new cluster needs all fleet hosts, because any of them \
                 may have data.",
                hosts.join(" and ")
            )
        }
        WaitReason::TwoClusters(first, second) => format!(
            "cannot choose between the different clusters of {first} and {second}\nStop the member that is outdated, and move \
             its data directory aside."
        ),
        WaitReason::WrongHost(expected, found) => {
            format!(
                "reaches {found} at the address of {expected}\nCheck DNS, and the names of both hosts."
            )
        }
        WaitReason::DifferentList(name, list) => format!(
            "its list differs from that of {name}\nHere: {}\nThere: {list}\nGive all hosts the same members and arbiters.",
            own_list(settings)
        ),
        WaitReason::EarlierCluster(name, evidence) => format!(
            "neither has any other, but this site has had a cluster: on {name}, {evidence}\n\
             To get its data back, run `kvorum restore --recovery-key FILE --original-is-gone` on one host that is not an \
             arbiter. To start without it, run `kvorum init --start-empty` on one host. The others then join."
        ),
        WaitReason::OldFiles(name) => {
            format!(
                "{name} has the files of an earlier cluster, which cannot run\nRun `kvorum status` there."
            )
        }
        WaitReason::NoMajority(serving) => {
            let advice = if serving.is_empty() {
                "If their data is lost, run `kvorum recover plan` on a member that still runs. If there is none, stop \
                 kvorum on one host, and run `kvorum restore --replace-files` or `kvorum recover force-single \
                 --sole-survivor` there. After that, stop kvorum on each host that still waits, and move its data \
                 directory aside."
            } else {
                "To join that cluster without them, stop kvorum here, move its data directory aside, and start it again."
            };
            let serving = match serving.as_slice() {
                [] => "none does".to_owned(),
                names => format!("so far: {}", names.join(", ")),
            };
            format!(
                "waits until a majority of the fleet's hosts serve one cluster; {serving}\nStart the other hosts. {advice}"
            )
        }
        WaitReason::NoConsent(names) => format!(
            "waits for {} to reach all hosts and check the backup target\nIf this lasts, run `kvorum status` there.",
            names.join(" and ")
        ),
        WaitReason::Creator(name) => format!("waits for {name} to create the cluster"),
    }
}

/// Returns the status of a host with this `progress`. `unusable` is why its files cannot run, if it has any.
pub(crate) fn describe(settings: &HostSettings, unusable: Option<&str>, progress: &str) -> String {
    let Some(reason) = unusable else {
        return format!("this host has no data, and {progress}");
    };

    format!(
        "this host must rejoin its cluster, and {progress}\nIts files in {} are unusable: {reason}. They are moved aside \
         once a cluster has admitted it.",
        settings.data_dir.display()
    )
}
