//! `member` and `move-leader`: cluster membership and leadership transfer.

use clap::{Args, Subcommand};
use kvorum_proto::etcdserverpb::{
    Member as MemberRow, MemberAddRequest, MemberAddResponse, MemberListRequest,
    MemberListResponse, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    MoveLeaderRequest, ResponseHeader, StatusRequest,
};

use crate::client::endpoint::Endpoint;
use crate::commands::keys::is_serializable;
use crate::failure::Failure;
use crate::output::go_text::{NumError, quote};
use crate::output::json::format_string;
use crate::output::printer::{Fields, Format, print};
use crate::output::table::format_table;
use crate::session::Session;

#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// Add a member and print its startup settings
    Add {
        /// Name of the new member
        #[arg(value_name = "NAME")]
        args: Vec<String>,
        /// Peer URLs of the new member
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            value_name = "URLS"
        )]
        peer_urls: String,
        /// Add the member as a non-voting learner
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member permanently
    Remove(Id),
    /// Change the peer URLs of a member
    Update {
        #[command(flatten)]
        id: Id,
        /// New peer URLs
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            value_name = "URLS"
        )]
        peer_urls: String,
    },
    /// List all members: ID, status, name, peer URLs, client URLs, learner
    List {
        /// Read consistency: l (linearizable) or s (serializable)
        #[arg(long, default_value = "l")]
        consistency: String,
    },
    /// Promote a caught-up learner to a voter
    Promote(Id),
}

#[derive(Args, Debug)]
pub(crate) struct Id {
    /// Member ID in hexadecimal
    #[arg(value_name = "MEMBER")]
    args: Vec<String>,
}

impl Id {
    fn parse(&self) -> Result<u64, Failure> {
        let [id] = self.args.as_slice() else {
            return Err(Failure::bad_args("member ID is not provided"));
        };
        let bad = |e| format!("bad member ID arg ({e}), expecting ID in Hex");
        parse_member(id).map_err(|e| Failure::bad_args(bad(e)))
    }
}

fn parse_member(id: &str) -> Result<u64, NumError> {
    u64::from_str_radix(id, 16).map_err(|e| NumError::new("ParseUint", id, &e))
}

/// Returns the ID of the only member with this name. Otherwise parses the argument as an ID, as etcdctl does.
fn find_member(members: &[MemberRow], name_or_id: &str) -> Result<u64, NumError> {
    let mut named = members.iter().filter(|member| member.name == name_or_id);
    match (named.next(), named.next()) {
        (Some(member), None) if !name_or_id.is_empty() => Ok(member.id),
        _ => parse_member(name_or_id),
    }
}

impl Member {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Add {
                args,
                peer_urls,
                learner,
            } => add(session, &args, &peer_urls, learner).await,
            Self::Remove(id) => {
                let id = id.parse()?;
                let client = session.connect().await?;
                let request = MemberRemoveRequest { id };
                let response = client.call(client.cluster().member_remove(request)).await?;
                let text = || change_message(id, "removed from", response.header.as_ref());
                session.printer.show(&response, text, |_| None)
            }
            Self::Update { id, peer_urls } => {
                let request = MemberUpdateRequest {
                    id: id.parse()?,
                    peer_urls: split_urls(&peer_urls)?,
                };
                let id = request.id;
                let client = session.connect().await?;
                let response = client.call(client.cluster().member_update(request)).await?;
                let text = || change_message(id, "updated in", response.header.as_ref());
                session.printer.show(&response, text, |_| None)
            }
            Self::List { consistency } => list(session, &consistency).await,
            Self::Promote(id) => {
                let id = id.parse()?;
                let client = session.connect().await?;
                let request = MemberPromoteRequest { id };
                let response = client
                    .call(client.cluster().member_promote(request))
                    .await?;
                let text = || change_message(id, "promoted in", response.header.as_ref());
                session.printer.show(&response, text, |_| None)
            }
        }
    }
}

fn split_urls(urls: &str) -> Result<Vec<String>, Failure> {
    match urls {
        "" => Err(Failure::bad_args("member peer urls not provided")),
        urls => Ok(urls.split(',').map(str::to_owned).collect()),
    }
}

fn change_message(id: u64, action: &str, header: Option<&ResponseHeader>) -> String {
    let cluster = header.map_or(0, |header| header.cluster_id);
    format!("Member {id:16x} {action} cluster {cluster:16x}\n")
}

async fn add(
    session: &Session,
    args: &[String],
    peer_urls: &str,
    learner: bool,
) -> Result<(), Failure> {
    let name = match args {
        [] => return Err(Failure::bad_args("member name not provided")),
        [name] => name,
        more => {
            let urls = more
                .iter()
                .filter(|arg| arg.to_lowercase().starts_with("http"));
            let advice = urls.map(|url| format!(", did you mean --peer-urls={url}"));
            let text = "too many arguments".to_owned() + &advice.collect::<String>();
            return Err(Failure::bad_args(text));
        }
    };

    let request = MemberAddRequest {
        peer_urls: split_urls(peer_urls)?,
        is_learner: learner,
    };
    let client = session.connect().await?;
    let added = client.call(client.cluster().member_add(request)).await?;
    session
        .printer
        .show(&added, || simple_add(&added, name, peer_urls), |_| None)
}

fn simple_add(added: &MemberAddResponse, name: &str, peer_urls: &str) -> String {
    let new = added.member.clone().unwrap_or_default();
    let action = if new.is_learner {
        "added as learner to"
    } else {
        "added to"
    };

    let urls = added.members.iter().flat_map(|member| {
        let name = if member.id == new.id {
            name
        } else {
            &member.name
        };
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let cluster = urls.collect::<Vec<_>>().join(",");

    let quote = |text: &str| quote(text.as_bytes());
    format!(
        "{}\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        change_message(new.id, action, added.header.as_ref()),
        quote(name),
        quote(&cluster),
        quote(peer_urls)
    )
}

async fn list(session: &Session, consistency: &str) -> Result<(), Failure> {
    let request = MemberListRequest {
        linearizable: !is_serializable(consistency)?,
    };
    let list = session
        .repeatable(async |client| client.call(client.cluster().member_list(request)).await)
        .await?;
    let printer = session.printer;
    let rows = || list.members.iter().map(row).collect::<Vec<_>>();

    match printer.format {
        Format::Table => {
            let columns = [
                "ID",
                "Status",
                "Name",
                "Peer Addrs",
                "Client Addrs",
                "Is Learner",
            ];
            print(format_table(&columns, &rows()))
        }
        Format::Json if printer.hex => print(hex_json(&list)),
        _ => printer.show(
            &list,
            || {
                rows()
                    .iter()
                    .map(|row| row.join(", ") + "\n")
                    .collect::<String>()
            },
            |fields| Some(fields_list(fields, &list)),
        ),
    }
}

fn row(member: &MemberRow) -> Vec<String> {
    let state = if member.name.is_empty() {
        "unstarted"
    } else {
        "started"
    };
    vec![
        format!("{:x}", member.id),
        state.to_owned(),
        member.name.clone(),
        member.peer_urls.join(","),
        member.client_urls.join(","),
        member.is_learner.to_string(),
    ]
}

fn fields_list(fields: Fields, list: &MemberListResponse) -> Fields {
    let fields = fields.header(list.header.as_ref());
    fields.each(&list.members, |fields, member| {
        fields
            .id("ID", member.id)
            .quoted("Name", &member.name)
            .each(&member.peer_urls, |fields, url| {
                fields.quoted("PeerURL", url)
            })
            .each(&member.client_urls, |fields, url| {
                fields.quoted("ClientURL", url)
            })
            .line("IsLearner", member.is_learner)
            .end()
    })
}

/// Formats the list with hexadecimal IDs, which JSON can hold only as strings.
fn hex_json(list: &MemberListResponse) -> String {
    let header = list.header.unwrap_or_default();
    let urls = |urls: &[String]| match urls {
        [] => "null".to_owned(),
        urls => {
            let urls = urls.iter().map(|url| format_string(url));
            format!("[{}]", urls.collect::<Vec<_>>().join(","))
        }
    };

    let members = list.members.iter().map(|member| {
        format!(
            "{{\"ID\":\"{:x}\",\"name\":{},\"peerURLs\":{},\"clientURLs\":{}}}",
            member.id,
            format_string(&member.name),
            urls(&member.peer_urls),
            urls(&member.client_urls)
        )
    });
    format!(
        "{{\"header\":{{\"cluster_id\":\"{:x}\",\"member_id\":\"{:x}\",\"raft_term\":{}}},\"members\":[{}]}}\n",
        header.cluster_id,
        header.member_id,
        header.raft_term,
        members.collect::<Vec<_>>().join(",")
    )
}

#[derive(Args, Debug)]
pub(crate) struct MoveLeader {
    /// Name of the new leader, or its ID in hexadecimal
    #[arg(value_name = "MEMBER")]
    args: Vec<String>,
}

impl MoveLeader {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let [target] = self.args.as_slice() else {
            return Err(Failure::bad_args("move-leader command needs 1 argument"));
        };

        let endpoints = session.endpoints()?;
        for endpoint in &endpoints {
            let client = session.connect_to(endpoint).await?;
            let status = client
                .call(client.maintenance().status(StatusRequest {}))
                .await?;
            let member = status.header.map_or(0, |header| header.member_id);
            if member == status.leader {
                let request = MemberListRequest {
                    linearizable: false,
                };
                let list = client.call(client.cluster().member_list(request)).await?;
                let target_id = find_member(&list.members, target).map_err(Failure::bad_args)?;

                let request = MoveLeaderRequest { target_id };
                let moved = client
                    .call(client.maintenance().move_leader(request))
                    .await?;
                let text = || format!("Leadership transferred from {member:x} to {target_id:x}\n");
                return session.printer.show(&moved, text, |_| None);
            }
        }

        let addresses: Vec<&str> = endpoints.iter().map(|e| e.address.as_str()).collect();
        Err(Failure::bad_args(format!(
            "no leader endpoint given at [{}]",
            addresses.join(" ")
        )))
    }
}

/// Returns the configured endpoints or, with `cluster`, the client URLs of all members with the same TLS settings.
pub(crate) async fn endpoints(session: &Session, cluster: bool) -> Result<Vec<Endpoint>, Failure> {
    let configured = session.endpoints()?;
    let (true, Some(first)) = (cluster, configured.first()) else {
        return Ok(configured);
    };

    // The member list needs no authentication, so avoid the password prompt.
    let client = session.first_reachable(&configured).await?;
    let request = MemberListRequest { linearizable: true };
    let list = client
        .call(client.cluster().member_list(request))
        .await
        .map_err(|e| {
            let text = format!(
                "failed to fetch endpoints from etcd cluster member list: {}",
                e.text
            );
            Failure::error(text)
        })?;
    let urls = list
        .members
        .into_iter()
        .flat_map(|member| member.client_urls);

    let endpoint = |address| Endpoint {
        address,
        data_dir: None,
        ..first.clone()
    };
    Ok(urls.map(endpoint).collect())
}
