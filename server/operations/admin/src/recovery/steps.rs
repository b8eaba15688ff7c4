//! Steps of each recovery option.

use kvorum_admin_api::recovery::RecoveryStep;
use kvorum_admin_api::{BackupReport, format};
use kvorum_types::shell_quote;

use super::cluster_view::{ClusterView, Participant, Survivor, names};
use super::shell::HostShell;

/// Variables from which `kvorum restore` reads its access to S3.
const S3_VARIABLES: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_CA_BUNDLE",
];

impl<'a> Survivor<'a> {
    const fn shell(self) -> HostShell<'a> {
        HostShell(&self.report.launch)
    }

    fn step(self, text: impl Into<String>, commands: Vec<String>) -> RecoveryStep {
        RecoveryStep {
            host: self.shell().location(&self.member.name()),
            text: text.into(),
            commands,
        }
    }
}

/// Returns a step without commands, for hosts whose setup is unknown.
fn manual_step(host: impl Into<String>, text: impl Into<String>) -> RecoveryStep {
    RecoveryStep {
        host: host.into(),
        text: text.into(),
        commands: Vec::new(),
    }
}

pub(super) fn wait(cluster: &ClusterView) -> Vec<RecoveryStep> {
    let quorum = cluster.quorum();
    let needed = quorum.needed().saturating_sub(quorum.online);
    let text = format!(
        "Check power, network and free disk space, and start the member with its existing data directory. With the \
         kvorum package, run `sudo systemctl start kvorum`; `journalctl -u kvorum` shows why it stopped. The cluster \
         resumes by itself with {}.",
        format::plural(needed as u64, "more voter", "more voters")
    );

    let stalled = names(cluster.stalled());
    let unreachable = names(
        cluster
            .missing()
            .filter(|member| !member.status.is_disk_stalled),
    );
    let disk = "The member runs, but its disk completes no write. Check the kernel log with `dmesg`, and the storage behind the \
                data directory. The member continues by itself once the disk responds.";
    let mut steps = vec![manual_step(stalled, disk), manual_step(unreachable, text)];
    steps.retain(|step| !step.host.is_empty());
    steps
}

/// Returns the steps that end a failure to authenticate, for which there is this `advice`.
pub(super) fn authenticate(advice: String) -> Vec<RecoveryStep> {
    vec![
        manual_step(
            "each host",
            "Run `kvorum status` to see which hosts form a cluster, and find out whether any of them came from another \
             site. A quorum is no proof: two spares from one site have one too.",
        ),
        manual_step("the hosts that do not belong", advice),
        manual_step(
            "a host with this site's data",
            "If there is still no quorum, run `kvorum recover plan` again. It offers a recovery once the rejected hosts \
             are corrected or stopped.",
        ),
    ]
}

pub(super) fn upgrade(advice: String) -> Vec<RecoveryStep> {
    vec![manual_step("each host", advice)]
}

pub(super) fn recover(cluster: &ClusterView, best: Survivor<'_>) -> Vec<RecoveryStep> {
    let others = cluster
        .intact()
        .filter(|other| !other.member.is(best.member));
    let positions: Vec<String> = others
        .map(|other| {
            format!(
                "{}.{}",
                other.report.log.last_index, other.report.log.last_term
            )
        })
        .collect();
    let comparison = if positions.is_empty() {
        "--sole-survivor".to_owned()
    } else {
        format!("--other-survivors {}", positions.join(" "))
    };

    let mut text =
        "Make this member the only member of a new cluster. This cannot be undone.".to_owned();
    if best.member.status.is_arbiter {
        text += " This arbiter becomes a member that serves clients, at an address that they do not know yet and with \
                 this host's resources. Once the servers have joined, remove it and join it again as an arbiter.";
    }
    let shell = best.shell();
    let command = shell.kvorum(&format!(
        "recover force-single --data-dir {} {comparison}",
        shell.data_dir()
    ));

    let mut steps = stop_all(cluster, best);
    steps.push(best.step(text, vec![command]));
    steps.extend(start_and_grow(cluster, best));
    steps
}

pub(super) fn restore(
    cluster: &ClusterView,
    host: Survivor<'_>,
    backup: &BackupReport,
) -> Vec<RecoveryStep> {
    let mut steps = stop_all(cluster, host);
    steps.push(restore_step(host, backup));
    steps.extend(start_and_grow(cluster, host));
    steps
}

fn restore_step(host: Survivor<'_>, backup: &BackupReport) -> RecoveryStep {
    let shell = host.shell();
    let source = shell_quote(backup.folder.as_ref().unwrap_or(&backup.target));
    let args = format!(
        "restore --from {source} --recovery-key \"$RECOVERY_KEY\" --original-is-gone --replace-files"
    );
    let mut notes = " Set RECOVERY_KEY to the path of the recovery key, which this command must be able to read.".to_owned();
    let is_s3 = backup.target.starts_with("s3://");
    if is_s3 {
        notes += " First export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY and, if the bucket needs them, AWS_REGION \
                  and AWS_ENDPOINT_URL: the restore cannot read the cluster's settings.";
    }
    if backup.is_last_known {
        notes += " This host cannot read the backups: first copy or mount them from the backup member's host.";
    }

    let Some(flags) = shell.setting_flags() else {
        let text = format!(
            "Run `kvorum {args}` on that host, with this member's data directory, name and peer URLs.{notes}"
        );
        return host.step(text, Vec::new());
    };

    let variables: &[&str] = if is_s3 { &S3_VARIABLES } else { &[] };
    host.step(
        format!("Restore the backup. The old files move to the folder `replaced` of the data directory.{notes}"),
        shell.with_settings(variables, &format!("{args} {flags}")),
    )
}

/// Returns the steps that stop the old cluster, ending with the future first member.
fn stop_all(cluster: &ClusterView, first: Survivor<'_>) -> Vec<RecoveryStep> {
    let mut steps = vec![manual_step(
        names(cluster.missing()),
        "Make sure that the member is stopped and cannot start with its old data: power off or disconnect the host, or \
         run `sudo systemctl disable --now kvorum`. If its disk is still readable, start it instead: that loses nothing.",
    )];

    let others = cluster
        .survivors()
        .filter(|other| !other.member.is(first.member) && !other.member.is_missing());
    for survivor in others.chain([first]) {
        let (text, commands) = survivor.shell().stop();
        steps.push(survivor.step(text, commands));
    }

    steps
}

/// Returns the steps that start the first member of the new cluster and add the others to it.
fn start_and_grow(cluster: &ClusterView, first: Survivor<'_>) -> Vec<RecoveryStep> {
    let shell = first.shell();
    let (text, mut commands) = shell.start();
    let health = shell.kvorum(&format!(
        "get health --keys-only --data-dir {}",
        shell.data_dir()
    ));
    let wait = format!("until {health}; do sleep 1; done");

    // A restored cluster of declared hosts serves no client until they have joined.
    if cluster.is_declared {
        let others = cluster
            .members
            .iter()
            .filter(|other| !other.is(first.member));
        let join = "If the host has old data, run `sudo kvorum recover set-aside`. Start the member, with the kvorum package by \
                    `sudo systemctl enable --now kvorum`. It joins by itself.";
        return vec![
            first.step(text, commands),
            manual_step(names(others), join),
            first.step("Wait until the cluster serves clients.", vec![wait]),
        ];
    }

    commands.push(wait);
    let mut steps = vec![first.step(
        format!("{text} The last command waits until it serves clients."),
        commands,
    )];

    // Survivors come first, because they are ready, and an arbiter last, because it is useful only as the third vote.
    let mut others: Vec<&Participant> = cluster.members.iter().collect();
    others.retain(|other| !other.is(first.member));
    others.sort_by_key(|other| (other.status.is_arbiter, other.report.is_none()));
    for other in others {
        if cluster.has_ca {
            steps.extend(join_with_token(first, other));
        } else {
            steps.extend(join_without_ca(first, other));
        }
    }

    steps
}

fn join_with_token(first: Survivor<'_>, member: &Participant) -> [RecoveryStep; 2] {
    let role = match (member.status.is_arbiter, member.is_voter()) {
        (true, _) => " --role arbiter",
        (false, true) => "",
        (false, false) => " --role learner",
    };
    let name = member.name();
    let create = format!("token create{role} --data-dir {}", first.shell().data_dir());
    let create = first.step(
        format!("Create a join token for {name}."),
        vec![first.shell().kvorum(&create)],
    );

    let survivor = member
        .report
        .as_ref()
        .map(|report| Survivor { member, report });
    let known = survivor.and_then(|survivor| Some((survivor, survivor.shell().setting_flags()?)));
    let Some((survivor, flags)) = known else {
        let text = "Run the join command that the previous step printed, and add `--replace-files`. \
                    With the kvorum package, run it with sudo, which also starts the service. Otherwise, add the \
                    member's settings and then start it.";
        return [
            create,
            manual_step(format!("{name} or its replacement"), text),
        ];
    };

    let shell = survivor.shell();
    let mut commands = shell.with_settings(&[], &format!("join TOKEN --replace-files {flags}"));
    for command in shell.start().1 {
        if !commands.contains(&command) {
            commands.push(command);
        }
    }
    let text = "Join the new cluster and start the member. Replace TOKEN with the token from \
                the previous step.";
    [create, survivor.step(text, commands)]
}

fn join_without_ca(first: Survivor<'_>, member: &Participant) -> [RecoveryStep; 2] {
    let role = match (member.status.is_arbiter, member.is_voter()) {
        (true, _) => " --arbiter",
        (false, true) => "",
        (false, false) => " --learner",
    };
    let name = member.name();
    let add = format!(
        "member add {}{role} --peer-urls {} --data-dir {}",
        shell_quote(&name),
        shell_quote(&member.status.peer_urls.join(",")),
        first.shell().data_dir()
    );

    [
        first.step(
            format!("Add {name} once its host is ready: a new voter counts toward the quorum before it starts."),
            vec![first.shell().kvorum(&add)],
        ),
        manual_step(
            format!("{name} or its replacement"),
            "Move the old files out of the data directory, and start the member with the settings that the previous step printed.",
        ),
    ]
}
