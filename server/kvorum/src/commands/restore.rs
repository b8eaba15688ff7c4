//! `kvorum restore`: make this machine the first member of a new cluster, with the data of any moment in the backups.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgGroup, ArgMatches, Command};
use kvorum_backup::{DecryptionKeys, PrivateKey, RestorePoint, format_time, parse_time};
use kvorum_member::offline::{RestoreOptions, check_empty};

use super::{init, path, read_settings, report, service, text};
use crate::backup::{self, RestoredCluster, first_member};
use crate::config::Config;
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::{cli_flags, member_pki};

const FROM: &str = "from";
const TO: &str = "to";
const TO_REVISION: &str = "to-revision";
const BUMP: &str = "bump-revision";
const PKI_DIR: &str = "pki-dir";
const PRIVATE_KEY: &str = "private-key";
/// Commands that add members.
const JOIN: &str = "  kvorum token create     here\n  kvorum join TOKEN       on each other machine, with an empty \
                    data directory\n";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let command = Command::new("restore")
        .about("Bring back a lost cluster, or its state at any moment, from its backups")
        .after_help(
            "Stop all members of the old cluster first. Run this on one machine: as root if kvorum is installed there, \
             which starts the service; elsewhere with the settings that the member will run with. Then add the others: \
             `kvorum token create` here, and `kvorum join` there.\n\n\
             Keys, leases, users and roles are those of the moment. Certificates that were revoked later stay revoked.",
        )
        .arg(text(
            FROM,
            "PLACE",
            "Directory or s3://BUCKET/PREFIX with the backups [default: the setting backup-to]",
        ))
        .arg(
            text(
                TO,
                "TIME",
                "Restore the state at this time, such as \"2026-12-01 14:05\", or with a Z at its end for UTC \
                 [default: the newest]",
            )
            .value_parser(parse_time),
        )
        .arg(
            text(TO_REVISION, "N", "Restore the state at this revision")
                .value_parser(clap::value_parser!(i64).range(1..)),
        )
        .group(ArgGroup::new("moment").args([TO, TO_REVISION]))
        .arg(path(
            PRIVATE_KEY,
            "FILE",
            "File with the private key of encrypted backups, or with several",
        ))
        .arg(bump())
        .arg(path(
            PKI_DIR,
            "DIR",
            "The directory pki of any member of the old cluster: the new one keeps its certificate authority, so that \
             client certificates stay valid",
        ));
    cli_flags::with_flags(command)
}

fn bump() -> Arg {
    text(
        BUMP,
        "N",
        "Number added to the revision, so that clients notice the change; 0 keeps it, and the history",
    )
    .value_parser(clap::value_parser!(i64).range(0..=i64::MAX))
    .default_value("1000000000")
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    first_start(matches, restore)
}

/// Creates the first member of a cluster with `make`. On a machine with the service, root means the member of the
/// service, which is started, too.
pub(super) fn first_start(
    matches: &ArgMatches,
    make: fn(&ArgMatches, &Config) -> Result<String, String>,
) -> ProcessExit {
    let flags = cli_flags::flags(matches);
    if service::is_ours() && service::is_meant(&flags) {
        let started = init::settings(flags).and_then(|settings| {
            let made = service::start_with(&settings, |settings| make(matches, settings))?;
            Ok(format!(
                "{made}The service runs. If other members of an old cluster still exist, run `systemctl disable --now kvorum` \
                 there. To add other machines:\n{JOIN}"
            ))
        });
        return report(started);
    }

    match read_settings(matches) {
        Ok(settings) => report(make(matches, &settings).map(|made| {
            format!("{made}Start this member with the same settings, then add the others:\n{JOIN}")
        })),
        Err(exit) => exit,
    }
}

fn restore(matches: &ArgMatches, settings: &Config) -> Result<String, String> {
    let place = matches.get_one::<String>(FROM);
    let place = place.or(settings.backup.as_ref().map(|backup| &backup.place));
    let place = place.ok_or("give the directory or bucket with the backups: --from PLACE")?;
    let point = match (matches.get_one(TO), matches.get_one(TO_REVISION)) {
        (Some(unix_ms), _) => RestorePoint::Time(*unix_ms),
        (None, Some(revision)) => RestorePoint::Revision(*revision),
        (None, None) => RestorePoint::Latest,
    };

    let keys = DecryptionKeys::Private(match matches.get_one::<PathBuf>(PRIVATE_KEY) {
        Some(file) => private_keys(file).map_err(|error| format!("{}: {error}", file.display()))?,
        None => Vec::new(),
    });
    owner::check(&settings.data_dir, "restore ...")?;

    // At once, and not after a large snapshot has arrived.
    check_empty(&settings.data_dir).map_err(|error| error.to_string())?;
    let options = RestoreOptions {
        // Each restore makes another cluster, even from the same files, as its backups must not be mixed with others.
        token: format!("restored at {:?}", std::time::SystemTime::now()),
        bump_revision: matches.get_one(BUMP).copied().unwrap_or(0),
        pki_dir: matches.get_one(PKI_DIR).cloned(),
        ..first_member(settings)
    };
    let restored = backup::restore(place, point, &keys, options)?;
    member_pki::save_address(settings);
    Ok(describe(&restored, point, &settings.data_dir))
}

fn private_keys(file: &Path) -> Result<Vec<PrivateKey>, String> {
    let text = std::fs::read(file).map_err(|error| error.to_string())?;
    PrivateKey::parse_file(&String::from_utf8_lossy(&text)).map_err(|error| error.to_string())
}

fn describe(restored: &RestoredCluster, point: RestorePoint, data_dir: &Path) -> String {
    let moment = match point {
        RestorePoint::Time(unix_ms) => format!("the state of {}", format_time(unix_ms)),
        RestorePoint::Revision(revision) => format!("the state at revision {revision}"),
        RestorePoint::Latest => "the newest state".to_owned(),
    };
    let RestoredCluster {
        folder,
        snapshot,
        has_access_files,
        member,
    } = restored;
    let access = match member.revived_access.as_slice() {
        _ if !has_access_files => format!(
            "warning: users, roles and revocations are those of {}; later changes to them are not in these backups\n",
            format_time(snapshot.unix_ms)
        ),
        [] => String::new(),
        revived => format!(
            "warning: this restore brings back access that was removed after that moment; review it before clients \
             connect:\n  {}\n",
            revived.join("\n  ")
        ),
    };

    let notes = member.notes.iter().map(|note| format!("note: {note}\n"));
    format!(
        "Restored {moment} from {folder} into {}: {} changes, {} leases\n\
         {access}{}\
         It is revision {} of the new cluster {:x}.\n",
        data_dir.display(),
        member.records,
        member.leases,
        notes.collect::<String>(),
        member.revision,
        member.cluster_id.0,
    )
}
