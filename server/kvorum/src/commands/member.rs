//! `kvorum member`: lists and changes the members of a running cluster.

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use kvorum_console::admin_socket;
use kvorum_pki::shell_quote;
use kvorum_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest,
};
use kvorum_proto::kvorumpb::{
    AddArbiterRequest, CaStatusRequest, ListArbitersRequest, ReplaceMemberRequest,
};
use serde_json::{Value, json};

use super::endpoint::{EndpointArgs, LocalMember, split_list, warn_if_stale};
use super::output::escape::escape_for_terminal;
use super::status::columns;

const REPLACE_HELP: &str = "\
The old member's ID is never reused. The new member starts as a learner and is promoted
automatically once it has caught up. It may reuse the old member's address. The replacement of an
arbiter is an arbiter.";

const RELOCATE_HELP: &str = "\
Run on the host of any one member while the members are running. Not needed if at least one member
is still at its old address, or if the members use DNS names.";

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List members
    List {
        /// Print the members as JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Add a member and print the settings to start it with
    Add(AddArgs),
    /// Atomically replace a member that has lost its data
    #[command(after_help = REPLACE_HELP)]
    Replace(ReplaceArgs),
    /// Remove a member permanently
    Remove(Target),
    /// Promote a caught-up learner to a voter
    Promote(Target),
    /// Update a member's peer URLs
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
        member: LocalMember,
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

/// Returns the ID of the member with this name or ID.
pub(super) async fn resolve_id(cluster: &EndpointArgs, name_or_id: &str) -> Result<u64> {
    // The local view is also available without a quorum.
    find_id(&members(cluster, false).await?, name_or_id)
}

fn find_id(members: &[Member], name_or_id: &str) -> Result<u64> {
    let id = u64::from_str_radix(name_or_id, 16).ok();
    // A member that has not started yet has an empty name.
    let has_name = |member: &Member| !member.name.is_empty() && member.name == name_or_id;
    let mut found = members
        .iter()
        .filter(|member| has_name(member) || Some(member.id) == id);

    match (found.next(), found.next()) {
        (Some(member), None) => Ok(member.id),
        (Some(first), Some(second)) => bail!(
            "{name_or_id:?} matches members {:x} and {:x}; specify the ID",
            first.id,
            second.id
        ),
        // The local view may lack a new member, so the cluster decides about an unknown ID.
        (None, _) => id.with_context(|| {
            format!("unknown member {name_or_id:?}\n`kvorum member list` shows the names and IDs")
        }),
    }
}

impl MemberCommand {
    pub(super) async fn run(self) -> Result<String> {
        match self {
            Self::List { json, cluster } => list(&cluster, json).await,
            Self::Add(args) => add(&args).await,
            Self::Replace(args) => replace(&args).await,
            Self::Remove(Target { member, cluster }) => {
                let id = resolve_id(&cluster, &member).await?;
                let request = MemberRemoveRequest { id };
                cluster
                    .call(async |client| client.cluster().member_remove(request).await)
                    .await?;
                Ok(format!(
                    "member {id:x} is removed permanently and stops automatically\n"
                ))
            }
            Self::Promote(Target { member, cluster }) => {
                let id = resolve_id(&cluster, &member).await?;
                let request = MemberPromoteRequest { id };
                cluster
                    .call(async |client| client.cluster().member_promote(request).await)
                    .await?;
                Ok(format!("member {id:x} is now a voter\n"))
            }
            Self::Update { peer_urls, target } => {
                update(&target, split_list(&peer_urls, ',')).await
            }
            Self::Relocate { moves, member } => {
                let members = admin_socket::relocate(&member.data_dir(), moves)?.into_iter();
                Ok(members
                    .map(|(name, urls)| {
                        format!("member {name} now has peer URLs {}\n", urls.join(","))
                    })
                    .collect())
            }
        }
    }
}

async fn list(cluster: &EndpointArgs, is_json: bool) -> Result<String> {
    // Without a quorum, fall back to the member's local view.
    let members = match members(cluster, true).await {
        Ok(members) => members,
        Err(_) => members(cluster, false)
            .await
            .inspect(|_| warn_if_stale(true))?,
    };

    let arbiters = arbiters(cluster).await;
    Ok(if is_json {
        format_json(&members, &arbiters)
    } else {
        format_table(&members, &arbiters)
    })
}

/// Returns the IDs of the arbiters. etcd has none, and responds with an error.
async fn arbiters(cluster: &EndpointArgs) -> Vec<u64> {
    let response = cluster
        .call(async |client| {
            client
                .membership()
                .list_arbiters(ListArbitersRequest {})
                .await
        })
        .await;
    response.map(|response| response.ids).unwrap_or_default()
}

async fn members(cluster: &EndpointArgs, linearizable: bool) -> Result<Vec<Member>> {
    let request = MemberListRequest { linearizable };
    let response = cluster
        .call(async |client| client.cluster().member_list(request).await)
        .await?;
    Ok(response.members)
}

/// Returns the client URLs of all voters.
pub(super) async fn client_urls(cluster: &EndpointArgs) -> Result<Vec<String>> {
    let members = members(cluster, true).await?;
    let voters = members.into_iter().filter(|member| !member.is_learner);
    Ok(voters.flat_map(|member| member.client_ur_ls).collect())
}

/// Fails if the cluster uses its own CA: a member added without `kvorum join` would have no certificate.
async fn check_no_cluster_ca(cluster: &EndpointArgs, alternative: &str) -> Result<()> {
    // A cluster without a CA responds with an error.
    let status = cluster
        .call(async |client| client.trust().trust_status(CaStatusRequest {}).await)
        .await;
    if status.is_ok_and(|status| !status.domain.is_empty() && !status.members.is_empty()) {
        bail!(
            "this cluster uses its own CA, so a new member must join with a token to get its certificate: \
             {alternative}. If the members use your own certificates (--peer-cert-file), use `etcdctl member add`"
        );
    }
    Ok(())
}

const fn token_command(is_arbiter: bool) -> &'static str {
    if is_arbiter {
        "kvorum token create --role arbiter"
    } else {
        "kvorum token create"
    }
}

async fn add(args: &AddArgs) -> Result<String> {
    let cluster = &args.cluster;
    let alternative = format!(
        "`{}` prints the command to run on the new host",
        token_command(args.arbiter)
    );
    check_no_cluster_ca(cluster, &alternative).await?;

    let peer_urls = split_list(&args.peer_urls, ',');
    let response = if args.arbiter {
        let request = AddArbiterRequest { peer_urls };
        cluster
            .call(async |client| client.membership().add_arbiter(request).await)
            .await?
    } else {
        let request = MemberAddRequest {
            peer_ur_ls: peer_urls,
            is_learner: args.learner,
        };
        cluster
            .call(async |client| client.cluster().member_add(request).await)
            .await?
    };

    let id = response.member.map(|member| member.id).unwrap_or_default();
    let instructions = start_instructions(&args.name, id, &response.members);
    Ok(format!("member {id:x} is added\n{instructions}"))
}

async fn replace(args: &ReplaceArgs) -> Result<String> {
    let cluster = &args.old.cluster;
    let old = resolve_id(cluster, &args.old.member).await?;
    let create = token_command(arbiters(cluster).await.contains(&old));
    let alternative = format!(
        "run `kvorum member remove {old:x}`, then `{create}`, which prints the command to run on the new host"
    );
    check_no_cluster_ca(cluster, &alternative).await?;

    let request = ReplaceMemberRequest {
        old_member: old,
        peer_urls: split_list(&args.peer_urls, ','),
    };
    let response = cluster
        .call(async |client| client.membership().replace(request).await)
        .await?;

    let id = response.member.map(|member| member.id).unwrap_or_default();
    let instructions = start_instructions(&args.name, id, &response.members);
    Ok(format!(
        "member {id:x} replaces {old:x}; it becomes a voter automatically once it has caught up\n{instructions}"
    ))
}

async fn update(target: &Target, peer_urls: Vec<String>) -> Result<String> {
    let id = resolve_id(&target.cluster, &target.member).await?;
    let output = format!("member {id:x} now has peer URLs {}\n", peer_urls.join(","));
    let request = MemberUpdateRequest {
        id,
        peer_ur_ls: peer_urls,
    };
    target
        .cluster
        .call(async |client| client.cluster().member_update(request).await)
        .await?;
    Ok(output)
}

fn format_table(members: &[Member], arbiters: &[u64]) -> String {
    let cell = |text: &str| escape_for_terminal(if text.is_empty() { "-" } else { text });
    let row = |member: &Member| {
        let status = if member.name.is_empty() {
            "unstarted"
        } else {
            "started"
        };
        let role = match (arbiters.contains(&member.id), member.is_learner) {
            (false, false) => "voter",
            (false, true) => "learner",
            (true, false) => "arbiter",
            (true, true) => "arbiter (learner)",
        };
        [
            format!("{:x}", member.id),
            cell(&member.name),
            status.to_owned(),
            cell(&member.peer_ur_ls.join(",")),
            cell(&member.client_ur_ls.join(",")),
            member.is_learner.to_string(),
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
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(members.iter().map(row));
    columns(&rows)
}

fn format_json(members: &[Member], arbiters: &[u64]) -> String {
    let entry = |member: &Member| {
        json!({
            "id": format!("{:x}", member.id),
            "name": member.name,
            "peer_urls": member.peer_ur_ls,
            "client_urls": member.client_ur_ls,
            "is_learner": member.is_learner,
            "is_arbiter": arbiters.contains(&member.id),
        })
    };
    let members: Vec<Value> = members.iter().map(entry).collect();
    format!("{:#}\n", json!({ "members": members }))
}

fn start_instructions(name: &str, id: u64, members: &[Member]) -> String {
    let own = members.iter().find(|member| member.id == id);
    let own_urls = own
        .map(|member| member.peer_ur_ls.join(","))
        .unwrap_or_default();
    let name_of = |member: &Member| match (member.id == id, member.name.is_empty()) {
        (true, _) => name.to_owned(),
        // The member has not started yet and is identified by its URLs, so any name works.
        (_, true) => format!("{:x}", member.id),
        _ => member.name.clone(),
    };
    let entries = members.iter().flat_map(|member| {
        let name = name_of(member);
        member
            .peer_ur_ls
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
        let member = |id, name: &str, url: &str| Member {
            id,
            name: name.into(),
            peer_ur_ls: vec![url.into()],
            ..Default::default()
        };
        let members = [
            member(10, "a", "https://a:2380"),
            member(11, "", "https://b:2380"),
            member(12, "", "https://c:2380"),
        ];
        let output = start_instructions("b", 11, &members);

        let expected = "--initial-cluster a=https://a:2380,b=https://b:2380,c=https://c:2380\n";
        assert!(output.contains(expected), "{output}");
        assert!(output.contains("--initial-advertise-peer-urls https://b:2380\n"));
        assert_eq!(
            format_table(&members[..2], &[11]),
            "ID  NAME  STATUS     PEER URLS       CLIENT URLS  IS LEARNER  ROLE\n\
             a   a     started    https://a:2380  -            false       voter\n\
             b   -     unstarted  https://b:2380  -            false       arbiter\n"
        );
    }

    #[test]
    fn finds_member_by_name_or_id() {
        let members =
            [(0x1f, "web"), (0x2f, "db"), (0x3f, "1f"), (0x4f, "")].map(|(id, name)| Member {
                id,
                name: name.into(),
                ..Default::default()
            });
        for (text, expected) in [
            ("web", Some(0x1f)),
            ("db", Some(0x2f)),
            ("4f", Some(0x4f)),
            ("1f", None),
            ("xyz", None),
            ("", None),
        ] {
            assert_eq!(find_id(&members, text).ok(), expected, "{text}");
        }
    }
}
