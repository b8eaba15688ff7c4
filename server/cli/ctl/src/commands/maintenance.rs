//! Maintenance commands: `alarm`, `defrag`, `downgrade` and `snapshot`.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Subcommand;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::downgrade_request::DowngradeAction;
use kvorum_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, DefragmentRequest, DowngradeRequest,
};

use crate::commands::members::endpoints;
use crate::commands::snapshot;
use crate::failure::{ERROR, Failure, INTERRUPTED};
use crate::output::printer::{Printer, print};
use crate::session::Session;

/// A snapshot consists of whole sectors, followed by a checksum of this length.
const CHECKSUM_BYTES: u64 = 32;
const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Subcommand)]
pub(crate) enum Alarm {
    /// Disarm all alarms
    Disarm {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// List all alarms
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

impl Alarm {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (args, disarm) = match self {
            Self::Disarm { args } => (args, true),
            Self::List { args } => (args, false),
        };
        if !args.is_empty() {
            let name = if disarm { "disarm" } else { "list" };
            let text = format!("alarm {name} command accepts no arguments");
            return Err(Failure::bad_args(text));
        }

        let client = session.connect().await?;
        let request = |action: AlarmAction, alarm: &AlarmMember| AlarmRequest {
            action: action.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let all = request(AlarmAction::Get, &AlarmMember::default());
        let raised = client.call(client.maintenance().alarm(all)).await?;
        if !disarm {
            return show_alarms(session.printer, &raised);
        }

        let mut disarmed = AlarmResponse::default();
        for alarm in &raised.alarms {
            let request = request(AlarmAction::Deactivate, alarm);
            let response = client.call(client.maintenance().alarm(request)).await?;
            disarmed.alarms.extend(response.alarms);
        }

        show_alarms(session.printer, &disarmed)
    }
}

fn show_alarms(printer: Printer, response: &AlarmResponse) -> Result<(), Failure> {
    printer.show(
        response,
        || {
            let line = |alarm: &AlarmMember| {
                let kind = alarm.alarm().as_str_name();
                format!("memberID:{} alarm:{kind} \n", alarm.member_id)
            };
            response.alarms.iter().map(line).collect::<String>()
        },
        |fields| {
            let fields = fields.header(response.header.as_ref());
            Some(fields.each(&response.alarms, |fields, alarm| {
                fields
                    .id("MemberID", alarm.member_id)
                    .line("AlarmType", alarm.alarm().as_str_name())
                    .end()
            }))
        },
    )
}

/// Defragments the members one at a time.
pub(crate) async fn defragment(session: &Session, cluster: bool) -> Result<(), Failure> {
    let mut failures = 0;
    for endpoint in endpoints(session, cluster).await? {
        let client = session.connect_to(&endpoint).await?;
        let start = Instant::now();
        let request = DefragmentRequest {};
        let response = client.call(client.maintenance().defragment(request)).await;
        let took = start.elapsed();
        let address = &endpoint.address;

        match response {
            Ok(_) => print(format!(
                "Finished defragmenting etcd member[{address}]. took {took:?}\n"
            ))?,
            Err(failure) => {
                let reason = failure.text;
                eprintln!("Failed to defragment etcd member[{address}]. took {took:?}. ({reason})");
                failures += 1;
            }
        }
    }

    match failures {
        0 => Ok(()),
        _ => Err(Failure::new(ERROR, "")),
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Downgrade {
    /// Check whether the cluster can be downgraded
    Validate {
        #[arg(value_name = "VERSION")]
        args: Vec<String>,
    },
    /// Start a downgrade
    Enable {
        #[arg(value_name = "VERSION")]
        args: Vec<String>,
    },
    /// Cancel a downgrade
    Cancel,
}

impl Downgrade {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let (action, name, args) = match self {
            Self::Validate { args } => (DowngradeAction::Validate, "validate", Some(args)),
            Self::Enable { args } => (DowngradeAction::Enable, "enable", Some(args)),
            Self::Cancel => (DowngradeAction::Cancel, "cancel", None),
        };
        let version = match args.as_deref() {
            None => "",
            Some([]) => return Err(Failure::bad_args("TARGET_VERSION not provided")),
            Some([version]) if version.is_empty() => {
                return Err(Failure::bad_args("target version not provided"));
            }
            Some([version]) => version,
            Some(_) => return Err(Failure::bad_args("too many arguments")),
        };

        let request = DowngradeRequest {
            action: action.into(),
            version: version.to_owned(),
        };
        let client = session.connect().await?;
        let response = client.call(client.maintenance().downgrade(request)).await?;
        let text = || {
            format!(
                "Downgrade {name} success, cluster version {}\n",
                response.version
            )
        };
        session.printer.show(&response, text, |_| None)
    }
}

/// Subcommands of `snapshot` that work on files, which this crate cannot read.
pub trait SnapshotExtension: Subcommand {
    /// Returns the text for standard output. `format` is the value of `--write-out`.
    fn run(self, format: &str) -> Result<String, Failure>;
}

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot<S: SnapshotExtension> {
    /// Save a snapshot of one member to a file; --command-timeout does not apply
    Save {
        #[arg(value_name = "FILE")]
        args: Vec<PathBuf>,
    },
    #[command(flatten)]
    Extension(S),
}

impl<S: SnapshotExtension> Snapshot<S> {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let args = match self {
            Self::Save { args } => args,
            Self::Extension(command) => return print(command.run(&session.flags.write_out)?),
        };
        let [file] = args.as_slice() else {
            return Err(Failure::bad_args(
                "snapshot save expects one argument <filename>",
            ));
        };

        snapshot::check_output_file(file)?;

        let addresses = &session.flags.endpoints;
        if addresses.len() > 1 {
            let text = format!(
                "snapshot must be requested to one selected node, not multiple [{}]",
                addresses.join(" ")
            );
            return Err(Failure::new(INTERRUPTED, text));
        }

        let client = session.connect().await?;
        let saved = snapshot::save(&client, file, has_checksum, |_, _| {}).await;
        let version = saved.map_err(|failure| failure.with_code(INTERRUPTED))?;
        let path = file.display();
        match version.as_str() {
            "" => print(format!("Snapshot saved at {path}\n")),
            _ => print(format!(
                "Snapshot saved at {path}\nServer version {version}\n"
            )),
        }
    }
}

/// Checks by the file size that the snapshot ends in a checksum.
fn has_checksum(file: &Path) -> Result<(), Failure> {
    let bytes = file.metadata()?.len();
    match bytes % SECTOR_BYTES {
        CHECKSUM_BYTES => Ok(()),
        _ => Err(Failure::error(format!(
            "sha256 checksum not found [bytes: {bytes}]"
        ))),
    }
}
