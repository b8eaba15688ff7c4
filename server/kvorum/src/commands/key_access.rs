//! Flags that give an application access to keys, shared by `connect`, `cert client` and `token create`.

use anyhow::Result;
use clap::{ArgGroup, Args};
use kvorum_admin_api::applications::{ApplicationsResponse, GrantAccessRequest, KeyScope};
use kvorum_admin_api::{Empty, GrantedAccess, UsersResponse};

use super::client::AdminClient;
use super::output::escape::escape_for_terminal;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("keys").args(["prefix", "all_keys"])))]
pub(super) struct KeyAccessArgs {
    /// Grant access to the keys that start with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Grant access to all keys, including compaction, as kube-apiserver needs it
    #[arg(long)]
    all_keys: bool,
    /// Deny writes
    #[arg(long, requires = "keys")]
    pub(super) read_only: bool,
}

impl KeyAccessArgs {
    pub(super) fn keys(&self) -> Option<KeyScope> {
        let prefix = self.prefix.clone().map(KeyScope::Prefix);
        prefix.or(self.all_keys.then_some(KeyScope::All))
    }

    /// Returns `true` if the application has exactly the access that the flags state, or if they state none.
    pub(super) fn is_granted(&self, client: &AdminClient, name: &str) -> Result<bool> {
        let Some(keys) = self.keys() else {
            return Ok(true);
        };
        let access = if self.read_only {
            GrantedAccess::Read
        } else {
            GrantedAccess::ReadWrite
        };

        let ApplicationsResponse { applications, .. } = client.get("/admin/v1/applications")?;
        let found = applications
            .iter()
            .find(|application| application.name == name && application.has_user);
        Ok(found.is_some_and(|application| {
            let granted = application.permissions.iter();
            granted
                .map(|permission| (KeyScope::of(&permission.keys), permission.access))
                .eq([(keys, access)])
        }))
    }

    /// Gives all certificates of `user` the access that the flags state. Warns if the user is left without any.
    pub(super) fn grant(&self, client: &AdminClient, user: &str) -> Result<()> {
        let Some(keys) = self.keys() else {
            return warn_if_without_role(client, user);
        };

        let request = GrantAccessRequest {
            name: user.to_owned(),
            keys,
            read_only: self.read_only,
        };
        let Empty {} = client.post("/admin/v1/applications/grant", &request)?;

        let applications: ApplicationsResponse = client.get("/admin/v1/applications")?;
        if let Some(warning) = applications.auth_warning {
            eprintln!("warning: {}", escape_for_terminal(&warning));
        }
        Ok(())
    }
}

fn warn_if_without_role(client: &AdminClient, name: &str) -> Result<()> {
    let UsersResponse { users, .. } = client.get("/admin/v1/users")?;
    if users
        .iter()
        .any(|user| user.name == name && !user.roles.is_empty())
    {
        return Ok(());
    }

    let advice = if users.iter().any(|user| user.name == name) {
        "`kvorum user grant-role NAME ROLE`"
    } else {
        "`kvorum connect NAME --no-credentials`, and --prefix PREFIX or --all-keys"
    };
    eprintln!(
        "warning: user {} has no role yet; grant it access to keys with {advice}",
        escape_for_terminal(name)
    );
    Ok(())
}
