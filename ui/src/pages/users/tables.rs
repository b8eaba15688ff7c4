//! Fetches the user, role and permission tables.

use kvorum_admin_api::endpoints;
use kvorum_ui_logic::pages::users::tables::{
    authentication, find_unknown_clients, list_roles, list_users, permissions_of,
};

use super::passwords::PASSWORDS;
use super::send_change;
use crate::api;
use crate::components::TablesFuture;

/// Fetches the users, the roles and the authentication status. `own_name` is the signed-in user's.
pub(super) fn fetch_users(own_name: String) -> TablesFuture {
    Box::pin(async move {
        let store = api::get(endpoints::ListUsers).await?;
        // The clients that would lose access matter only while roles are not enforced.
        let watching = if store.is_enforced {
            None
        } else {
            api::get(endpoints::ListWatches).await.ok()
        };
        let clients = watching.map(|reports| find_unknown_clients(&store, &reports));

        Ok(vec![
            list_users(&store, &own_name, send_change, PASSWORDS),
            list_roles(&store, send_change),
            authentication(&store, clients, send_change),
        ])
    })
}

/// Fetches a role's permissions.
pub(super) fn fetch_role(name: String) -> TablesFuture {
    Box::pin(async move {
        Ok(vec![permissions_of(
            &api::get(endpoints::ListUsers).await?,
            &name,
            send_change,
        )])
    })
}
