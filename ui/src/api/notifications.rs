//! Notification requests.

use kvorum_admin_api::Empty;
use kvorum_admin_api::notifications::{
    ChannelRef, NotificationsResponse, SaveChannelRequest, SavedChannel,
};

use super::{ApiError, get, post};

/// Returns the channels and the history.
pub(crate) async fn notifications() -> Result<NotificationsResponse, ApiError> {
    get("/admin/v1/notifications").await
}

/// Adds or replaces a channel.
pub(crate) async fn save_channel(request: &SaveChannelRequest) -> Result<SavedChannel, ApiError> {
    post("/admin/v1/notifications/channels", request).await
}

/// Removes a channel.
pub(crate) async fn remove_channel(name: String) -> Result<Empty, ApiError> {
    post(
        "/admin/v1/notifications/channels/remove",
        &ChannelRef { name },
    )
    .await
}

/// Sends a test notification to a saved channel.
pub(crate) async fn test_channel(name: String) -> Result<Empty, ApiError> {
    post(
        "/admin/v1/notifications/channels/test",
        &ChannelRef { name },
    )
    .await
}

/// Sends a test notification to a channel without saving it.
pub(crate) async fn test_channel_draft(request: &SaveChannelRequest) -> Result<Empty, ApiError> {
    post("/admin/v1/notifications/channels/test-draft", request).await
}
