//! `kvorum cert`: lists and revokes certificates. `app` and `admin` issue them.

mod revoke_check;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kvorum_admin_api::{
    CertificateKind, CertificateState, CertificateSummary, Empty, RevocationScopes,
    RevocationTarget, RevokeRequest, endpoints,
};
use kvorum_pki::Serial;
use kvorum_types::Timestamp;
use serde_json::{Value, json};

use crate::client::{AdminClient, EndpointArgs, ca_status, rename_user_flag};
use crate::output::confirm::YesFlag;
use crate::output::escape::escape_for_terminal;
use crate::output::report::{JsonFlag, table};

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// List the latest certificate of each key, and revoked users
    List {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Revoke a certificate and its renewals, or all of a user's, and close their connections
    Revoke {
        /// Allow a serial number or user that `kvorum cert list` does not show, such as a password-only user
        #[arg(long)]
        unlisted: bool,
        /// If the certificate has been renewed, confirm that its current successor is revoked too
        #[arg(long, conflicts_with = "user")]
        with_renewals: bool,
        #[command(flatten)]
        yes: YesFlag,
        #[command(flatten)]
        args: RevokeArgs,
    },
    /// Undo the revocation of a certificate or a user; a user's earlier certificates stay revoked, and so do a deleted user's
    Unrevoke(RevokeArgs),
}

#[derive(Debug, Args)]
#[command(mut_arg("login", rename_user_flag))]
pub(crate) struct RevokeArgs {
    /// Certificate serial number, as shown by `kvorum cert list`
    serial: Option<String>,
    /// Select all certificates of this user
    #[arg(long, value_name = "NAME", conflicts_with = "serial")]
    user: Option<String>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl CertCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::List { json, cluster } => list(&cluster.client()?, json.is_set),
            Self::Revoke {
                unlisted,
                with_renewals,
                yes,
                args,
            } => revoke(&args, unlisted, with_renewals, yes),
            Self::Unrevoke(args) => unrevoke(&args),
        }
    }
}

fn list(client: &AdminClient, is_json: bool) -> Result<String> {
    let status = ca_status(client)?;
    let entries = status.certificates.iter();
    let revoked_users = status
        .revocations
        .iter()
        .filter_map(|entry| match &entry.target {
            RevocationTarget::User(user) => Some((
                user,
                Timestamp::from_unix_s(entry.since_unix_s).to_string(),
                entry.revoked_by.as_deref().unwrap_or_default(),
            )),
            RevocationTarget::Serial(_) => None,
        });

    if is_json {
        let certificates: Vec<Value> = entries.map(entry_json).collect();
        let users: Vec<Value> = revoked_users
            .map(|(user, at, by)| json!({ "user": user, "revoked_at": at, "revoked_by": by }))
            .collect();
        let list = json!({ "certificates": certificates, "revoked_users": users });
        return Ok(format!("{list:#}\n"));
    }

    let header = [
        "SERIAL",
        "TYPE",
        "SUBJECT",
        "STATUS",
        "EXPIRES",
        "ACCESS ENDS",
        "KEY FROM",
        "ISSUED BY",
    ];
    let mut text = table(header, entries.map(entry_row));
    for (user, at, by) in revoked_users {
        text += &escape_for_terminal(&format!("user {user}: revoked at {at} by {by}"));
        text.push('\n');
    }
    Ok(text)
}

const fn kind_name(certificate: &CertificateSummary) -> &'static str {
    match certificate.kind {
        CertificateKind::Member => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "admin",
    }
}

pub(crate) const fn state_name(certificate: &CertificateSummary) -> &'static str {
    match certificate.state {
        CertificateState::Valid => "valid",
        CertificateState::Replaced => "replaced",
        CertificateState::Expired => "expired",
        CertificateState::RootRemoved => "issued by a removed root, not accepted",
        CertificateState::Revoked => "revoked",
        CertificateState::MemberRemoved => "revoked (its member was removed)",
    }
}

fn entry_row(certificate: &CertificateSummary) -> [String; 8] {
    [
        certificate.serial.clone(),
        kind_name(certificate).to_owned(),
        certificate.subject.clone(),
        state_name(certificate).to_owned(),
        Timestamp::from_unix_s(certificate.not_after_unix_s).to_string(),
        Timestamp::from_unix_s(certificate.access_ends_unix_s).to_string(),
        certificate.key_origin.clone(),
        certificate.issued_by.to_string(),
    ]
}

fn entry_json(certificate: &CertificateSummary) -> Value {
    json!({
        "serial": certificate.serial,
        "type": kind_name(certificate),
        "subject": certificate.subject,
        "member_id": certificate.member_id,
        "status": state_name(certificate),
        "expires": Timestamp::from_unix_s(certificate.not_after_unix_s).to_string(),
        "access_ends": Timestamp::from_unix_s(certificate.access_ends_unix_s).to_string(),
        "key_origin": certificate.key_origin,
        "issued_by": certificate.issued_by,
    })
}

fn revoke(
    args: &RevokeArgs,
    allow_unlisted: bool,
    with_renewals: bool,
    yes: YesFlag,
) -> Result<String> {
    let (target, name) = revocation_target(args)?;
    let client = args.cluster.client()?;
    let listed = ca_status(&client)?.certificates;
    let lookup = revoke_check::check(&target, &listed);
    let is_listed = lookup.is_ok();
    if !allow_unlisted {
        lookup?;
    }
    yes.ask(&format!("Revoke {name}, and close its connections?"))?;

    let affected = RevocationScopes::new(&listed).affected(&target);
    let request = RevokeRequest::new(target, with_renewals);
    let Empty {} = client.call(endpoints::Revoke, &request)?;

    let mut text = format!("{name} is revoked on all members\n");
    if !is_listed && request.serial.is_some() {
        text += "  no accepted key has this serial number; to end a client's access, revoke the one in `kvorum cert list`\n";
    }
    for certificate in affected {
        let [serial, kind, subject, state, ..] = entry_row(certificate);
        let subject = escape_for_terminal(&subject);
        text += &format!("  no longer accepted: {serial}, {kind} {subject}, was {state}\n");
    }
    Ok(text)
}

fn unrevoke(args: &RevokeArgs) -> Result<String> {
    let (target, name) = revocation_target(args)?;
    let client = args.cluster.client()?;
    let Empty {} = client.call(endpoints::Unrevoke, &target)?;

    let mut text = format!("{name} is accepted again\n");
    if matches!(target, RevocationTarget::User(_)) {
        text += "  Its earlier keys stay revoked. Issue a new one with `kvorum app add` or `kvorum admin add`; for an \
                 application in the configuration file, delete its key file on each host.\n  \
                 If the user has a password, that works again.\n";
        return Ok(text);
    }

    // A serial number stands for all keys that descend from the same one, which a thief may have generated.
    let listed = ca_status(&client)?.certificates;
    for certificate in RevocationScopes::new(&listed).affected(&target) {
        let [serial, kind, subject, state, ..] = entry_row(certificate);
        let subject = escape_for_terminal(&subject);
        text += &format!("  {serial}, {kind} {subject}, is now {state}\n");
    }
    Ok(text)
}

/// Returns the selected user or certificate and its name for the output.
fn revocation_target(args: &RevokeArgs) -> Result<(RevocationTarget, String)> {
    if let Some(user) = args.user.as_ref().filter(|user| !user.is_empty()) {
        return Ok((RevocationTarget::User(user.clone()), format!("user {user}")));
    }

    let serial: Serial = args
        .serial
        .as_ref()
        .filter(|serial| !serial.is_empty())
        .context("specify a serial number or --user")?
        .parse()?;
    Ok((
        RevocationTarget::Serial(serial.to_string()),
        format!("certificate {serial}"),
    ))
}
