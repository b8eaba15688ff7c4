//! `kvorum config`: shows and changes the cluster settings of a running cluster, and checks a configuration file.

mod assignments;
mod check;

use std::fmt::Write as _;

use anyhow::{Result, bail};
use clap::Subcommand;
use kvorum_admin_api::settings::{
    ClusterConfig, ClusterSetting, SettingChanges, UpdateConfigRequest,
};
use kvorum_admin_api::{Empty, MemberResponse, endpoints};
use kvorum_daemon::exit::ProcessExit;
use kvorum_member::settings::SettingsError;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::output::table::columns;

/// Longer values are shortened in the list.
const LISTED_CHARS_MAX: usize = 48;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Validate a kvorum.toml, without a cluster or the files that it names
    Check(check::CheckArgs),
}

impl ConfigCommand {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        match self {
            Self::Cluster(command) => Ok(crate::print_output(&command.run()?)),
            Self::Check(args) => args.run(),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the cluster settings, and the members that override them
    List {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Print the cluster's value of a setting, or its default
    Get {
        /// Name of the setting
        name: String,
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Change settings on all members, without a restart
    Set {
        /// Settings to change together, each as NAME=VALUE or NAME VALUE
        #[arg(value_name = "NAME=VALUE", required_unless_present = "from_file")]
        assignments: Vec<String>,
        /// Read a value from a file, or from standard input if FILE is `-`. Required for secrets
        #[arg(long, value_name = "NAME=FILE")]
        from_file: Vec<String>,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Reset settings to their defaults
    Unset {
        /// Names of the settings
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

impl ClusterCommand {
    fn run(self) -> Result<String> {
        match self {
            Self::List { json, cluster } => json.render(
                &cluster
                    .client()?
                    .with_stale_warning()
                    .get(endpoints::GetConfig)?,
                list,
            ),
            Self::Get {
                name,
                json,
                cluster,
            } => {
                let config = cluster
                    .client()?
                    .with_stale_warning()
                    .get(endpoints::GetConfig)?;
                let text = get(&config, &name)?;
                let setting = config.settings.iter().find(|setting| setting.name == name);
                json.render(&setting, |_| text)
            }
            Self::Set {
                assignments,
                from_file,
                cluster,
            } => update(
                &cluster.client()?,
                assignments::parse(&assignments, &from_file)?,
            ),
            Self::Unset { names, cluster } => {
                let changes = names.into_iter().map(|name| (name, None)).collect();
                update(&cluster.client()?, SettingChanges(changes))
            }
        }
    }
}

fn list(config: &ClusterConfig) -> String {
    let row = |setting: &ClusterSetting| {
        let source = match &setting.changed_by {
            _ if config.is_locked(&setting.name) => "locked".to_owned(),
            Some(user) => format!("set by {}", escape_for_terminal(user)),
            None => "default".to_owned(),
        };
        [setting.name.clone(), listed_value(setting), source]
    };
    let mut rows = vec![["NAME", "VALUE", "SOURCE"].map(str::to_owned)];
    rows.extend(config.settings.iter().map(row));

    let settings = config.settings.iter();
    let mut notes: Vec<String> = settings
        .flat_map(|setting| deviations(config, &setting.name))
        .collect();
    for member in &config.members {
        if let MemberResponse::Missing(reason) = &member.response {
            notes.push(escape_for_terminal(&format!(
                "no data from {}: {reason}",
                member.member_name
            )));
        }
    }

    let mut text = columns(&rows);
    if !notes.is_empty() {
        let _ = writeln!(text, "\n{}", notes.join("\n"));
    }
    text
}

fn listed_value(setting: &ClusterSetting) -> String {
    if setting.is_secret && setting.is_set {
        return "(secret)".to_owned();
    }

    let value = setting
        .value
        .as_deref()
        .or(setting.default.as_deref())
        .unwrap_or("-");
    let mut shown: String = value.chars().take(LISTED_CHARS_MAX).collect();
    if shown.len() < value.len() {
        shown.push('…');
    }
    escape_for_terminal(&shown)
}

/// Returns one line for each member that overrides a setting or failed to apply it.
fn deviations(config: &ClusterConfig, name: &str) -> Vec<String> {
    let overrides = config.overrides(name).into_iter().map(|(member, local)| {
        format!(
            "{name} is locked to {:?} on {member} by {}",
            local.value, local.source
        )
    });
    let failures = config
        .failures(name)
        .into_iter()
        .map(|(member, error)| format!("{name} failed to apply on {member}: {error}"));
    overrides
        .chain(failures)
        .map(|line| escape_for_terminal(&line))
        .collect()
}

fn warn_of_deviations(config: &ClusterConfig, name: &str) {
    for line in deviations(config, name) {
        eprintln!("warning: {line}");
    }
}

fn get(config: &ClusterConfig, name: &str) -> Result<String> {
    let Some(setting) = config.setting(name) else {
        bail!(SettingsError::Unknown(name.to_owned()));
    };
    if setting.is_secret && setting.is_set {
        bail!("{name} is set, but it is a secret and cannot be read");
    }

    warn_of_deviations(config, name);
    match setting.value.as_ref().or(setting.default.as_ref()) {
        Some(value) => Ok(format!("{value}\n")),
        None => bail!("{name} is not set"),
    }
}

fn update(client: &AdminClient, changes: SettingChanges) -> Result<String> {
    let request = UpdateConfigRequest { changes };
    let Empty {} = client.call(endpoints::UpdateConfig, &request)?;

    // The change is committed, so a failure to read the overrides is not an error.
    let config = client.get(endpoints::GetConfig).ok();
    let mut text = String::new();
    for (name, value) in &request.changes.0 {
        let _ = writeln!(
            text,
            "{} {name}.",
            if value.is_some() { "Set" } else { "Unset" }
        );
        if let Some(config) = &config {
            warn_of_deviations(config, name);
        }
    }

    Ok(text)
}
