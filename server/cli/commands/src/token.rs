//! `kvorum token`: join tokens. Those for applications and administrators are created by `app` and `admin`.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use kvorum_admin_api::{
    CreateJoinTokenRequest, Empty, JoinTokenRole, JoinTokenSummary, RevokeJoinTokenRequest,
    TokenState, endpoints,
};
use kvorum_types::Timestamp;

use crate::client::{EndpointArgs, ca_status};
use crate::join_token;
use crate::output::report::{JsonFlag, table};
use crate::output::time;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a single-use token and print the command that uses it
    Create(CreateArgs),
    /// List tokens
    List {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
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
    /// Restrict the token to this member name
    #[arg(long)]
    name: Option<String>,
    /// Member name or ID, for --role rejoin
    #[arg(long, required_if_eq("role", "rejoin"))]
    member: Option<String>,
    /// Token lifetime, up to 24h [default: 30m]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = time::parse_lifetime)]
    ttl: Option<i64>,
    #[command(flatten)]
    json: JsonFlag,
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
}

impl Role {
    fn to_api(self) -> JoinTokenRole {
        match self {
            Self::Member => JoinTokenRole::Voter,
            Self::Learner => JoinTokenRole::Learner,
            Self::Arbiter => JoinTokenRole::Arbiter,
            Self::Rejoin => JoinTokenRole::Rejoin,
        }
    }
}

impl TokenCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Create(args) => create(args),
            Self::List { json, cluster } => {
                let status = ca_status(&cluster.client()?)?;
                json.render(&status.tokens, |tokens| {
                    let header = [
                        "ID",
                        "TYPE",
                        "NAME",
                        "STATUS",
                        "EXPIRES",
                        "ISSUED BY",
                        "MEMBER",
                    ];
                    table(header, tokens.iter().map(row))
                })
            }
            Self::Revoke { id, cluster } => {
                let request = RevokeJoinTokenRequest { id };
                let Empty {} = cluster
                    .client()?
                    .call(endpoints::RevokeJoinToken, &request)?;
                Ok(format!("token {} is revoked\n", request.id))
            }
        }
    }
}

fn create(args: CreateArgs) -> Result<String> {
    let client = args.cluster.client()?;
    let member_id = args
        .member
        .map(|member| crate::member::resolve_id(&client, &member));
    let request = CreateJoinTokenRequest {
        role: args.role.to_api(),
        name: args.name.unwrap_or_default(),
        ttl_s: args.ttl.unwrap_or_default(),
        member_id: member_id.transpose()?,
    };
    join_token::create(&client, &request, args.json)
}

fn row(token: &JoinTokenSummary) -> [String; 7] {
    let role = match token.role {
        JoinTokenRole::Voter => "member",
        JoinTokenRole::Learner => "learner",
        JoinTokenRole::Arbiter => "arbiter",
        JoinTokenRole::Rejoin => "rejoin",
        JoinTokenRole::Client => "app",
        JoinTokenRole::Admin => "admin",
    };
    let state = match token.state {
        TokenState::Used => format!(
            "used {}",
            Timestamp::from_unix_s(token.used_unix_s.unwrap_or_default())
        ),
        TokenState::Expired => "expired".to_owned(),
        TokenState::Active => "open".to_owned(),
    };

    [
        token.id.clone(),
        role.to_owned(),
        token.name.clone(),
        state,
        Timestamp::from_unix_s(token.expires_unix_s).to_string(),
        token.created_by.clone(),
        token.member_id.map(|id| id.to_string()).unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_arguments() {
        for (args, part) in [
            (vec!["create", "--role", "king"], "possible values: member"),
            (vec!["create", "--ttl", "5"], "a unit is missing"),
            (vec!["create", "--role", "rejoin"], "--member"),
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
