//! `kvorum recover`: inspect the survivors of a lost majority, and continue with one of them.

use std::path::Path;

use clap::{ArgAction, ArgMatches, Command};
use kvorum_member::offline::{
    ForceNewClusterOptions, ForcedCluster, LogPosition, OfflineError, force_new_cluster, inspect,
};

use super::{failed, path_of, print, service, switch, text};
use crate::config::DATA_DIR_DEFAULT;
use crate::data_dir::owner;
use crate::exit::ProcessExit;

const INSPECT: &str = "inspect";
/// Default increase of the revision: more writes than can be lost.
const BUMP_REVISION: &str = "1000000000";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let data_dir = || super::member_dir("Data directory of a stopped member");
    Command::new("recover")
        .about("Continue after the permanent loss of a majority of the members")
        .after_help(
            "First run `kvorum recover inspect` on every member whose disk is still readable. Then, on the one with \
             the most recent log (the greatest term, then the greatest index), run `kvorum recover --force-single` \
             with the output of the others.",
        )
        .subcommand_negates_reqs(true)
        .args_conflicts_with_subcommands(true)
        .subcommand(
            Command::new(INSPECT)
                .about("Check the files of a member and show the end of its log")
                .arg(data_dir().required(true)),
        )
        .arg(data_dir().required(true))
        .arg(
            switch(
                "force-single",
                "Make this member the only one of a new cluster with all its data",
            )
            .required(true),
        )
        .arg(
            text(
                "known-last",
                "INDEX.TERM",
                "End of another survivor's log: INDEX.TERM, the line printed by inspect, or its data directory",
            )
            .action(ArgAction::Append)
            .num_args(1..),
        )
        .arg(
            switch("sole-survivor", "No other member's disk is readable")
                .conflicts_with("known-last"),
        )
        .arg(
            text(
                "bump-revision",
                "N",
                "Number added to the revision: more than the lost members can have written",
            )
            .value_parser(clap::value_parser!(i64).range(0..=i64::MAX))
            .default_value(BUMP_REVISION),
        )
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let done = match matches.subcommand() {
        Some((INSPECT, matches)) => inspect(&path_of(matches, "data-dir"))
            .map(|survivor| format!("{survivor}\n"))
            .map_err(|e| e.to_string()),
        _ => force(matches),
    };
    match done {
        Ok(text) => print(&text),
        Err(reason) => failed(&reason),
    }
}

fn force(matches: &ArgMatches) -> Result<String, String> {
    let known = matches.get_many::<String>("known-last");
    let known: Result<Vec<SurvivorLog>, String> = known
        .unwrap_or_default()
        .map(|text| survivor(text))
        .collect();
    let known = known?;
    let data_dir = path_of(matches, "data-dir");
    check_survivors(&known, &data_dir)?;

    let options = ForceNewClusterOptions {
        data_dir,
        known_last: known.iter().map(|log| log.last).collect(),
        sole_survivor: matches.get_flag("sole-survivor"),
        bump_revision: matches.get_one("bump-revision").copied().unwrap_or(0),
    };
    owner::check(&options.data_dir, "recover --force-single ...")?;
    let recovered = force_new_cluster(&options).map_err(|e: OfflineError| e.to_string())?;
    Ok(told(&recovered, &options.data_dir, &known))
}

/// End of another survivor's log.
#[derive(Debug, PartialEq, Eq)]
struct SurvivorLog {
    last: LogPosition,
    /// Ids of the cluster and the member in hexadecimal, unless only the position was given.
    ids: Option<(String, String)>,
}

/// Parses a log position: given directly, as a line of `inspect`, or as the data directory that contains the log.
fn survivor(text: &str) -> Result<SurvivorLog, String> {
    let path = Path::new(text);
    if path.is_dir() {
        let survivor =
            inspect(&crate::data_dir::etcd::member_data_dir(path)).map_err(|e| e.to_string())?;
        return Ok(SurvivorLog {
            last: survivor.last,
            ids: Some((
                format!("{:x}", survivor.cluster_id.0),
                format!("{:x}", survivor.member_id.0),
            )),
        });
    }

    let field = |name| {
        text.split_whitespace()
            .find_map(|word| word.strip_prefix(name))
    };
    let last = field("last=").unwrap_or(text).parse();
    Ok(SurvivorLog {
        last: last.map_err(|e| format!("--known-last: {e}"))?,
        ids: field("cluster=")
            .zip(field("member="))
            .map(|(cluster, member)| (cluster.to_owned(), member.to_owned())),
    })
}

/// Rejects the log of this member itself, and of another cluster, such as one that was recovered from another survivor
/// before.
fn check_survivors(known: &[SurvivorLog], data_dir: &Path) -> Result<(), String> {
    let mut others = known.iter().filter_map(|log| log.ids.as_ref()).peekable();
    if others.peek().is_none() {
        return Ok(());
    }

    let own = inspect(data_dir).map_err(|e| e.to_string())?;
    let own_cluster = format!("{:x}", own.cluster_id.0);
    let own_member = format!("{:x}", own.member_id.0);
    for (cluster, member) in others {
        if *cluster != own_cluster {
            return Err(format!(
                "--known-last: that member belongs to cluster {cluster}, and this one to {own_cluster}: if {cluster} was \
                 recovered from that member already, move this directory aside and let this host join that cluster"
            ));
        }
        if *member == own_member {
            return Err(format!(
                "--known-last: {member} is this member itself: give the logs of the others, or --sole-survivor if no \
                 other disk is readable"
            ));
        }
    }

    Ok(())
}

fn told(recovered: &ForcedCluster, data_dir: &Path, known: &[SurvivorLog]) -> String {
    let removed: Vec<String> = recovered
        .removed
        .iter()
        .map(|id| format!("{:x}", id.0))
        .collect();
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
            "not compared with: {}; writes that only these members had are lost\n",
            unknown.join(", ")
        )
    };

    let dir = data_dir.display();
    let start = if data_dir == Path::new(DATA_DIR_DEFAULT) && service::is_installed() {
        "sudo systemctl start kvorum".to_owned()
    } else {
        format!("kvorum --data-dir {dir}")
    };

    format!(
        "member {:x} is the only one of the new cluster {:x} now (before: {:x})\n\
         kept: everything up to revision {}, {} entries of it not known to be committed before\n\
         {unknown}next revision: {}; everything before is marked as compacted, so watches begin anew\n\
         removed for good: {}\n\
         next:\n\
         1. start this member: {start}\n\
         2. check its content with your clients, and save a snapshot\n\
         3. for every other machine, run this here: kvorum token create --data-dir {dir}\n   \
            then move the data directory there aside, and run the line that this prints; a cluster without certificates \
            uses etcdctl member add instead\n",
        recovered.member_id.0,
        recovered.cluster_id.0,
        recovered.old_cluster_id.0,
        recovered.revision,
        recovered.entries_kept,
        recovered.next_revision,
        removed.join(", "),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_taken_bare_and_out_of_a_printed_line() {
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
