//! What a host without a member waits for, as shown by `kvorum status`, `systemctl status` and the log.
//!
//! A status has a headline, a line for each other host with its last response, and advice that follows from those.

use kvorum_core::formation::{DeclaredHost, HostState, ReadmissionCause, WaitReason};

use crate::config::HostSettings;

/// Every other listed host, with its last response.
type Responses = [(DeclaredHost, HostState)];

const AFTER_RECOVERY: &str = "After that, stop kvorum on each host that still waits, and run `kvorum recover set-aside` there.";

pub(super) fn own_list(settings: &HostSettings) -> String {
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

/// Describes a host that neither joins nor creates a cluster. `own_list` is its `members` setting.
pub(super) fn waiting(reason: &WaitReason, responses: &Responses, own_list: &str) -> String {
    let mut lines = vec![headline(reason)];
    lines.extend(responses.iter().map(host_line));
    lines.extend(advice(reason, responses, own_list));
    lines.join("\n")
}

/// Describes a host that `member` has not admitted. The `reason` includes the advice.
pub(super) fn rejected(member: &str, reason: &str, responses: &Responses) -> String {
    let mut lines = vec![format!("{member} has not admitted it: {reason}")];
    lines.extend(responses.iter().map(host_line));
    lines.join("\n")
}

fn headline(reason: &WaitReason) -> String {
    match reason {
        WaitReason::Unknown(names) => format!("waits for {}", names.join(" and ")),
        WaitReason::TwoClusters(first, second) => {
            format!("cannot choose between the different clusters of {first} and {second}")
        }
        WaitReason::WrongHost(expected, found) => {
            format!("reaches {found} at the address of {expected}")
        }
        WaitReason::DifferentList(name, _) => format!("its list differs from that of {name}"),
        WaitReason::EarlierCluster(name, evidence) => {
            format!("neither has any other, but this site has had a cluster: on {name}, {evidence}")
        }
        WaitReason::UnreadableTarget(name, reason) => format!(
            "waits until {name} can read the backup target, which may have this site's data: {reason}"
        ),
        WaitReason::UnsearchedTarget(name) => format!(
            "waits because no host has searched the backup target of {name}, which may have this site's data"
        ),
        WaitReason::OldFiles(name) => {
            format!("{name} has the files of an earlier cluster, which cannot run")
        }
        WaitReason::NoMajority => {
            "waits until it sees a majority of the declared hosts serve one cluster".to_owned()
        }
        WaitReason::NoConsent(names) => format!(
            "waits for {} to reach all hosts and check the backup target",
            names.join(" and ")
        ),
        WaitReason::Creator(name) => format!("waits for {name} to create the cluster"),
    }
}

fn host_line((host, state): &(DeclaredHost, HostState)) -> String {
    let response = match state {
        HostState::Unknown(error) => error.as_str(),
        HostState::OtherSecret => "its bootstrap secret differs from this host's",
        HostState::Empty(empty) if empty.has_old_files => "waits with unusable files",
        HostState::Empty(_) => "waits without data",
        HostState::Member(member) if member.is_serving => "serves clients",
        HostState::Member(_) => "runs a member that does not serve clients",
    };
    format!("  {} ({}): {response}", host.name, host.address())
}

/// Returns the lines that say how to end the wait.
fn advice(reason: &WaitReason, responses: &Responses, own_list: &str) -> Vec<String> {
    let line = match reason {
        WaitReason::Unknown(_) => {
            let mut lines = contact_advice(responses);
            lines.push(
                "It joins as soon as a member responds. A new cluster needs all declared hosts, because any of them may \
                 have data."
                    .to_owned(),
            );
            return lines;
        }
        WaitReason::NoMajority => {
            let mut lines = contact_advice(responses);
            lines.extend(last_resort(responses));
            return lines;
        }
        WaitReason::Creator(_) => return Vec::new(),
        WaitReason::DifferentList(_, list) => {
            return vec![
                format!("Here: {own_list}"),
                format!("There: {list}"),
                "Give all hosts the same members and arbiters.".to_owned(),
            ];
        }
        WaitReason::TwoClusters(..) => {
            "Stop the member that is outdated or from another site, and run `kvorum recover set-aside` on its host."
        }
        WaitReason::WrongHost(..) => "Check DNS, and the names of both hosts.",
        WaitReason::EarlierCluster(..) => {
            "To get its data back, run `kvorum restore --recovery-key FILE --original-is-gone` on one host that is not an \
             arbiter. To start without it, run `kvorum init --start-empty` on one host. The others then join."
        }
        WaitReason::UnreadableTarget(..) => {
            "The hosts continue by themselves once they can read it. For a new site, create its folder on the mounted \
             disk or share. To start without checking for backups, run `kvorum init --start-empty` on one host."
        }
        WaitReason::UnsearchedTarget(_) => {
            "Give all hosts the same release, backup-target and backup-member. To start without checking for backups, \
             run `kvorum init --start-empty` on one host."
        }
        WaitReason::OldFiles(_) => "Run `kvorum status` there.",
        WaitReason::NoConsent(_) => "If this lasts, run `kvorum status` there.",
    };
    vec![line.to_owned()]
}

/// Returns the names of the hosts whose response matches.
fn names(responses: &Responses, is_match: impl Fn(&HostState) -> bool) -> Vec<&str> {
    let matching = responses.iter().filter(|(_, state)| is_match(state));
    matching.map(|(host, _)| host.name.as_str()).collect()
}

fn with_other_secret(responses: &Responses) -> Vec<&str> {
    names(responses, |state| matches!(state, HostState::OtherSecret))
}

/// Returns how to get a response from the hosts that have given none: one line for each cause.
fn contact_advice(responses: &Responses) -> Vec<String> {
    let mut lines = Vec::new();

    let rejecting = with_other_secret(responses);
    if !rejecting.is_empty() {
        let is_outvoted = rejecting.len() > 1 && rejecting.len() == responses.len();
        let suspect = if is_outvoted {
            "probably this one".to_owned()
        } else {
            format!("this one or {}", rejecting.join(" and "))
        };
        lines.push(format!(
            "Copy this site's bootstrap-secret-file to the host that has another one, which is {suspect}. No restart \
             is needed."
        ));
    }

    let silent = names(responses, |state| matches!(state, HostState::Unknown(_)));
    if !silent.is_empty() {
        lines.push(format!(
            "Start kvorum on {}, or check the network and the firewall for the peer port.",
            silent.join(" and ")
        ));
    }

    lines
}

/// Returns what a host with unusable files can do if no majority ever serves.
fn last_resort(responses: &Responses) -> Option<String> {
    // A host with another secret is running, and may well serve the site. A recovery would then create a second cluster.
    if !with_other_secret(responses).is_empty() {
        return None;
    }

    let serving = names(
        responses,
        |state| matches!(state, HostState::Member(member) if member.is_serving),
    );
    let running = names(responses, |state| matches!(state, HostState::Member(_)));
    Some(if let Some(name) = serving.first() {
        format!(
            "To join the cluster of {name} without a majority, stop kvorum here, run `kvorum recover set-aside`, and \
             start it again."
        )
    } else if let Some(name) = running.first() {
        format!(
            "If the other members are permanently lost, follow `kvorum recover plan` on {name}. {AFTER_RECOVERY}"
        )
    } else {
        format!(
            "Only if no host can run its member again, stop kvorum on one host, and run `kvorum restore \
             --replace-files` or `kvorum recover force-single --sole-survivor` there. Never recover from a spare that \
             came from another site. {AFTER_RECOVERY}"
        )
    })
}

/// Joins the lines of a status for systemd, which shows only one.
pub(super) fn on_one_line(status: &str) -> String {
    let lines: Vec<_> = status.lines().map(str::trim).collect();
    lines.join(" | ")
}

/// Returns the status of a host with this `progress`. `unusable` is why its files cannot run, if it has any.
pub(crate) fn describe(
    settings: &HostSettings,
    unusable: Option<&str>,
    cause: ReadmissionCause,
    progress: &str,
) -> String {
    let Some(reason) = unusable else {
        return format!("this host has no data, and {progress}");
    };

    if cause == ReadmissionCause::Outvoted {
        return format!(
            "this host has stopped its member because {reason}, and {progress}\nFirst check whether DNS or the members \
             setting leads to another site. Once that is corrected, this member resumes by itself. Its files in {} are \
             intact, and are moved aside only if that cluster admits this host.",
            settings.data_dir.display()
        );
    }

    format!(
        "this host must join its cluster again, and {progress}\nIts files in {} are unusable: {reason}. They are moved aside \
         once a cluster has admitted it.",
        settings.data_dir.display()
    )
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::{EmptyHost, MemberHost};

    use super::*;

    fn silent() -> HostState {
        HostState::Unknown("timed out".to_owned())
    }

    fn member(is_serving: bool) -> HostState {
        HostState::Member(MemberHost {
            is_serving,
            ..MemberHost::default()
        })
    }

    /// Returns the status of a host with unusable files, to which `a` and `b` have given these responses.
    fn with_unusable_files(a: HostState, b: HostState) -> String {
        let host = |name: &str| DeclaredHost {
            name: name.to_owned(),
            host: format!("{name}.site"),
            port: 2380,
            is_arbiter: false,
        };
        waiting(
            &WaitReason::NoMajority,
            &[(host("a"), a), (host("b"), b)],
            "",
        )
    }

    #[test]
    fn lists_each_host_with_its_response() {
        let status = on_one_line(&with_unusable_files(member(true), silent()));

        let hosts = " | a (a.site:2380): serves clients | b (b.site:2380): timed out | ";
        assert!(status.contains(hosts), "{status}");
    }

    #[test]
    fn advice_follows_from_the_responses() {
        let empty = || HostState::Empty(EmptyHost::default());
        let all = [
            "which is probably this one",
            "which is this one or a",
            "Start kvorum on b",
            "To join the cluster of a",
            "`kvorum recover plan` on a",
            "kvorum restore",
        ];
        let [own_secret, any_secret, start, join, plan, restore] = all;

        for (a, b, expected) in [
            (
                HostState::OtherSecret,
                HostState::OtherSecret,
                vec![own_secret],
            ),
            (HostState::OtherSecret, silent(), vec![any_secret, start]),
            (HostState::OtherSecret, member(false), vec![any_secret]),
            (member(true), silent(), vec![start, join]),
            (member(false), empty(), vec![plan]),
            (empty(), silent(), vec![start, restore]),
            (empty(), empty(), vec![restore]),
        ] {
            let status = with_unusable_files(a, b);
            let given: Vec<_> = all
                .into_iter()
                .filter(|part| status.contains(part))
                .collect();
            assert_eq!(given, expected, "{status}");
        }
    }
}
