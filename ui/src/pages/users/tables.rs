//! Fetches the tables of the Access page, and adds the actions that end an access.

use kvorum_admin_api::access_list::{AccessCredential, AccessEntry, CredentialKind, HolderKind};
use kvorum_admin_api::{UsersResponse, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::DataTable;
use kvorum_ui_logic::pages::certificates::issued::abbreviate;
use kvorum_ui_logic::pages::users::changes::ROOT;
use kvorum_ui_logic::pages::users::everyone::{Actions, Clock, credentials_of, everyone};
use kvorum_ui_logic::pages::users::tables::{
    authentication, delete_user, edit_user, find_unknown_clients, list_roles, permissions_of,
};

use super::passwords::PASSWORDS;
use super::send_change;
use crate::api;
use crate::pages::applications::forms::delete as delete_application;
use crate::pages::certificates::confirm::CaAction;
use crate::time_zone::offset_ms;

fn clock() -> Clock {
    Clock {
        now_ms: api::now_ms(),
        offset_ms,
    }
}

/// Fetches everyone who can get in, or only one `group`. `own_name` is that of the signed-in user.
pub(super) async fn fetch_everyone(
    group: String,
    own_name: String,
) -> Result<Vec<DataTable>, ApiError> {
    let list = api::get(endpoints::ListAccess).await?;
    let store = api::get(endpoints::ListUsers).await?;
    let status = authentication_status(&store).await;

    let actions = |entry: &AccessEntry| match entry.kind {
        HolderKind::Anonymous if store.auth_enabled => Vec::new(),
        HolderKind::Anonymous => {
            let actions = status.rows.iter().flat_map(|row| &row.actions);
            let enable = actions.map(|(_, dialog)| ("Enable authentication", dialog.clone()));
            enable.collect()
        }
        HolderKind::Host => revoke_each(entry),
        HolderKind::User if entry.is_declared => revoke_each(entry),
        HolderKind::Application if entry.is_declared => {
            let revoke = CaAction::RevokeDeclaredApplication(entry.name.clone());
            Vec::from_iter((!entry.is_revoked).then(|| ("Revoke", revoke.into())))
        }
        HolderKind::Application => vec![("Delete", delete_application(&entry.name))],
        HolderKind::User => {
            let mut actions = edit_user(&store, &entry.name, &own_name, send_change, PASSWORDS);
            // The members' own commands use root's certificates.
            if entry.name != ROOT {
                actions.push(delete_user(&store, &entry.name, send_change));
            }
            actions
        }
    };
    Ok(vec![everyone(&list, &group, clock(), &actions)])
}

/// Fetches the credentials of a name.
pub(super) async fn fetch_credentials(name: String) -> Result<Vec<DataTable>, ApiError> {
    let list = api::get(endpoints::ListAccess).await?;
    Ok(vec![credentials_of(&list, &name, clock(), &revoke)])
}

fn revoke_each(entry: &AccessEntry) -> Actions {
    let credentials = entry.credentials.iter();
    credentials.flat_map(|held| revoke(entry, held)).collect()
}

fn revoke(entry: &AccessEntry, credential: &AccessCredential) -> Actions {
    let action = match (credential.kind, credential.series.clone()) {
        (CredentialKind::Token, _) => CaAction::RevokeToken(credential.id.clone()),
        (CredentialKind::DeclaredKey, Some(serial)) => CaAction::RevokeDeclaredKey {
            serial,
            user: entry.name.clone(),
        },
        (CredentialKind::Certificate, _) => {
            let renewals = entry.credentials.iter();
            let renewals = renewals
                .filter(|other| other.series == credential.series && other.id != credential.id);
            let others = Vec::from_iter(renewals.map(|other| abbreviate(&other.id)));
            CaAction::Revoke {
                serial: credential.id.clone(),
                subject: entry.name.clone(),
                is_member: false,
                with_renewals: !others.is_empty(),
                others,
            }
        }
        _ => return Vec::new(),
    };
    vec![("Revoke", action.into())]
}

/// Fetches the roles and the authentication status.
pub(super) async fn fetch_roles() -> Result<Vec<DataTable>, ApiError> {
    let store = api::get(endpoints::ListUsers).await?;
    let status = authentication_status(&store).await;
    Ok(vec![list_roles(&store, send_change), status])
}

async fn authentication_status(store: &UsersResponse) -> DataTable {
    // The clients that would lose access matter only while roles are not enforced.
    let watching = if store.is_enforced {
        None
    } else {
        api::get(endpoints::ListWatches).await.ok()
    };
    let clients = watching.map(|reports| find_unknown_clients(store, &reports));
    authentication(store, clients, send_change)
}

/// Fetches a role's permissions.
pub(super) async fn fetch_role(name: String) -> Result<Vec<DataTable>, ApiError> {
    Ok(vec![permissions_of(
        &api::get(endpoints::ListUsers).await?,
        &name,
        send_change,
    )])
}
