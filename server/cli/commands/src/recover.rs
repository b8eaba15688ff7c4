//! `kvorum recover`: after permanent loss of quorum, inspects the surviving members and forms a new cluster from one.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand, value_parser};
use kvorum_admin_api::endpoints;
use kvorum_backup::{
    ForceNewClusterOptions, ForcedCluster, LogPosition, MemberFilesSummary, force_new_cluster,
    inspect, keep_ended_access,
};
use kvorum_daemon::config;
use kvorum_daemon::data_dir::owner;
use kvorum_storage::data_dir::{Marker, REPLACED};
use serde_json::{Value, json};

use crate::client::{ClientError, EndpointArgs, data_dir_or_default};
use crate::output::confirm::YesFlag;
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::{member_dir_parser, service, set_aside};

const AFTER_HELP: &str = "\
While a member is still running, `kvorum recover plan` on its host compares the reachable members
and the backups, and prints the commands for each option.

Otherwise, run `kvorum recover inspect` on every member whose disk is still readable. Then run
`kvorum recover force-single` on the member with the most recent log (highest term, then highest
index), passing the output of the others with --other-survivors.

`force-single` also salvages a damaged data directory, or the files that a member has moved to a
directory in `replaced`: it keeps what is readable, and prints what is missing.";

#[derive(Debug, Subcommand)]
#[command(after_help = AFTER_HELP)]
pub(crate) enum RecoverCommand {
    /// Ask a running member what to do, without changing anything
    Plan {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Verify a member's files and print its last log position
    Inspect {
        /// Data directory of the stopped member
        #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
        data_dir: PathBuf,
        #[command(flatten)]
        json: JsonFlag,
    },
    /// Form a new single-member cluster from the data of a stopped member
    ForceSingle(ForceSingleArgs),
    /// Move the files of a stopped member to the folder `replaced`, so that its host can join a cluster again
    SetAside {
        /// Data directory of the stopped member [default: $KVORUM_DATA_DIR, or the service's]
        #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
        data_dir: Option<PathBuf>,
    },
    /// Put a member's files from the folder `replaced` back into use
    Reinstate {
        /// Directory in `replaced` of the stopped member, such as /var/lib/kvorum/replaced/kept-1
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ForceSingleArgs {
    /// Data directory of the stopped member
    #[arg(long, value_name = "DIR", value_parser = member_dir_parser())]
    data_dir: PathBuf,
    /// Last log position of another survivor: INDEX.TERM, the output of `inspect`, or its data directory
    #[arg(long, value_name = "INDEX.TERM", num_args = 1..)]
    other_survivors: Vec<String>,
    /// Confirm that no other member's disk is readable
    #[arg(long, conflicts_with = "other_survivors")]
    sole_survivor: bool,
    /// Amount to add to the revision; must exceed the number of writes that may have been lost
    #[arg(long, value_name = "N", default_value_t = 1_000_000_000)]
    #[arg(value_parser = value_parser!(i64).range(0..=i64::MAX))]
    bump_revision: i64,
    #[command(flatten)]
    yes: YesFlag,
}

impl RecoverCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Plan { json, cluster } => plan(&cluster, json),
            Self::Inspect { data_dir, json } => {
                let files = owner::read_as_owner(&data_dir, || Ok(inspect(&data_dir)?))?;
                json.render(&summary_json(&files), |_| format!("{files}\n"))
            }
            Self::ForceSingle(args) => args.run(),
            Self::SetAside { data_dir } => {
                let data_dir = data_dir_or_default(data_dir.as_ref());
                Ok(match set_aside::move_member(&data_dir)? {
                    Some(_) => String::new(),
                    None => format!("{} has no member; nothing changed.\n", data_dir.display()),
                })
            }
            Self::Reinstate { dir } => reinstate(&dir),
        }
    }
}

fn summary_json(files: &MemberFilesSummary) -> Value {
    let voters: Vec<_> = files.voters.iter().map(|id| id.to_string()).collect();
    json!({
        "member": files.member_id.to_string(),
        "name": files.name,
        "cluster": files.cluster_id.to_string(),
        "last": files.last.to_string(),
        "commit": files.commit,
        "applied": files.applied,
        "revision": files.revision,
        "voters": voters,
    })
}

impl ForceSingleArgs {
    fn run(self) -> Result<String> {
        let data_dir = self.data_dir;
        let known: Vec<SurvivorLog> = self
            .other_survivors
            .iter()
            .map(|text| survivor(text))
            .collect::<Result<_>>()?;
        check_survivors(&known, &data_dir)?;

        let options = ForceNewClusterOptions {
            data_dir,
            other_survivors: known.iter().map(|log| log.last).collect(),
            sole_survivor: self.sole_survivor,
            bump_revision: self.bump_revision,
        };
        owner::check(&options.data_dir, "recover force-single ...")?;
        self.yes.ask(&format!(
            "Remove all other members from the cluster in {}, and lose the writes that only they have?",
            options.data_dir.display()
        ))?;

        let recovered = force_new_cluster(&options)?;
        Ok(describe(&recovered, &options.data_dir, &known))
    }
}

fn plan(cluster: &EndpointArgs, json: JsonFlag) -> Result<String> {
    match cluster.client()?.get(endpoints::GetRecoveryPlan) {
        Err(error @ ClientError::NotRunning { .. }) => {
            bail!(
                "{error}\nIf no member can run, see `kvorum recover --help` and `kvorum restore --help`"
            )
        }
        plan => json.render(&plan?, |plan| {
            let text = plan.to_text();
            text.lines()
                .map(|line| escape_for_terminal(line) + "\n")
                .collect()
        }),
    }
}

fn reinstate(source: &Path) -> Result<String> {
    let source = source
        .canonicalize()
        .with_context(|| format!("failed to open {}", source.display()))?;
    let replaced = source.parent().filter(|parent| parent.ends_with(REPLACED));
    let Some(data_dir) = replaced.and_then(Path::parent) else {
        bail!(
            "{} is not in the folder `{REPLACED}` of a data directory; specify a directory that `kvorum status` names",
            source.display()
        );
    };

    let displaced = owner::as_owner(data_dir, || Ok(kvorum_trust::reinstate(data_dir, &source)?))?;

    let mut lines = vec![format!("Reinstated the member in {}.", data_dir.display())];
    if let Some(displaced) = &displaced {
        let moved = displaced.display();
        lines.push(format!("Moved the other member's files to {moved}."));

        let kept = owner::as_owner(data_dir, || Ok(keep_ended_access(data_dir, displaced)?));
        lines.push(match kept {
            Ok(()) => "Access that has ended in those files stays ended.".to_owned(),
            Err(error) => format!("warning: the revocations in those files are unknown: {error:#}"),
        });
    }
    lines.push(if Marker::Fenced.is_set(data_dir) {
        "It was fenced. To run it, make it a cluster of its own with `kvorum recover force-single`.".to_owned()
    } else {
        "Start kvorum only once all hosts have their earlier files again, or the other cluster takes this host back.".to_owned()
    });
    Ok(lines.join("\n") + "\n")
}

/// Last log position of another survivor.
#[derive(Debug, PartialEq, Eq)]
struct SurvivorLog {
    last: LogPosition,
    /// Cluster and member ID in hexadecimal, if known.
    ids: Option<(String, String)>,
}

/// Parses a value of `--other-survivors`: `INDEX.TERM`, the output of `inspect`, or a data directory.
fn survivor(text: &str) -> Result<SurvivorLog> {
    let path = Path::new(text);
    if path.is_dir() {
        let dir = kvorum_daemon::data_dir::etcd::member_data_dir(path);
        let survivor = owner::read_as_owner(&dir, || Ok(inspect(&dir)?))?;
        return Ok(SurvivorLog {
            last: survivor.last,
            ids: Some((
                survivor.cluster_id.to_string(),
                survivor.member_id.to_string(),
            )),
        });
    }

    let field = |name| {
        text.split_whitespace()
            .find_map(|word| word.strip_prefix(name))
    };
    let last = field("last=").unwrap_or(text).parse();
    Ok(SurvivorLog {
        last: last.map_err(|error| anyhow!("--other-survivors: {error}"))?,
        ids: field("cluster=")
            .zip(field("member="))
            .map(|(cluster, member)| (cluster.to_owned(), member.to_owned())),
    })
}

/// Rejects logs that belong to this member itself or to another cluster, such as one already recovered from another
/// survivor.
fn check_survivors(known: &[SurvivorLog], data_dir: &Path) -> Result<()> {
    let mut others = known.iter().filter_map(|log| log.ids.as_ref()).peekable();
    if others.peek().is_none() {
        return Ok(());
    }

    let own = inspect(data_dir)?;
    let own_cluster = own.cluster_id.to_string();
    let own_member = own.member_id.to_string();
    for (cluster, member) in others {
        if *cluster != own_cluster {
            bail!(
                "--other-survivors: that member belongs to cluster {cluster}, but this one belongs to {own_cluster}. \
                 If {cluster} was already recovered from that member, join that cluster with `kvorum join --replace-files`"
            );
        }
        if *member == own_member {
            bail!(
                "--other-survivors: {member} is this member itself; specify the other members' logs, or \
                 --sole-survivor if no other disk is readable"
            );
        }
    }

    Ok(())
}

fn describe(recovered: &ForcedCluster, data_dir: &Path, known: &[SurvivorLog]) -> String {
    let removed: Vec<String> = recovered.removed.iter().map(|id| id.to_string()).collect();
    let compared: Vec<&String> = known
        .iter()
        .filter_map(|log| log.ids.as_ref().map(|(_, member)| member))
        .collect();

    let unknown: Vec<&str> = removed
        .iter()
        .filter(|id| !compared.contains(id))
        .map(String::as_str)
        .collect();
    let unknown = if unknown.is_empty() {
        String::new()
    } else {
        format!(
            "not compared with: {}; writes that only these members had are lost, and so are revocations and lockouts that are not in the backups\n",
            unknown.join(", ")
        )
    };

    let lost = describe_losses(recovered);
    let withheld = recovered
        .withheld
        .iter()
        .map(|item| format!("withheld: {item}"));
    let warnings = recovered
        .warnings
        .iter()
        .map(|text| format!("warning: {text}"));
    let access: String = withheld
        .chain(warnings)
        .map(|line| escape_for_terminal(&line) + "\n")
        .collect();

    let dir = data_dir.display();
    let start = if data_dir == config::service::data_dir() && service::is_installed() {
        "sudo systemctl start kvorum".to_owned()
    } else {
        format!("kvorum --data-dir {dir}")
    };

    format!(
        "member {:x} is now the only member of the new cluster {:x} (previously {:x})\n\
         kept: all data up to revision {}, including {} entries not known to be committed\n\
         {lost}{unknown}{access}next revision: {}; earlier revisions are marked as compacted, so watches must restart\n\
         removed members: {}\n\
         keep the removed members stopped: if a majority of them runs again, both clusters accept writes\n\
         next steps:\n\
         1. start this member: {start}\n\
         2. verify the data with your clients, and save a snapshot\n\
         3. for each other host, run here: kvorum token create --data-dir {dir}\n   \
            then run the printed command on that host, with --replace-files; hosts in the members setting need only \
            `kvorum recover set-aside` there before they start; in a cluster without certificates, run that too, and etcdctl member add\n",
        recovered.member_id.0,
        recovered.cluster_id.0,
        recovered.old_cluster_id.0,
        recovered.revision,
        recovered.entries_kept,
        recovered.next_revision,
        removed.join(", "),
    )
}

/// Returns one line for each kind of data that corruption has destroyed.
fn describe_losses(recovered: &ForcedCluster) -> String {
    let mut lines = Vec::new();
    if recovered.entries_lost > 0 {
        let count = recovered.entries_lost;
        lines.push(format!(
            "lost: at least {count} entries at the end of the corrupt log\n"
        ));
    }

    let records = &recovered.records_lost;
    if records.count > 0 {
        let gap = |gap: &(Option<i64>, Option<i64>)| match *gap {
            (Some(before), Some(after)) => format!(", between revisions {before} and {after}"),
            (Some(before), None) => format!(", after revision {before}"),
            (None, Some(after)) => format!(", before revision {after}"),
            (None, None) => String::new(),
        };
        let gaps: String = records.gaps.iter().map(gap).collect();
        lines.push(format!(
            "lost: {} records of the corrupt state store{gaps}; keys that changed there are missing or have an older \
             value, or exist although they were deleted\n",
            records.count
        ));
    }

    if !records.rows.is_empty() {
        let rows = escape_for_terminal(&records.rows.join(", "));
        lines.push(format!(
            "lost: {rows}; check the users, roles and `kvorum auth status` before clients connect\n"
        ));
    }

    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_position_and_inspect_output() {
        let expected = LogPosition {
            term: 7,
            index: 1042,
        };
        let bare = survivor("1042.7").expect("a position");
        assert_eq!((bare.last, bare.ids), (expected, None));

        let line = "member=8e9e05c52164694d cluster=1 last=1042.7 commit=1040 applied=3 revision=9 voters=1,2 name=\"a\"";
        let printed = survivor(line).expect("a line of inspect");
        let ids = ("1".to_owned(), "8e9e05c52164694d".to_owned());
        assert_eq!((printed.last, printed.ids), (expected, Some(ids)));

        for bad in ["", "7", "7.", "a.b", "1.2.3", "last=x"] {
            assert!(survivor(bad).is_err(), "{bad:?}");
        }
    }
}
