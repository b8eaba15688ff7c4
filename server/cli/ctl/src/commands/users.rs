//! `user` and `auth`: manage users and authentication.

use std::io;

use clap::{Args, Subcommand};
use kvorum_proto::REJECT_DISCARDED_PASSWORD;
use kvorum_proto::authpb::UserAddOptions;
use kvorum_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGetRequest,
    AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use crate::commands::roles::{ROOT, change, exactly, show_role};
use crate::failure::Failure;
use crate::output::printer::print;
use crate::session::{Client, Session, prompt_password};

#[derive(Debug, Subcommand)]
pub(crate) enum User {
    /// Add a user
    Add(Add),
    /// Delete a user, and revoke its certificates of the cluster CA
    Delete {
        #[arg(value_name = "NAME")]
        args: Vec<String>,
    },
    /// Show the roles of a user
    Get {
        #[arg(value_name = "NAME")]
        args: Vec<String>,
        /// Also show the permissions of each role
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Set or change the password of a user
    Passwd {
        #[arg(value_name = "NAME")]
        args: Vec<String>,
        /// Prompt for the password instead of reading it from standard input
        #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
        interactive: bool,
    },
    /// Grant a role to a user
    GrantRole {
        #[arg(value_name = "USER ROLE")]
        args: Vec<String>,
    },
    /// Revoke a role from a user
    RevokeRole {
        #[arg(value_name = "USER ROLE")]
        args: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// User name, as NAME or NAME:PASSWORD
    #[arg(value_name = "NAME")]
    args: Vec<String>,
    /// Prompt for the password instead of reading it from standard input
    #[arg(long, default_value = "true", action = clap::ArgAction::Set)]
    interactive: bool,
    /// Password of the new user
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    new_user_password: String,
    /// Create a user who can authenticate only with a certificate
    #[arg(long)]
    no_password: bool,
}

impl User {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Add(add) => add.run(session).await,
            Self::Delete { args } => {
                let [name] = exactly(
                    args,
                    "user delete command requires user name as its argument",
                )?;
                let request = AuthUserDeleteRequest { name: name.clone() };
                change!(session, user_delete, request, "User {name} deleted\n")
            }
            Self::Get { args, detail } => {
                let [name] = exactly(args, "user get command requires user name as its argument")?;
                get(session, name, detail).await
            }
            Self::List { args } => {
                let [] = exactly(args, "user list command requires no arguments")?;
                let client = session.connect().await?;
                let list = client
                    .call(client.auth().user_list(AuthUserListRequest {}))
                    .await?;
                let lines = || list.users.iter().map(|user| format!("{user}\n"));
                session
                    .printer
                    .show(&list, || lines().collect::<String>(), |_| None)
            }
            Self::Passwd { args, interactive } => {
                let [name] = exactly(
                    args,
                    "user passwd command requires user name as its argument",
                )?;
                let password = new_password(&name, interactive)?;
                let mut request = Request::new(AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..Default::default()
                });
                let metadata = request.metadata_mut();
                metadata.insert(
                    REJECT_DISCARDED_PASSWORD,
                    MetadataValue::from_static("true"),
                );
                change!(session, user_change_password, request, "Password updated\n")
            }
            Self::GrantRole { args } => {
                let text = "user grant command requires user name and role name as its argument";
                let [user, role] = exactly(args, text)?;
                let request = AuthUserGrantRoleRequest {
                    user: user.clone(),
                    role: role.clone(),
                };

                change!(
                    session,
                    user_grant_role,
                    request,
                    "Role {role} is granted to user {user}\n"
                )
            }
            Self::RevokeRole { args } => {
                let text = "user revoke-role requires user name and role name as its argument";
                let [name, role] = exactly(args, text)?;
                let request = AuthUserRevokeRoleRequest {
                    name: name.clone(),
                    role: role.clone(),
                };

                change!(
                    session,
                    user_revoke_role,
                    request,
                    "Role {role} is revoked from user {name}\n"
                )
            }
        }
    }
}

impl Add {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let [name] = exactly(
            self.args,
            "user add command requires user name as its argument",
        )?;
        if self.no_password && !self.new_user_password.is_empty() {
            return Err(Failure::bad_args(
                "--no-password would discard --new-user-password; omit one of them",
            ));
        }

        let (name, password) = match name.split_once(':') {
            _ if self.no_password => (name, String::new()),
            _ if !self.new_user_password.is_empty() => (name, self.new_user_password),
            Some(("", _)) => return Err(Failure::bad_args("empty user name is not allowed")),
            Some((name, password)) => (name.to_owned(), password.to_owned()),
            None => {
                let password = new_password(&name, self.interactive)?;
                (name, password)
            }
        };

        let request = AuthUserAddRequest {
            name: name.clone(),
            password,
            options: Some(UserAddOptions {
                no_password: self.no_password,
            }),
            ..Default::default()
        };
        change!(session, user_add, request, "User {name} created\n")
    }
}

/// Prompts for a password with confirmation, or reads it from standard input.
fn new_password(name: &str, interactive: bool) -> Result<String, Failure> {
    if !interactive {
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        return Ok(line
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .to_owned());
    }

    let password = prompt_password(&format!("Password of {name}: "))?;
    if password.is_empty() {
        return Err(Failure::bad_args("empty password"));
    }

    if prompt_password(&format!("Type password of {name} again for confirmation: "))? == password {
        Ok(password)
    } else {
        Err(Failure::bad_args("given passwords are different"))
    }
}

async fn get(session: &Session, name: String, detail: bool) -> Result<(), Failure> {
    let client = session.connect().await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let user = client.call(client.auth().user_get(request)).await?;
    if !detail {
        let roles = || user.roles.iter().map(|role| format!(" {role}"));
        let text = || format!("User: {name}\nRoles:{}\n", roles().collect::<String>());
        return session.printer.show(&user, text, |_| None);
    }

    print(format!("User: {name}\n"))?;
    for name in user.roles {
        print("\n")?;
        let request = AuthRoleGetRequest { role: name.clone() };
        let role = client.call(client.auth().role_get(request)).await?;
        show_role(session.printer, &name, &role)?;
    }

    Ok(())
}

#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Enable authentication; requires the root user, who is granted the root role
    Enable {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Disable authentication; certificates of the cluster CA keep only their roles
    Disable {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Show whether authentication is enabled
    Status {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

impl Auth {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Enable { args } => {
                let [] = exactly(args, "auth enable command does not accept any arguments")?;
                let client = session.connect().await?;
                enable(&client).await?;
                print("Authentication Enabled\n")
            }
            Self::Disable { args } => {
                let [] = exactly(args, "auth disable command does not accept any arguments")?;
                let client = session.connect().await?;
                client
                    .call(client.auth().auth_disable(AuthDisableRequest {}))
                    .await?;
                print("Authentication Disabled\n")
            }
            Self::Status { args } => {
                let [] = exactly(args, "auth status command does not accept any arguments")?;
                let client = session.connect().await?;
                let status = client
                    .call(client.auth().auth_status(AuthStatusRequest {}))
                    .await?;
                let enabled = status.enabled;
                let revision = status.auth_revision;
                let text =
                    || format!("Authentication Status: {enabled}\nAuthRevision: {revision}\n");
                session.printer.show(&status, text, |_| None)
            }
        }
    }
}

/// Enables authentication, first creating and granting the root role if the root user lacks it.
async fn enable(client: &Client) -> Result<(), Failure> {
    let root = || ROOT.to_owned();
    let rejection = match client.auth().auth_enable(AuthEnableRequest {}).await {
        Ok(_) => return Ok(()),
        Err(status) => status,
    };
    let user = client
        .auth()
        .user_get(AuthUserGetRequest { name: root() })
        .await;
    let lacks_role = user.is_ok_and(|user| !user.get_ref().roles.contains(&root()));
    if rejection.code() != Code::FailedPrecondition || !lacks_role {
        return Err(client.failure(&rejection).await);
    }

    client
        .call(client.auth().role_add(AuthRoleAddRequest { name: root() }))
        .await?;
    let grant = AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    client.call(client.auth().user_grant_role(grant)).await?;
    client
        .call(client.auth().auth_enable(AuthEnableRequest {}))
        .await?;
    Ok(())
}
