//! What a delivery needs from the member: channels, the cluster's name and an ID.

use kvorum_admin_api::ErrorCode;
use kvorum_member::AdminError;
use kvorum_member::settings::SettingsView;
use kvorum_notify::{ChannelError, Channels, Origin};
use kvorum_settings::{NOTIFICATION_CHANNELS, NOTIFICATION_SECRETS};
use kvorum_types::Timestamp;

use crate::context::Admin;

pub(super) fn channels(settings: &SettingsView) -> Result<Channels, AdminError> {
    Channels::parse(
        settings.get(NOTIFICATION_CHANNELS).as_deref(),
        settings.get(NOTIFICATION_SECRETS).as_deref(),
    )
    .map_err(explain)
}

pub(super) fn explain(error: ChannelError) -> AdminError {
    let code = match error {
        ChannelError::NotFound(_) => ErrorCode::NotFound,
        ChannelError::Exists(_) => ErrorCode::Conflict,
        _ => ErrorCode::Unprocessable,
    };
    AdminError::new(code, error.to_string())
}

pub(super) fn origin(admin: &Admin) -> Origin {
    let identity = admin.overview().identity;
    Origin {
        cluster_name: identity.cluster_name,
        cluster_id: identity.cluster_id,
        console_url: admin.process.login_url.clone(),
    }
}

/// Returns a new notification ID.
pub(super) fn new_id() -> String {
    format!(
        "{:016x}",
        getrandom::u64().unwrap_or_else(|_| Timestamp::now().unsigned_ms())
    )
}
