//! Notification requests.

use kvorum_admin_api::notifications::ChannelRef;
use kvorum_admin_api::{Empty, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Removes a channel.
pub(crate) async fn remove_channel(name: String) -> Result<Empty, ApiError> {
    call(endpoints::RemoveChannel, &ChannelRef { name }).await
}

/// Sends a test notification to a saved channel.
pub(crate) async fn test_channel(name: String) -> Result<Empty, ApiError> {
    call(endpoints::TestChannel, &ChannelRef { name }).await
}
