//! Flags that give an application access to keys.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use kvorum_admin_api::KUBERNETES_PREFIX;
use kvorum_admin_api::applications::{
    GrantAccessRequest, KeyScope, Prefixes, ROLE_PREFIX, UpdateAccessRequest, describe_keys,
};
use kvorum_admin_api::{Empty, GrantedAccess, JoinTokenRole, UsersResponse, endpoints};
use kvorum_core::auth::{ROOT_ROLE, ROOT_USER};

use super::find;
use crate::client::{AdminClient, EndpointArgs};
use crate::credentials::Holder;
use crate::output::escape::escape_for_terminal;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keys").args(["prefix", "all_keys"]).conflicts_with("token")))]
pub(super) struct AccessArgs {
    /// Grant access to the keys that start with this prefix; may be repeated
    #[arg(long)]
    prefix: Vec<String>,
    /// Grant access to all keys, including compaction
    #[arg(long)]
    all_keys: bool,
    /// Deny writes
    #[arg(long, requires = "keys")]
    pub(super) read_only: bool,
}

impl AccessArgs {
    pub(super) fn keys(&self) -> Option<KeyScope> {
        scope(&self.prefix, self.all_keys)
    }

    /// Fails if the application lacks exactly the requested access.
    pub(super) fn check_keys(&self, client: &AdminClient, name: &str) -> Result<()> {
        let Some(keys) = self.keys() else {
            return Ok(());
        };
        let access = if self.read_only {
            GrantedAccess::Read
        } else {
            GrantedAccess::ReadWrite
        };

        let found = find(client, name)?.filter(|application| application.has_user);
        let granted = found.iter().flat_map(|found| &found.permissions);
        let all_keys = ["all keys".to_owned()];
        let wanted: BTreeSet<_> = keys
            .prefixes()
            .unwrap_or(&all_keys)
            .iter()
            .cloned()
            .collect();
        let described = granted
            .clone()
            .map(|permission| describe_keys(&permission.keys));
        ensure!(
            described.collect::<BTreeSet<_>>() == wanted
                && granted
                    .into_iter()
                    .all(|permission| permission.access == access),
            "the application is missing or has different access; see `kvorum app list`, and change it with `kvorum app update`"
        );
        Ok(())
    }
}

fn scope(prefixes: &[String], all_keys: bool) -> Option<KeyScope> {
    if prefixes.is_empty() {
        all_keys.then_some(KeyScope::All)
    } else {
        Some(KeyScope::Prefix(Prefixes::Many(prefixes.to_vec())))
    }
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keys").args(["prefix", "all_keys"]).required(true)))]
pub(crate) struct UpdateArgs {
    /// Name of the application
    name: String,
    /// Prefix that the application may access; may be repeated. The list replaces the current prefixes, so include
    /// those to keep
    #[arg(long)]
    prefix: Vec<String>,
    /// Grant access to all keys
    #[arg(long)]
    all_keys: bool,
    /// Deny writes from now on
    #[arg(long)]
    read_only: bool,
    /// Allow writes from now on
    #[arg(long, conflicts_with = "read_only")]
    read_write: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl UpdateArgs {
    pub(super) fn run(self) -> Result<String> {
        let request = UpdateAccessRequest {
            keys: scope(&self.prefix, self.all_keys).expect("clap requires one of the flags"),
            read_only: (self.read_only || self.read_write).then_some(self.read_only),
            name: self.name,
        };

        let client = self.cluster.client()?;
        let Empty {} = client.call(endpoints::UpdateApplicationAccess, &request)?;
        Ok(super::list::access_table(
            find(&client, &request.name)?.as_slice(),
        ))
    }
}

/// Fails unless the user exists. A certificate without access flags has the roles of its user.
fn require_user(client: &AdminClient, name: &str) -> Result<()> {
    let UsersResponse { users, .. } = client.get(endpoints::ListUsers)?;
    let user = users.iter().find(|user| user.name == name).with_context(|| {
        format!(
            "a new application needs access to keys\nAdd --prefix /{name}/, another prefix, or --all-keys. To manage its \
             roles yourself, first run `kvorum user add {name} --no-password`"
        )
    })?;

    if name == ROOT_USER || user.roles.iter().any(|role| role == ROOT_ROLE) {
        eprintln!("warning: through the root role, this certificate has an administrator's rights");
    } else if !user.roles.contains(&format!("{ROLE_PREFIX}{name}")) {
        let roles = escape_for_terminal(&format!("{:?}", user.roles));
        eprintln!(
            "note: {name} is a user and not an application, so this certificate has its roles: {roles}"
        );
    }
    Ok(())
}

impl Holder for AccessArgs {
    const ROLE: JoinTokenRole = JoinTokenRole::Client;
    const COMMAND: &str = "app";

    fn grant(&self, client: &AdminClient, name: &str) -> Result<()> {
        let Some(keys) = self.keys() else {
            return require_user(client, name);
        };

        let request = GrantAccessRequest {
            name: name.to_owned(),
            keys,
            read_only: self.read_only,
        };
        let Empty {} = client.call(endpoints::GrantApplicationAccess, &request)?;
        Ok(())
    }

    fn check(&self, client: &AdminClient, name: &str) -> Result<()> {
        self.check_keys(client, name)
    }

    fn suits_kubernetes(&self) -> bool {
        let covers_objects = |prefix: &String| prefix.as_bytes() == KUBERNETES_PREFIX;
        (self.all_keys || self.prefix.iter().any(covers_objects)) && !self.read_only
    }
}
