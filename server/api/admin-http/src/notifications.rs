//! Routes of the notification channels.

use kvorum_admin::{Actor, Admin, notifications};
use kvorum_admin_api::Empty;
use kvorum_admin_api::notifications::{
    ChannelRef, NotificationsResponse, SaveChannelRequest, SavedChannel,
};
use kvorum_member::AdminError;

use crate::call::Call;

pub(crate) async fn list(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<NotificationsResponse, AdminError> {
    notifications::list(&console.admin).await
}

pub(crate) async fn save(
    admin: Admin,
    actor: Actor,
    request: SaveChannelRequest,
) -> Result<SavedChannel, AdminError> {
    notifications::save(&admin, &actor, request).await
}

pub(crate) async fn remove(
    admin: Admin,
    actor: Actor,
    request: ChannelRef,
) -> Result<(), AdminError> {
    notifications::remove(&admin, &actor, &request.name).await
}

pub(crate) async fn test(
    admin: Admin,
    actor: Actor,
    request: ChannelRef,
) -> Result<(), AdminError> {
    notifications::test(admin, actor, request.name).await
}
