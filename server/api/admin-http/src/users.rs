//! Routes of users, roles and applications.

use kvorum_admin::{Actor, Admin, access_list, applications, users};
use kvorum_admin_api::access_list::AccessList;
use kvorum_admin_api::applications::{ApplicationsResponse, SetupProgress};
use kvorum_admin_api::queries::AccessQuery;
use kvorum_admin_api::{AccessResponse, Empty, UsersResponse};
use kvorum_member::AdminError;

use crate::web::query::Validate as _;

pub(crate) async fn list_access(
    admin: Admin,
    _: Actor,
    _: Empty,
) -> Result<AccessList, AdminError> {
    Ok(access_list::list(&admin).await)
}

pub(crate) async fn list(
    admin: Admin,
    actor: Actor,
    _: Empty,
) -> Result<UsersResponse, AdminError> {
    users::list(&admin, &actor)
}

pub(crate) async fn access(
    admin: Admin,
    actor: Actor,
    query: AccessQuery,
) -> Result<AccessResponse, AdminError> {
    let (user, range) = query.validate()?;
    users::access(&admin, &actor, user, &range)
}

pub(crate) async fn list_applications(
    admin: Admin,
    _: Actor,
    _: Empty,
) -> Result<ApplicationsResponse, AdminError> {
    Ok(applications::list(admin).await)
}

pub(crate) async fn setup_progress(
    admin: Admin,
    _: Actor,
    _: Empty,
) -> Result<SetupProgress, AdminError> {
    Ok(applications::setup_progress(&admin))
}
