//! `role`: manages roles and their key permissions.

use bytes::Bytes;
use clap::Subcommand;
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

use crate::commands::keys::prefix_end;
use crate::failure::Failure;
use crate::output::go_text::quote;
use crate::output::printer::{Fields, Printer};
use crate::session::Session;

/// Name of the role and the user that have all permissions.
pub(crate) const ROOT: &str = "root";
/// Range end that means no upper bound.
const OPEN_END: &[u8] = b"\0";

/// Calls a mutating method of the auth service and prints the given text.
macro_rules! change {
    ($session:expr, $method:ident, $request:expr, $($text:tt)*) => {{
        let client = $session.connect().await?;
        let response = client.call(client.auth().$method($request)).await?;
        let fields = |fields: crate::output::printer::Fields| Some(fields.header(response.header.as_ref()));
        $session.printer.show(&response, || format!($($text)*), fields)
    }};
}
pub(crate) use change;

/// Returns exactly `N` arguments, or a usage error with the given text.
pub(crate) fn exactly<const N: usize>(
    args: Vec<String>,
    text: &str,
) -> Result<[String; N], Failure> {
    args.try_into().map_err(|_| Failure::bad_args(text))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    /// Add a role
    Add {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// Delete a role
    Delete {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// Show the permissions of a role
    Get {
        #[arg(value_name = "ROLE")]
        args: Vec<String>,
    },
    /// List all roles
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Grant a role read, write or readwrite access to a key or range
    GrantPermission {
        #[arg(value_name = "ROLE PERMISSION KEY [RANGE_END]")]
        args: Vec<String>,
        #[command(flatten)]
        range: Range,
    },
    /// Revoke a permission from a role
    RevokePermission {
        #[arg(value_name = "ROLE KEY [RANGE_END]")]
        args: Vec<String>,
        #[command(flatten)]
        range: Range,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct Range {
    /// All keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// All keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
}

impl Range {
    /// Returns the key and range end.
    fn resolve(&self, args: &[String]) -> Result<(Bytes, Bytes), Failure> {
        let bad = |text: &str| Err(Failure::bad_args(text));
        let (key, end) = match args {
            [key, end, ..] => (key, Some(end)),
            [key] => (key, None),
            [] => return bad("a key is missing"),
        };

        let is_open = self.prefix || self.from_key;
        let end = match end {
            _ if self.prefix && self.from_key => {
                return bad("--from-key and --prefix flags are mutually exclusive");
            }
            _ if key.is_empty() && is_open => OPEN_END.into(),
            _ if key.is_empty() => Bytes::new(),
            Some(_) if self.prefix => return bad("unexpected endkey argument with --prefix flag"),
            Some(_) if self.from_key => {
                return bad("unexpected endkey argument with --from-key flag");
            }
            Some(end) => Bytes::from(end.clone()),
            None if self.prefix => prefix_end(key.as_bytes()),
            None if self.from_key => OPEN_END.into(),
            None => Bytes::new(),
        };

        let key = if key.is_empty() {
            OPEN_END.into()
        } else {
            Bytes::from(key.clone())
        };
        Ok((key, end))
    }
}

impl Role {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Add { args } => {
                let [name] = exactly(args, "role add command requires role name as its argument")?;
                let request = AuthRoleAddRequest { name: name.clone() };
                change!(session, role_add, request, "Role {name} created\n")
            }
            Self::Delete { args } => {
                let [role] = exactly(
                    args,
                    "role delete command requires role name as its argument",
                )?;
                let request = AuthRoleDeleteRequest { role: role.clone() };
                change!(session, role_delete, request, "Role {role} deleted\n")
            }
            Self::Get { args } => {
                let [name] = exactly(args, "role get command requires role name as its argument")?;
                let client = session.connect().await?;
                let request = AuthRoleGetRequest { role: name.clone() };
                let role = client.call(client.auth().role_get(request)).await?;
                show_role(session.printer, &name, &role)
            }
            Self::List { args } => {
                let [] = exactly(args, "role list command requires no arguments")?;
                let client = session.connect().await?;
                let list = client
                    .call(client.auth().role_list(AuthRoleListRequest {}))
                    .await?;
                let lines = || list.roles.iter().map(|role| format!("{role}\n"));

                session.printer.show(
                    &list,
                    || lines().collect::<String>(),
                    |fields| {
                        let roles = list
                            .roles
                            .iter()
                            .map(|role| quote(role.as_bytes()))
                            .collect::<Vec<_>>()
                            .join(" ");
                        Some(fields.header(list.header.as_ref()).line("Roles", roles))
                    },
                )
            }
            Self::GrantPermission { args, range } => grant(session, &args, &range).await,
            Self::RevokePermission { args, range } => revoke(session, &args, &range).await,
        }
    }
}

async fn grant(session: &Session, args: &[String], range: &Range) -> Result<(), Failure> {
    let [role, permission, keys @ ..] = args else {
        return Err(missing_for_grant());
    };
    if keys.is_empty() {
        return Err(missing_for_grant());
    }

    let kind = Type::from_str_name(&permission.to_uppercase());
    let invalid = || Failure::bad_args(format!("invalid permission type: {permission}"));
    let kind = kind.ok_or_else(invalid)?;
    let (key, range_end) = range.resolve(keys)?;
    let request = AuthRoleGrantPermissionRequest {
        name: role.clone(),
        perm: Some(Permission {
            perm_type: kind.into(),
            key,
            range_end,
        }),
    };

    change!(
        session,
        role_grant_permission,
        request,
        "Role {role} updated\n"
    )
}

async fn revoke(session: &Session, args: &[String], range: &Range) -> Result<(), Failure> {
    let [role, keys @ ..] = args else {
        return Err(missing_for_revoke());
    };
    let [first_key, ..] = keys else {
        return Err(missing_for_revoke());
    };

    let (key, range_end) = range.resolve(keys)?;
    let subject = match &*range_end {
        b"" => format!("key {first_key}"),
        OPEN_END => format!("range [{first_key}, <open ended>"),
        end => format!("range [{first_key}, {})", String::from_utf8_lossy(end)),
    };

    let request = AuthRoleRevokePermissionRequest {
        role: role.clone(),
        key,
        range_end,
    };

    change!(
        session,
        role_revoke_permission,
        request,
        "Permission of {subject} is revoked from role {role}\n"
    )
}

fn missing_for_grant() -> Failure {
    Failure::bad_args(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

fn missing_for_revoke() -> Failure {
    Failure::bad_args(
        "role revoke-permission command requires role name and key [endkey] as its argument",
    )
}

/// Prints the permissions of a role.
pub(crate) fn show_role(
    printer: Printer,
    name: &str,
    role: &AuthRoleGetResponse,
) -> Result<(), Failure> {
    printer.show(
        role,
        || simple_role(name, role),
        |fields| Some(fields_role(fields, role)),
    )
}

fn simple_role(name: &str, role: &AuthRoleGetResponse) -> Vec<u8> {
    let mut out = format!("Role {name}\n").into_bytes();
    for (title, kind) in [("KV Read:\n", Type::Read), ("KV Write:\n", Type::Write)] {
        out.extend(title.bytes());
        if name == ROOT && role.perm.is_empty() {
            out.extend(b"\t[, <open ended>\n");
        }

        let permissions = role.perm.iter();
        for permission in permissions.filter(|p| [kind, Type::Readwrite].contains(&p.perm_type())) {
            out.push(b'\t');
            out.extend(interval(permission));
            out.push(b'\n');
        }
    }

    out
}

fn interval(permission: &Permission) -> Vec<u8> {
    let key = &permission.key;
    let end = &permission.range_end;
    let mut text = match &**end {
        b"" => return key.to_vec(),
        OPEN_END => [b"[", &key[..], b", <open ended>"].concat(),
        end => [b"[", &key[..], b", ", end, b")"].concat(),
    };
    if !key.is_empty() && prefix_end(key) == *end {
        text.extend([b" (prefix ", &key[..], b")"].concat());
    }

    text
}

fn fields_role(fields: Fields, role: &AuthRoleGetResponse) -> Fields {
    let fields = fields.header(role.header.as_ref());
    fields.each(&role.perm, |fields, permission| {
        fields
            // With two spaces, as in etcdctl.
            .line(
                "PermType",
                format_args!(" {}", permission.perm_type().as_str_name()),
            )
            .quoted("Key", &permission.key)
            .quoted("RangeEnd", &permission.range_end)
    })
}
