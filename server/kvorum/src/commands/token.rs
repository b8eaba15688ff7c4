//! `kvorum token`: join tokens for members and clients.

use anyhow::{Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use kvorum_admin_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, Empty, JoinTokenRole, JoinTokenSummary,
    RevokeJoinTokenRequest, TokenState,
};

use super::cert::check_file_name;
use super::client::{EndpointArgs, ca_status};
use super::key_access::KeyAccessArgs;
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
    access: KeyAccessArgs,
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
    /// Client certificate with an administrator's rights
    Admin,
}

impl Role {
    fn to_api(self) -> JoinTokenRole {
        match self {
            Self::Member => JoinTokenRole::Voter,
            Self::Learner => JoinTokenRole::Learner,
            Self::Arbiter => JoinTokenRole::Arbiter,
            Self::Rejoin => JoinTokenRole::Rejoin,
            Self::Client => JoinTokenRole::Client,
            Self::Admin => JoinTokenRole::Admin,
        }
    }
}

impl TokenCommand {
    pub(super) fn run(self) -> Result<String> {
        match self {
            Self::Create(args) => create(args),
            Self::List(cluster) => {
                let status = ca_status(&cluster.client()?)?;
                Ok(status.tokens.iter().map(format_token).collect())
            }
            Self::Revoke { id, cluster } => {
                let request = RevokeJoinTokenRequest { id };
                let Empty {} = cluster
                    .client()?
                    .post("/admin/v1/ca/tokens/revoke", &request)?;
                Ok(format!("token {} is revoked\n", request.id))
            }
        }
    }
}

fn create(args: CreateArgs) -> Result<String> {
    let role = args.role.to_api();
    let name = args.name.unwrap_or_default();
    if role.is_user_role() {
        check_file_name(&name)?;
    }

    let client = args.cluster.client()?;
    if role == JoinTokenRole::Client {
        args.access.grant(&client, &name)?;
    } else if args.access.keys().is_some() {
        bail!("--prefix and --all-keys require --role client");
    }

    let member_id = args
        .member
        .map(|member| super::member::resolve_id(&client, &member));
    let request = CreateJoinTokenRequest {
        role,
        name,
        ttl_s: args.ttl.unwrap_or_default(),
        member_id: member_id.transpose()?,
    };
    let created: CreateJoinTokenResponse = client.post("/admin/v1/ca/tokens", &request)?;
    Ok(format!("{} {}\n", role.join_command(), created.token.0))
}

fn format_token(token: &JoinTokenSummary) -> String {
    let role = Role::value_variants()
        .iter()
        .find(|role| role.to_api() == token.role)
        .and_then(Role::to_possible_value);
    let state = match token.state {
        TokenState::Used => format!(
            "used {}",
            time::format_utc(token.used_unix_s.unwrap_or_default())
        ),
        TokenState::Expired => "expired".to_owned(),
        TokenState::Active => "open".to_owned(),
    };

    let member = token.member_id.as_ref().map(|id| format!(", member {id}"));
    format!(
        "{}, {}, {}, {state}, {}, {}{}\n",
        token.id,
        role.as_ref().map_or("unknown", |role| role.get_name()),
        escape_for_terminal(&token.name),
        time::format_utc(token.expires_unix_s),
        escape_for_terminal(&token.created_by),
        member.unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_token_without_secret() {
        let token = JoinTokenSummary {
            id: "0".repeat(16),
            role: JoinTokenRole::Voter,
            name: "b".into(),
            expires_unix_s: 100,
            created_by: "root".into(),
            ..Default::default()
        };
        let id = &token.id.clone();
        let expiry = "1970-01-01T00:01:40Z";
        assert_eq!(
            format_token(&token),
            format!("{id}, member, b, open, {expiry}, root\n")
        );

        let used = JoinTokenSummary {
            state: TokenState::Used,
            used_unix_s: Some(50),
            member_id: Some("ff".into()),
            ..token
        };
        let output = format_token(&used);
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
