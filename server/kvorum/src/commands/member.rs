//! `kvorum member`: list and change the members of a running cluster.

use clap::{Arg, ArgMatches, Command};
use kvorum_console::admin_socket;
use kvorum_pki::shell_quote as word;
use kvorum_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use kvorum_proto::kvorumpb::{
    CaStatusRequest, CaStatusResponse, ReplaceMemberRequest, ReplaceMemberResponse,
};
use prost::Message;

use super::ca::STATUS as CA_STATUS;
use super::endpoint::{call, data_dir, warn_if_stale, with_endpoint_flags};
use super::{failed, print, switch, text, text_of, wait_for};
use crate::exit::ProcessExit;

const CLUSTER: &str = "/etcdserverpb.Cluster/";
const REPLACE: &str = "/kvorumpb.Membership/Replace";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("member")
        .about("List, add, replace and remove the members of a cluster")
        .subcommand_required(true)
        .subcommand(with_endpoint_flags(
            Command::new("list").about("List all members: id, state, name, peer URLs, client URLs, learner"),
        ))
        .subcommand(with_endpoint_flags(
            Command::new("add")
                .about("Add a member; start it afterwards with the printed settings")
                .arg(Arg::new("name").value_name("NAME").required(true))
                .arg(peer_urls())
                .arg(switch("learner", "It does not vote until it is promoted")),
        ))
        .subcommand(with_endpoint_flags(
            Command::new("replace")
                .about("Replace a member whose files are lost by a new one, in one change")
                .after_help(
                    "The id of the lost member is never used again. The new one is a learner, and becomes a voter \
                     automatically once it has caught up. It may have the address of the lost one.",
                )
                .arg(id())
                .arg(text("name", "NAME", "Name of the new member").required(true))
                .arg(peer_urls()),
        ))
        .subcommand(with_endpoint_flags(
            Command::new("remove")
                .about("Remove a member permanently")
                .arg(id()),
        ))
        .subcommand(with_endpoint_flags(
            Command::new("promote")
                .about("Promote a learner that has caught up to voter")
                .arg(id()),
        ))
        .subcommand(with_endpoint_flags(
            Command::new("update")
                .about("Change the peer URLs of a member")
                .arg(id())
                .arg(peer_urls()),
        ))
        .subcommand(
            Command::new("relocate")
                .about("Name the new addresses after all members have moved; needs no quorum")
                .after_help(
                    "Run it on the host of any one member while the members are running. It is not needed while at least \
                     one member is at its old address, or if the members use DNS names.",
                )
                .arg(
                    Arg::new("moves")
                        .value_name("NAME=HOST")
                        .required(true)
                        .num_args(1..)
                        .help("Name of a member and its new address, as in node2=10.1.0.2")
                        .value_parser(parse_move),
                )
                .arg(super::member_dir( "Of the member that runs on this host [default: $KVORUM_DATA_DIR or /var/lib/kvorum]")),
        )
}

fn parse_move(text: &str) -> Result<(String, String), String> {
    let (name, host) = text
        .rsplit_once('=')
        .ok_or("expected NAME=HOST, as in node2=10.1.0.2")?;
    Ok((name.to_owned(), host.to_owned()))
}

fn relocate(matches: &ArgMatches) -> Result<String, String> {
    let moves = matches.get_many("moves").into_iter().flatten().cloned();
    let members = admin_socket::relocate(&data_dir(matches), moves.collect());
    let members = members.map_err(|error| error.to_string())?.into_iter();
    let lines =
        members.map(|(name, urls)| format!("member {name} has the peer URLs {}\n", urls.join(",")));
    Ok(lines.collect())
}

fn id() -> Arg {
    Arg::new("id")
        .value_name("ID")
        .required(true)
        .help("Member id, as shown by `kvorum member list`")
        .value_parser(parse_id)
}

/// Parses a member id in its displayed form.
pub(super) fn parse_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "a member id is hexadecimal".to_owned())
}

fn peer_urls() -> Arg {
    text("peer-urls", "URLS", "Peer URLs of the member").required(true)
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let Some((name, matches)) = matches.subcommand() else {
        return failed(&"use list, add, replace, remove, promote, update or relocate");
    };

    let done = match name {
        "relocate" => relocate(matches),
        _ => wait_for(carry_out(name, matches)),
    };
    match done {
        Ok(told) => print(&told),
        Err(e) => failed(&e),
    }
}

async fn carry_out(name: &str, matches: &ArgMatches) -> Result<String, String> {
    let id = matches.try_get_one::<u64>("id").ok().flatten().copied();
    let id = id.unwrap_or_default();
    match name {
        "add" => add(matches).await,
        "replace" => replace(matches, id).await,
        "remove" => {
            let request = MemberRemoveRequest { id };
            let _: MemberRemoveResponse = ask(matches, "MemberRemove", &request).await?;
            Ok(format!(
                "member {id:x} is removed permanently and stops automatically\n"
            ))
        }
        "promote" => {
            let request = MemberPromoteRequest { id };
            let _: MemberPromoteResponse = ask(matches, "MemberPromote", &request).await?;
            Ok(format!("member {id:x} is a voter now\n"))
        }
        "update" => {
            let request = MemberUpdateRequest {
                id,
                peer_ur_ls: urls(matches),
            };
            let _: MemberUpdateResponse = ask(matches, "MemberUpdate", &request).await?;
            Ok(format!(
                "member {id:x} has the peer URLs {}\n",
                urls(matches).join(",")
            ))
        }
        _ => {
            let list = async |linearizable| {
                ask::<MemberListResponse>(
                    matches,
                    "MemberList",
                    &MemberListRequest { linearizable },
                )
                .await
            };
            let list = match list(true).await {
                Ok(list) => list,
                Err(_) => list(false).await.inspect(|_| warn_if_stale(true))?,
            };
            Ok(list.members.iter().map(line).collect())
        }
    }
}

/// Returns the client URLs of all voters, as reported by the members.
///
/// # Errors
/// Returns an error if no member responds.
pub(super) async fn client_urls(matches: &ArgMatches) -> Result<Vec<String>, String> {
    let request = MemberListRequest { linearizable: true };
    let list: MemberListResponse = ask(matches, "MemberList", &request).await?;
    let voters = list.members.into_iter().filter(|member| !member.is_learner);
    Ok(voters.flat_map(|member| member.client_ur_ls).collect())
}

/// Rejects changes after which the new member could not start: it needs certificates, which `kvorum join` gets for it.
async fn check_certificates(matches: &ArgMatches, instead: &str) -> Result<(), String> {
    // A cluster without a CA, or an older member, answers with an error.
    let status: Result<CaStatusResponse, _> = call(matches, CA_STATUS, &CaStatusRequest {}).await;
    match status {
        Ok(status) if !status.domain.is_empty() && !status.members.is_empty() => Err(format!(
            "the members of this cluster have certificates of its own authority, and a new one gets its certificate when it \
             joins: {instead}. Where members have certificates of yours (--peer-cert-file), use `etcdctl member add`"
        )),
        _ => Ok(()),
    }
}

async fn add(matches: &ArgMatches) -> Result<String, String> {
    let instead = "`kvorum token create` prints the line to run on the new machine";
    check_certificates(matches, instead).await?;
    let request = MemberAddRequest {
        peer_ur_ls: urls(matches),
        is_learner: matches.get_flag("learner"),
    };
    let added: MemberAddResponse = ask(matches, "MemberAdd", &request).await?;
    let id = added.member.map(|m| m.id).unwrap_or_default();
    let how_to = how_to_start(&text_of(matches, "name"), id, &added.members);
    Ok(format!("member {id:x} is added\n{how_to}"))
}

async fn replace(matches: &ArgMatches, old: u64) -> Result<String, String> {
    let instead = format!(
        "run `kvorum member remove {old:x}`, then `kvorum token create`, which prints the line to run on the new machine"
    );
    check_certificates(matches, &instead).await?;

    let request = ReplaceMemberRequest {
        old_member: old,
        peer_urls: urls(matches),
    };
    let told: ReplaceMemberResponse = call(matches, REPLACE, &request).await?;
    let id = told.member.map(|m| m.id).unwrap_or_default();
    let how_to = how_to_start(&text_of(matches, "name"), id, &told.members);

    Ok(format!(
        "member {id:x} replaces {old:x}; it becomes a voter automatically once it has caught up\n\
         {how_to}"
    ))
}

async fn ask<A: Message + Default + 'static>(
    matches: &ArgMatches,
    method: &str,
    request: &(impl Message + Clone + 'static),
) -> Result<A, String> {
    call(matches, &format!("{CLUSTER}{method}"), request).await
}

fn urls(matches: &ArgMatches) -> Vec<String> {
    let urls = text_of(matches, "peer-urls");
    let urls = urls.split(',').map(|url| url.trim().to_owned());
    urls.filter(|url| !url.is_empty()).collect()
}

/// Formats a member like etcdctl.
fn line(member: &Member) -> String {
    let state = if member.name.is_empty() {
        "unstarted"
    } else {
        "started"
    };
    format!(
        "{:x}, {state}, {}, {}, {}, {}\n",
        member.id,
        member.name,
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner
    )
}

fn how_to_start(name: &str, id: u64, members: &[Member]) -> String {
    let own = members.iter().find(|m| m.id == id);
    let own_urls = own.map(|m| m.peer_ur_ls.join(",")).unwrap_or_default();
    let name_of = |m: &Member| match (m.id == id, m.name.is_empty()) {
        (true, _) => name.to_owned(),
        // The member has not started yet and is identified by its URLs, so any name works.
        (_, true) => format!("{:x}", m.id),
        _ => m.name.clone(),
    };
    let entries = members.iter().flat_map(|m| {
        let name = name_of(m);
        m.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let cluster = word(&entries.collect::<Vec<_>>().join(","));

    let name = word(name);
    let own_urls = word(&own_urls);
    format!(
        "start it, with an empty data directory, with these settings in addition to its own:\n  --name {name}\n  \
         --initial-advertise-peer-urls {own_urls}\n  --initial-cluster {cluster}\n  --initial-cluster-state existing\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_member_is_told_all_it_needs() {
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
        let told = how_to_start("b", 11, &members);

        let expected = "--initial-cluster a=https://a:2380,b=https://b:2380,c=https://c:2380\n";
        assert!(told.contains(expected), "{told}");
        assert!(told.contains("--initial-advertise-peer-urls https://b:2380\n"));
        assert_eq!(
            line(&members[0]),
            "a, started, a, https://a:2380, , false\n"
        );
    }

    #[test]
    fn a_member_id_is_hexadecimal() {
        let words = ["member", "remove", "xyz"];
        let error = command().try_get_matches_from(words).expect_err("no id");
        assert!(error.to_string().contains("hexadecimal"), "{error}");
    }
}
