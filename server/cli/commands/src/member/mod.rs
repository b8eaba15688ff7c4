//! `kvorum member`: lists and changes the members of a running cluster.

mod can_restart;
mod lockout;
mod verify;

use anyhow::{Context as _, Result, bail};
use can_restart::CanRestartArgs;
use clap::{Args, Subcommand};
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::members::{
    AddMemberRequest, AddedMember, AdmitHostRequest, MemberAddress, MemberUrlsRequest, Membership,
    NewMemberRole, RelocateRequest,
};
use kvorum_admin_api::{
    ChangeMemberRequest, Empty, Endpoint, MemberId, MemberRole, MemberStatus, Overview, endpoints,
};
use kvorum_daemon::exit::ProcessExit;
use kvorum_settings::{BACKUP_MEMBER, BACKUP_TARGET};
use kvorum_types::shell_quote;
use lockout::LockoutArgs;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use verify::VerifyArgs;

use crate::advice;
use crate::client::{AdminClient, EndpointArgs, split_list, warn_if_stale};
use crate::join::{REJOIN_HELP, TokenArgs};
use crate::output::confirm::YesFlag;
use crate::output::report::{JsonFlag, table};

const REPLACE_HELP: &str = "\
The old member's ID is never reused. The new member starts as a learner and is promoted
automatically once it has caught up. It may reuse the old member's address. The replacement of an
arbiter is an arbiter.";

const RELOCATE_HELP: &str = "\
Run against any one member while the members are running. Not needed if at least one member
is still at its old address, or if the members use DNS names.";

#[derive(Debug, Subcommand)]
#[command(
    after_help = "To add a member, list it in `members`, or use `kvorum token create`. As in etcdctl, there are also `add`, `promote` and `update`."
)]
pub(crate) enum MemberCommand {
    #[command(flatten)]
    Membership(Box<MembershipCommand>),
    /// Check whether a member can be restarted now without risking the quorum
    CanRestart(Box<CanRestartArgs>),
    /// Obtain a new certificate for the local member if its key is missing, lost or revoked
    #[command(after_help = REJOIN_HELP)]
    Rejoin(TokenArgs),
    /// Check the files of a stopped member for corruption (read-only)
    Verify(VerifyArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MembershipCommand {
    /// List members
    List {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Add a member by its peer URLs, as in etcd; with the cluster CA, use `kvorum token create`
    #[command(hide = true)]
    Add(AddArgs),
    /// Atomically replace a member that has lost its data
    #[command(after_help = REPLACE_HELP)]
    Replace(ReplaceArgs),
    /// Remove a member permanently
    #[command(after_help = lockout::HELP)]
    Remove {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        lockout: LockoutArgs,
        #[command(flatten)]
        yes: YesFlag,
    },
    /// Allow a removed host that is listed in the `members` setting to join again
    Admit {
        /// Name of the host
        name: String,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Promote a caught-up learner to a voter
    #[command(hide = true)]
    Promote(Target),
    /// Update a member's peer URLs
    #[command(hide = true)]
    Update {
        /// Comma-separated peer URLs of the member
        #[arg(long, value_name = "URLS")]
        peer_urls: String,
        #[command(flatten)]
        target: Target,
    },
    /// Set new addresses after all members have moved (works without quorum)
    #[command(after_help = RELOCATE_HELP)]
    Relocate {
        /// Member name and its new address, such as node2=10.1.0.2
        #[arg(value_name = "NAME=HOST", required = true, value_parser = parse_move)]
        moves: Vec<(String, String)>,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Name of the new member
    name: String,
    /// Comma-separated peer URLs of the new member
    #[arg(long, value_name = "URLS")]
    peer_urls: String,
    /// Add the member as a non-voting learner
    #[arg(long)]
    learner: bool,
    /// Add the member as an arbiter: a voter that serves no clients
    #[arg(long, conflicts_with = "learner")]
    arbiter: bool,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Name of the new member
    #[arg(long)]
    name: String,
    /// Comma-separated peer URLs of the new member
    #[arg(long, value_name = "URLS")]
    peer_urls: String,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    yes: YesFlag,
    #[command(flatten)]
    old: Target,
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Member name or ID, as shown by `kvorum member list`
    member: String,
    #[command(flatten)]
    cluster: EndpointArgs,
}

fn parse_move(text: &str) -> Result<(String, String)> {
    let (name, host) = text
        .rsplit_once('=')
        .context("expected NAME=HOST, such as node2=10.1.0.2")?;
    Ok((name.to_owned(), host.to_owned()))
}

/// Returns the hexadecimal ID of the member with this name or ID.
pub(crate) fn resolve_id(client: &AdminClient, name_or_id: &str) -> Result<MemberId> {
    // The member's own view is also available without a quorum.
    let Overview { members, .. } = client.get(endpoints::GetOverview)?;
    find_id(&members, name_or_id)
}

fn find_id(members: &[MemberStatus], name_or_id: &str) -> Result<MemberId> {
    let id = name_or_id.parse().ok();
    // A member that has not started yet has an empty name.
    let has_name = |member: &MemberStatus| !member.name.is_empty() && member.name == name_or_id;
    let mut found = members
        .iter()
        .filter(|member| has_name(member) || Some(member.id) == id);

    match (found.next(), found.next()) {
        (Some(member), None) => Ok(member.id),
        (Some(first), Some(second)) => bail!(
            "{name_or_id:?} matches members {} and {}; specify the ID",
            first.id,
            second.id
        ),
        // That view may lack a new member, so the cluster decides about an unknown ID.
        (None, _) => id.with_context(|| {
            format!("unknown member {name_or_id:?}\n`kvorum member list` shows the names and IDs")
        }),
    }
}

impl MemberCommand {
    pub(crate) fn run(self) -> ProcessExit {
        match self {
            Self::Membership(command) => crate::report(command.run()),
            Self::CanRestart(args) => crate::exit_code(args.run()),
            Self::Rejoin(args) => crate::report(args.rejoin()),
            Self::Verify(args) => args.run(),
        }
    }
}

impl MembershipCommand {
    fn run(self) -> Result<String> {
        match self {
            Self::List { json, cluster } => {
                let Membership {
                    members, is_stale, ..
                } = cluster.client()?.get(endpoints::ListMembers)?;
                warn_if_stale(is_stale);
                Ok(if json.is_set {
                    format_json(&members)
                } else {
                    format_table(&members)
                })
            }
            Self::Add(args) => add(&args),
            Self::Replace(args) => replace(&args),
            Self::Remove {
                target, lockout, ..
            } if lockout.compromised => lockout.run(&target.cluster.client()?, &target.member),
            Self::Remove { target, yes, .. } => remove(&target, yes),
            Self::Admit { name, cluster } => {
                let request = AdmitHostRequest { name };
                let Empty {} = cluster.client()?.call(endpoints::AdmitHost, &request)?;
                Ok(format!(
                    "{} may join; it does so as soon as kvorum runs on it\n",
                    request.name
                ))
            }
            Self::Promote(target) => {
                let (id, Empty {}) = target.change(endpoints::PromoteMember)?;
                Ok(format!("member {id} is now a voter\n"))
            }
            Self::Update { peer_urls, target } => {
                let (id, Empty {}) = target.set_urls(endpoints::UpdateMember, &peer_urls)?;
                let urls = split_list(&peer_urls, ',').join(",");
                Ok(format!("member {id} now has peer URLs {urls}\n"))
            }
            Self::Relocate { moves, cluster } => {
                let request = RelocateRequest {
                    hosts: moves.into_iter().collect(),
                };
                let members = cluster
                    .client()?
                    .call(endpoints::RelocateMembers, &request)?;
                let line = |member: &MemberAddress| {
                    format!(
                        "member {} now has peer URLs {}\n",
                        member.name,
                        member.peer_urls.join(",")
                    )
                };
                Ok(members.iter().map(line).collect())
            }
        }
    }
}

impl Target {
    /// Returns the question before a removal. It has the name of a member that was selected by its ID.
    fn removal_question(&self) -> Result<String> {
        let overview = self.cluster.client()?.get(endpoints::GetOverview)?;
        let id = find_id(&overview.members, &self.member)?;

        let member = overview.members.iter().find(|member| member.id == id);
        Ok(format!(
            "Remove member {} permanently?",
            member.map_or_else(|| id.to_string(), member_label)
        ))
    }

    /// Sends the member's ID. Returns the ID and the response.
    fn change<T: DeserializeOwned>(
        &self,
        endpoint: impl Endpoint<Request = ChangeMemberRequest, Response = T>,
    ) -> Result<(MemberId, T)> {
        let client = self.cluster.client()?;
        let request = ChangeMemberRequest {
            member_id: resolve_id(&client, &self.member)?,
        };
        let response = client.call(endpoint, &request)?;
        Ok((request.member_id, response))
    }

    /// Sends the member's ID and comma-separated peer URLs. Returns the ID and the response.
    fn set_urls<T: DeserializeOwned>(
        &self,
        endpoint: impl Endpoint<Request = MemberUrlsRequest, Response = T>,
        peer_urls: &str,
    ) -> Result<(MemberId, T)> {
        let client = self.cluster.client()?;
        let request = MemberUrlsRequest {
            member_id: resolve_id(&client, &self.member)?,
            peer_urls: split_list(peer_urls, ','),
        };
        let response = client.call(endpoint, &request)?;
        Ok((request.member_id, response))
    }
}

fn remove(target: &Target, yes: YesFlag) -> Result<String> {
    // Requested first, because the member may be removing itself.
    let ca = target.cluster.client()?.get(endpoints::GetCa)?;
    let overview = target.cluster.client()?.get(endpoints::GetOverview)?;
    let backups = target.cluster.client()?.get(endpoints::GetBackupOverview)?;
    let backup_member = backups
        .setting(BACKUP_MEMBER)
        .filter(|_| backups.setting(BACKUP_TARGET).is_some())
        .and_then(|name| resolve_id(&target.cluster.client().ok()?, &name.value).ok());

    yes.ask(&target.removal_question()?)?;
    let (id, removed) = target.change(endpoints::RemoveMember)?;

    let mut text = format!("member {id} is removed permanently and stops automatically\n");
    if let Some(warning) = removed.warning {
        text += &format!("warning: {warning}\n");
    }
    if backup_member == Some(id) {
        text += &format!(
            "warning: it took the backups, so they have stopped. Join a member with the same name, or run:\n  {}\n",
            advice::command("config set backup-member=NAME")
        );
    }
    if ca.cluster_ca.is_some() {
        text += &format!(
            "Its disk still holds the key of the cluster CA. Wipe it, or if it is out of your control, run:\n  {}\n",
            advice::command(&format!("member remove {id} --compromised"))
        );
    }
    if overview.identity.is_declared {
        text += "It also keeps the bootstrap secret, with which it could take the place of any host that is down. Replace \
                 the secret on all remaining hosts, after the lockout if you run one. To generate one:\n  openssl rand -hex 32\n";
    }
    Ok(text)
}

fn add(args: &AddArgs) -> Result<String> {
    let request = AddMemberRequest {
        peer_urls: split_list(&args.peer_urls, ','),
        role: match (args.arbiter, args.learner) {
            (true, _) => NewMemberRole::Arbiter,
            (_, true) => NewMemberRole::Learner,
            _ => NewMemberRole::Voter,
        },
    };
    let added = args
        .cluster
        .client()?
        .call(endpoints::AddMember, &request)?;
    args.json.render(&added, |added| {
        format!(
            "member {} is added\n{}",
            added.id,
            start_instructions(&args.name, added)
        )
    })
}

fn replace(args: &ReplaceArgs) -> Result<String> {
    args.yes.ask(&args.old.removal_question()?)?;
    let (old, added): (_, AddedMember) = args
        .old
        .set_urls(endpoints::ReplaceMember, &args.peer_urls)?;
    args.json.render(&added, |added| {
        format!(
            "member {} replaces {old}; it becomes a voter automatically once it has caught up\n{}",
            added.id,
            start_instructions(&args.name, added)
        )
    })
}

fn format_table(members: &[MemberStatus]) -> String {
    let row = |member: &MemberStatus| {
        let is_learner = member.role == MemberRole::Learner;
        let status = if member.name.is_empty() {
            "unstarted"
        } else {
            "started"
        };
        let role = match (member.is_arbiter, is_learner) {
            (false, false) => "voter",
            (false, true) => "learner",
            (true, false) => "arbiter",
            (true, true) => "arbiter (learner)",
        };
        [
            member.id.to_string(),
            member.name.clone(),
            status.to_owned(),
            member.peer_urls.join(","),
            member.client_urls.join(","),
            is_learner.to_string(),
            role.to_owned(),
        ]
    };

    // Scripts count voters by the sixth column, which etcdctl also has.
    let header = [
        "ID",
        "NAME",
        "STATUS",
        "PEER URLS",
        "CLIENT URLS",
        "IS LEARNER",
        "ROLE",
    ];
    table(header, members.iter().map(row))
}

fn format_json(members: &[MemberStatus]) -> String {
    let entry = |member: &MemberStatus| {
        json!({
            "id": member.id,
            "name": member.name,
            "peer_urls": member.peer_urls,
            "client_urls": member.client_urls,
            "is_learner": member.role == MemberRole::Learner,
            "is_arbiter": member.is_arbiter,
        })
    };
    let members: Vec<Value> = members.iter().map(entry).collect();
    format!("{:#}\n", json!({ "members": members }))
}

fn start_instructions(name: &str, AddedMember { id, members }: &AddedMember) -> String {
    let own = members.iter().find(|member| member.id == *id);
    let own_urls = own
        .map(|member| member.peer_urls.join(","))
        .unwrap_or_default();
    let name_of = |member: &MemberAddress| match (member.id == *id, member.name.is_empty()) {
        (true, _) => name.to_owned(),
        // The member has not started yet and is identified by its URLs, so any name works.
        (_, true) => member.id.to_string(),
        _ => member.name.clone(),
    };
    let entries = members.iter().flat_map(|member| {
        let name = name_of(member);
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let cluster = shell_quote(&entries.collect::<Vec<_>>().join(","));

    let name = shell_quote(name);
    let own_urls = shell_quote(&own_urls);
    format!(
        "start it with an empty data directory and these additional settings:\n  --name {name}\n  \
         --initial-advertise-peer-urls {own_urls}\n  --initial-cluster {cluster}\n  --initial-cluster-state existing\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_start_settings() {
        let member = |id: &str, name: &str| MemberAddress {
            id: id.parse().expect("the ID is hexadecimal"),
            name: name.into(),
            peer_urls: vec![format!("https://{id}:2380")],
        };
        let added = AddedMember {
            id: MemberId(0xb),
            members: vec![member("a", "a"), member("b", ""), member("c", "")],
        };
        let output = start_instructions("b", &added);

        let expected = "--initial-cluster a=https://a:2380,b=https://b:2380,c=https://c:2380\n";
        assert!(output.contains(expected), "{output}");
        assert!(output.contains("--initial-advertise-peer-urls https://b:2380\n"));
    }

    fn member(id: &str, name: &str) -> MemberStatus {
        MemberStatus {
            id: id.parse().expect("the ID is hexadecimal"),
            name: name.into(),
            peer_urls: vec![format!("https://{id}:2380")],
            ..MemberStatus::default()
        }
    }

    #[test]
    fn lists_members_with_roles() {
        let arbiter = MemberStatus {
            is_arbiter: true,
            ..member("b", "")
        };
        assert_eq!(
            format_table(&[member("a", "a"), arbiter]),
            "ID  NAME  STATUS     PEER URLS       CLIENT URLS  IS LEARNER  ROLE\n\
             a   a     started    https://a:2380  -            false       voter\n\
             b   -     unstarted  https://b:2380  -            false       arbiter\n"
        );
    }

    #[test]
    fn finds_member_by_name_or_id() {
        let members = [
            member("1f", "web"),
            member("2f", "db"),
            member("3f", "1f"),
            member("4f", ""),
        ];
        for (text, expected) in [
            ("web", Some("1f")),
            ("db", Some("2f")),
            ("004F", Some("4f")),
            ("1f", None),
            ("xyz", None),
            ("", None),
        ] {
            let found = find_id(&members, text).ok().map(|id| id.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
