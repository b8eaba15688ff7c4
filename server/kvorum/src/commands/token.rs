//! `kvorum token`: join tokens for members and clients.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use kvorum_proto::kvorumpb::{
    JoinToken, TokenCreateRequest, TokenCreateResponse, TokenListRequest, TokenListResponse,
    TokenRevokeRequest, TokenRevokeResponse, TokenRole,
};

use super::cert::names_files;
use super::endpoint::{call, warn_if_stale, with_endpoint_flags};
use super::{lifetime, report, text, text_of, wait_for};
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;
use crate::exit::ProcessExit;

const CREATE: &str = "/kvorumpb.Trust/TokenCreate";
const LIST: &str = "/kvorumpb.Trust/TokenList";
const REVOKE: &str = "/kvorumpb.Trust/TokenRevoke";

/// Names of the roles, with the command that uses their token.
const ROLES: [(&str, TokenRole, &str); 5] = [
    ("member", TokenRole::Voter, "kvorum join"),
    ("learner", TokenRole::Learner, "kvorum join"),
    ("rejoin", TokenRole::Rejoin, "kvorum rejoin"),
    ("client", TokenRole::Client, CLIENT),
    ("admin", TokenRole::Admin, CLIENT),
];

/// Command for client tokens, which writes three files to the current directory.
const CLIENT: &str = "kvorum join --out-dir .";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let role = Arg::new("role")
        .long("role")
        .value_name("ROLE")
        .value_parser(PossibleValuesParser::new(ROLES.map(|role| role.0)))
        .default_value("member")
        .help(
            "member: becomes a voter once it has caught up; learner: never votes; rejoin: new certificate for an \
             existing member; client: certificate for the user --name; admin: the same, with administration of the \
             certificate authority",
        );

    let create = Command::new("create")
        .about("Create a token, and print the command that uses it; it works once")
        .arg(role)
        .arg(
            text(
                "name",
                "NAME",
                "Name that the member must have; for client and admin: the user",
            )
            .required_if_eq_any([("role", "client"), ("role", "admin")]),
        )
        .arg(
            text("member", "ID", "For --role rejoin: id of the member")
                .value_parser(super::member::parse_id)
                .required_if_eq("role", "rejoin"),
        )
        .arg(lifetime(
            "ttl",
            "Time until it expires, up to 24h [default: 30m, and 10m for an administrator]",
        ));

    let revoke = Command::new("revoke").about("Revoke an unused token").arg(
        Arg::new("id").value_name("ID").required(true).help(
            "Token id, as shown by `kvorum token list`; the first part of a token after kv1.",
        ),
    );
    Command::new("token")
        .about("Create and revoke tokens, each of which lets one machine join the cluster")
        .subcommand_required(true)
        .subcommand(with_endpoint_flags(create))
        .subcommand(with_endpoint_flags(
            Command::new("list").about("List all tokens: id, role, name, state, expiry, creator"),
        ))
        .subcommand(with_endpoint_flags(revoke))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let done = match matches.subcommand() {
        Some(("create", matches)) => wait_for(create(matches)),
        Some(("revoke", matches)) => wait_for(revoke(matches)),
        Some((_, matches)) => wait_for(list(matches)),
        None => Err("use create, list or revoke".to_owned()),
    };
    report(done)
}

async fn create(matches: &ArgMatches) -> Result<String, String> {
    let word = text_of(matches, "role");
    let (_, role, begin) = ROLES
        .into_iter()
        .find(|role| role.0 == word)
        .ok_or_else(|| format!("--role {word}: there is no such role"))?;
    let name = text_of(matches, "name");
    if begin == CLIENT {
        names_files(&name)?;
    }

    let request = TokenCreateRequest {
        role: role.into(),
        name,
        ttl_s: matches.get_one("ttl").copied().unwrap_or_default(),
        member_id: matches.get_one("member").copied().unwrap_or_default(),
    };
    let made: TokenCreateResponse = call(matches, CREATE, &request).await?;
    Ok(format!("{begin} {}\n", made.token))
}

async fn list(matches: &ArgMatches) -> Result<String, String> {
    let told: TokenListResponse = call(matches, LIST, &TokenListRequest {}).await?;
    warn_if_stale(told.is_stale);
    let now = time::now();
    Ok(told.tokens.iter().map(|token| line(token, now)).collect())
}

fn line(token: &JoinToken, now: i64) -> String {
    let role = ROLES.iter().find(|role| token.role() == role.1);
    let state = match (token.used_unix_s > 0, token.expires_unix_s <= now) {
        (true, _) => format!("used {}", time::format_utc(token.used_unix_s)),
        (_, true) => "expired".to_owned(),
        _ => "open".to_owned(),
    };

    let came_of_it = match token.member_id {
        0 => String::new(),
        id => format!(", member {id:x}"),
    };
    format!(
        "{}, {}, {}, {state}, {}, {}{came_of_it}\n",
        token.id,
        role.map_or("unknown", |role| role.0),
        escape_for_terminal(&token.name),
        time::format_utc(token.expires_unix_s),
        escape_for_terminal(&token.created_by),
    )
}

async fn revoke(matches: &ArgMatches) -> Result<String, String> {
    let id = text_of(matches, "id");
    let request = TokenRevokeRequest { id: id.clone() };
    let _: TokenRevokeResponse = call(matches, REVOKE, &request).await?;
    Ok(format!("token {id} is revoked\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_shown_without_its_secret() {
        let token = JoinToken {
            id: "0".repeat(16),
            role: TokenRole::Voter.into(),
            name: "b".into(),
            expires_unix_s: 100,
            created_by: "root".into(),
            ..Default::default()
        };
        let id = &token.id.clone();
        let until = "1970-01-01T00:01:40Z";
        assert_eq!(
            line(&token, 99),
            format!("{id}, member, b, open, {until}, root\n")
        );
        assert!(line(&token, 100).contains(", expired, "));

        let used = JoinToken {
            used_unix_s: 50,
            member_id: 255,
            ..token
        };
        let shown = line(&used, 100);
        assert!(shown.contains("used 1970-01-01T00:00:50Z"), "{shown}");
        assert!(shown.ends_with(", member ff\n"), "{shown}");
    }

    #[test]
    fn what_cannot_be_made_is_refused_while_it_is_typed() {
        for (words, part) in [
            (vec!["create", "--role", "king"], "possible values: member"),
            (vec!["create", "--ttl", "5"], "a unit is missing"),
            (vec!["create", "--role", "rejoin"], "--member"),
            (vec!["create", "--role", "client"], "--name"),
            (vec!["create", "--role", "admin"], "--name"),
            (vec!["revoke"], "<ID>"),
        ] {
            let words = ["token"].into_iter().chain(words);
            let error = command().try_get_matches_from(words).expect_err("refused");
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
