//! `kvorum access`: everyone who can get in.

use anyhow::Result;
use clap::{Args, Subcommand};
use kvorum_admin_api::access_list::{
    AcceptCredentialsRequest, AccessCredential, AccessEntry, AccessLevel, AccessList,
    CredentialKind, PendingCredential,
};
use kvorum_admin_api::endpoints;
use kvorum_types::Timestamp;

use crate::client::EndpointArgs;
use crate::output::escape::escape_for_terminal;
use crate::output::report::{JsonFlag, table};

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Prints one line for each credential. The last use is that of the name; --json also has that of each key.\n\n\
                  To end all access under a name, run `kvorum user delete NAME`, or delete its section in kvorum.toml. To end one\n\
                  credential, run `kvorum cert revoke ID` or `kvorum token revoke ID`."
)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    command: Option<AccessCommand>,
    #[command(flatten)]
    cluster: EndpointArgs,
    #[command(flatten)]
    json: JsonFlag,
}

#[derive(Debug, Subcommand)]
enum AccessCommand {
    /// Accept credentials that a restore has withheld, or keys of which the cluster has no record. Their clients need no new files
    Accept {
        /// IDs as `kvorum access`, `kvorum status` or the restore has shown them
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

impl AccessArgs {
    pub(crate) fn run(self) -> Result<String> {
        if let Some(AccessCommand::Accept { ids, cluster }) = self.command {
            let accepted = escape_for_terminal(&ids.join(", "));
            let request = AcceptCredentialsRequest { ids };
            cluster
                .client()?
                .call(endpoints::AcceptCredentials, &request)?;
            return Ok(format!("Accepted {accepted}.\n"));
        }

        let list = self.cluster.client()?.get(endpoints::ListAccess)?;
        self.json.render(&list, describe)
    }
}

fn describe(list: &AccessList) -> String {
    let mut rows = Vec::new();
    for entry in &list.entries {
        if entry.credentials.is_empty() {
            rows.push(row(entry, None));
        }
        rows.extend(entry.credentials.iter().map(|held| row(entry, Some(held))));
    }

    let header = [
        "NAME",
        "ACCESS",
        "LAST USE",
        "CREDENTIAL",
        "ID",
        "EXPIRES",
        "ORIGIN",
    ];
    let notes = escape_for_terminal(&list.notes().join(" "));
    let pending = describe_pending(&list.pending);
    format!("{}\n{notes}\n{pending}", table(header, rows))
}

fn describe_pending(pending: &[PendingCredential]) -> String {
    if pending.is_empty() {
        return String::new();
    }

    let row = |held: &PendingCredential| {
        let kind = if held.is_administrator {
            "administrator"
        } else {
            "user"
        };
        let reason = if held.is_withheld {
            "withheld"
        } else {
            "no record"
        };
        [
            held.name.clone(),
            kind.to_owned(),
            reason.to_owned(),
            held.id.clone(),
            held.serial.clone().unwrap_or_default(),
            held.origin.clone(),
        ]
    };
    let header = ["PENDING", "TYPE", "REASON", "ID", "SERIAL", "ORIGIN"];
    format!(
        "\n{}\nRun `kvorum access accept ID` for those that you recognize. For the others, run `kvorum cert revoke --unlisted SERIAL`, \
         `kvorum user passwd NAME` or `kvorum user delete NAME`.\n",
        table(header, Vec::from_iter(pending.iter().map(row)))
    )
}

fn row(entry: &AccessEntry, credential: Option<&AccessCredential>) -> [String; 7] {
    let time = |unix_s: i64| Timestamp::from_unix_s(unix_s).to_string();
    let expiry = |held: &AccessCredential| match held.expires_unix_s {
        Some(unix_s) if held.is_renewable => format!("{}, renewable", time(unix_s)),
        Some(unix_s) => time(unix_s),
        None => held.describe_open_end().to_owned(),
    };
    let text = |describe: &dyn Fn(&AccessCredential) -> String| {
        credential.map(describe).unwrap_or_default()
    };
    let none = if entry.is_revoked { "revoked" } else { "none" };

    [
        entry.label(),
        describe_access(entry),
        entry.last_used_unix_s.map(time).unwrap_or_default(),
        credential.map_or(none, |held| held.kind.noun()).to_owned(),
        text(&revocable_id),
        text(&expiry),
        text(&origin),
    ]
}

/// Returns the ID by which a credential is revoked. That of a declared key is not its fingerprint.
fn revocable_id(credential: &AccessCredential) -> String {
    match (credential.kind, &credential.series) {
        (CredentialKind::DeclaredKey, Some(serial)) => serial.clone(),
        _ => credential.id.clone(),
    }
}

fn origin(credential: &AccessCredential) -> String {
    let origin = credential.describe_origin();
    match credential.kind {
        CredentialKind::DeclaredKey => format!("{origin}: {}", credential.id),
        _ => origin,
    }
}

fn describe_access(entry: &AccessEntry) -> String {
    match (entry.level, entry.describe_permissions()) {
        (AccessLevel::Administrator, _) => "administrator".to_owned(),
        (AccessLevel::Observer, keys) if keys.is_empty() => "observer".to_owned(),
        (AccessLevel::Observer, keys) => format!("observer; {keys}"),
        (AccessLevel::Keys, keys) if keys.is_empty() => "no keys".to_owned(),
        (AccessLevel::Keys, keys) => keys,
    }
}
