//! `kvorum token`: join tokens for members and clients.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use kvorum_proto::kvorumpb::{
    JoinToken, TokenCreateRequest, TokenListRequest, TokenRevokeRequest, TokenRole,
};

use super::cert::check_file_name;
use super::endpoint::{EndpointArgs, warn_if_stale};
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a single-use token and print the command that uses it
    Create(CreateArgs),
    /// List tokens (ID, role, name, status, expiry, creator)
    List(EndpointArgs),
    /// Revoke an unused token
    Revoke {
        /// Token ID, as shown by `kvorum token list` (the part of the token that follows "kv1.")
        id: String,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Token type
    #[arg(long, default_value = "member")]
    role: Role,
    /// Restrict the token to this member name; for --role client and admin, the user name
    #[arg(long, required_if_eq_any = [("role", "client"), ("role", "admin")])]
    name: Option<String>,
    /// Member name or ID, for --role rejoin
    #[arg(long, required_if_eq("role", "rejoin"))]
    member: Option<String>,
    /// Token lifetime, up to 24h [default: 30m, or 10m for --role admin]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: Option<i64>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// New member that becomes a voter once it has caught up
    Member,
    /// New non-voting member
    Learner,
    /// New voter that serves no clients: the third vote for two servers
    Arbiter,
    /// New certificate for an existing member
    Rejoin,
    /// Client certificate for the user in --name
    Client,
    /// Client certificate with CA administration rights
    Admin,
}

impl Role {
    fn to_proto(self) -> TokenRole {
        match self {
            Self::Member => TokenRole::Voter,
            Self::Learner => TokenRole::Learner,
            Self::Arbiter => TokenRole::Arbiter,
            Self::Rejoin => TokenRole::Rejoin,
            Self::Client => TokenRole::Client,
            Self::Admin => TokenRole::Admin,
        }
    }

    /// Returns the command that redeems a token of this role.
    fn redeem_command(self) -> &'static str {
        match self {
            Self::Member | Self::Learner | Self::Arbiter => "kvorum join",
            Self::Rejoin => "kvorum rejoin",
            Self::Client | Self::Admin => "kvorum join --out-dir .",
        }
    }
}

impl TokenCommand {
    pub(super) async fn run(self) -> Result<String> {
        match self {
            Self::Create(args) => create(args).await,
            Self::List(cluster) => list(&cluster).await,
            Self::Revoke { id, cluster } => {
                let request = TokenRevokeRequest { id: id.clone() };
                cluster
                    .call(async |client| client.trust().token_revoke(request).await)
                    .await?;
                Ok(format!("token {id} is revoked\n"))
            }
        }
    }
}

async fn create(args: CreateArgs) -> Result<String> {
    let name = args.name.unwrap_or_default();
    if matches!(args.role, Role::Client | Role::Admin) {
        check_file_name(&name)?;
    }

    let member_id = match &args.member {
        Some(member) => super::member::resolve_id(&args.cluster, member).await?,
        None => 0,
    };
    let request = TokenCreateRequest {
        role: args.role.to_proto().into(),
        name,
        ttl_s: args.ttl.unwrap_or_default(),
        member_id,
    };
    let response = args
        .cluster
        .call(async |client| client.trust().token_create(request).await)
        .await?;
    Ok(format!(
        "{} {}\n",
        args.role.redeem_command(),
        response.token
    ))
}

async fn list(cluster: &EndpointArgs) -> Result<String> {
    let response = cluster
        .call(async |client| client.trust().token_list(TokenListRequest {}).await)
        .await?;
    warn_if_stale(response.is_stale);

    let now = time::now();
    Ok(response
        .tokens
        .iter()
        .map(|token| format_token(token, now))
        .collect())
}

fn format_token(token: &JoinToken, now: i64) -> String {
    let role = Role::value_variants()
        .iter()
        .find(|role| role.to_proto() == token.role())
        .and_then(Role::to_possible_value);
    let state = if token.used_unix_s > 0 {
        format!("used {}", time::format_utc(token.used_unix_s))
    } else if token.expires_unix_s <= now {
        "expired".to_owned()
    } else {
        "open".to_owned()
    };

    let member = match token.member_id {
        0 => String::new(),
        id => format!(", member {id:x}"),
    };
    format!(
        "{}, {}, {}, {state}, {}, {}{member}\n",
        token.id,
        role.as_ref().map_or("unknown", |role| role.get_name()),
        escape_for_terminal(&token.name),
        time::format_utc(token.expires_unix_s),
        escape_for_terminal(&token.created_by),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_token_without_secret() {
        let token = JoinToken {
            id: "0".repeat(16),
            role: TokenRole::Voter.into(),
            name: "b".into(),
            expires_unix_s: 100,
            created_by: "root".into(),
            ..Default::default()
        };
        let id = &token.id.clone();
        let expiry = "1970-01-01T00:01:40Z";
        assert_eq!(
            format_token(&token, 99),
            format!("{id}, member, b, open, {expiry}, root\n")
        );
        assert!(format_token(&token, 100).contains(", expired, "));

        let used = JoinToken {
            used_unix_s: 50,
            member_id: 255,
            ..token
        };
        let output = format_token(&used, 100);
        assert!(output.contains("used 1970-01-01T00:00:50Z"), "{output}");
        assert!(output.ends_with(", member ff\n"), "{output}");
    }

    #[test]
    fn rejects_invalid_arguments() {
        for (args, part) in [
            (vec!["create", "--role", "king"], "possible values: member"),
            (vec!["create", "--ttl", "5"], "a unit is missing"),
            (vec!["create", "--role", "rejoin"], "--member"),
            (vec!["create", "--role", "client"], "--name"),
            (vec!["create", "--role", "admin"], "--name"),
            (vec!["revoke"], "<ID>"),
        ] {
            let args = ["token"].into_iter().chain(args);
            let command = TokenCommand::augment_subcommands(clap::Command::new("token"));
            let error = command
                .try_get_matches_from(args)
                .expect_err("invalid arguments");
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
