//! Routes of the Notifications page.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::notifications::{
    ChannelRef, ChannelStatus, Delivery, DeliveryState, Notification, NotificationChannel,
    NotificationsResponse, SaveChannelRequest,
};
use kvorum_admin_api::settings::{NOTIFICATION_CHANNELS, NOTIFICATION_SECRETS, SettingChanges};
use kvorum_admin_api::{Empty, ErrorCode};
use kvorum_member::ConnectionInfo;
use kvorum_notify::{ChannelError, Channels, deliver};
use kvorum_proto::AuditOperation;

use super::context;
use crate::audit_record::{AuditRecord, record, run_to_completion};
use crate::error::ApiError;
use crate::login::{Caller, JsonBody};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::error::StoreError;
use crate::time::unix_ms;
use crate::web::response::json_response;

const NO_SEAL_KEY: &str = "Slack and ntfy URLs, URL queries, tokens and passwords are credentials, which only clusters \
    with kvorum's own CA can store; use a webhook without a token or query, or email without a login";

impl From<ChannelError> for ApiError {
    fn from(error: ChannelError) -> Self {
        let code = match error {
            ChannelError::NotFound(_) => ErrorCode::NotFound,
            ChannelError::Exists(_) => ErrorCode::Conflict,
            _ => ErrorCode::Unprocessable,
        };
        Self::new(code, error.to_string())
    }
}

/// Returns the channels and the history. Needs no quorum.
pub(crate) async fn list(State(console): ConsoleStateExt) -> Result<Response, ApiError> {
    let channels = context::channels(&console.member.settings().view())?;
    let history: Vec<Notification> = {
        let notifier = console.notifications.notifier();
        notifier.view().notifications().rev().cloned().collect()
    };

    let status = |channel: &NotificationChannel| {
        let deliveries = history
            .iter()
            .flat_map(|notification| &notification.deliveries);
        let deliveries = deliveries.filter(|delivery| delivery.channel == channel.name);
        let queued = deliveries
            .clone()
            .filter(|delivery| delivery.state.is_queued());
        let attempted = deliveries.filter(|delivery| delivery.state != DeliveryState::Pending);

        // Retries do not update the time, so a notification that is still stuck outranks newer results.
        let last = attempted.max_by_key(|delivery| (delivery.state.is_queued(), delivery.unix_ms));
        ChannelStatus {
            channel: channel.clone(),
            last: last.cloned(),
            queued: queued.count() as u64,
        }
    };
    let channels = channels.list().iter().map(status).collect();
    Ok(json_response(&NotificationsResponse { channels, history }))
}

pub(crate) async fn save(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<SaveChannelRequest>,
) -> Result<Response, ApiError> {
    change(&console, &caller, &peer, |channels| channels.save(request)).await
}

pub(crate) async fn remove(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(ChannelRef { name }): JsonBody<ChannelRef>,
) -> Result<Response, ApiError> {
    change(&console, &caller, &peer, |channels| channels.remove(&name)).await
}

/// Edits the channels, and writes the settings that differ afterward.
async fn change(
    console: &Arc<ConsoleState>,
    caller: &Caller,
    peer: &ConnectionInfo,
    edit: impl FnOnce(&mut Channels) -> Result<(), ChannelError>,
) -> Result<Response, ApiError> {
    let _editing = console.notifications.editing().lock().await;
    console
        .member
        .read_barrier()
        .await
        .map_err(StoreError::from)?;

    let settings = console.member.settings();
    let old = context::channels(&settings.view())?;
    let mut new = old.clone();
    edit(&mut new)?;

    let mut changes = SettingChanges::default();
    changes
        .0
        .insert(NOTIFICATION_CHANNELS.to_owned(), new.channels_setting());
    let secrets = new.secrets_setting();
    if secrets != old.secrets_setting() {
        if !settings.can_store_secrets() {
            return Err(ApiError::new(ErrorCode::Conflict, NO_SEAL_KEY));
        }
        changes.0.insert(NOTIFICATION_SECRETS.to_owned(), secrets);
    }

    crate::settings::update(console, caller, peer, changes).await?;
    Ok(json_response(&Empty {}))
}

/// Sends a test to a saved channel, and adds it to the history.
pub(crate) async fn test(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(ChannelRef { name }): JsonBody<ChannelRef>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let channels = context::channels(&console.member.settings().view())?;
        let (notification, result) = send_test(&console, &caller, &peer, &channels, &name).await?;
        console.notifications.notifier().add_test(notification);
        result
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Sends a test to a channel as it would be after saving it.
pub(crate) async fn test_draft(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<SaveChannelRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let name = request.name.clone();
        let mut channels = context::channels(&console.member.settings().view())?;
        channels.save(request)?;
        send_test(&console, &caller, &peer, &channels, &name)
            .await?
            .1
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Sends a test from this member and audits it. Returns the notification and the result of its delivery.
async fn send_test(
    console: &ConsoleState,
    caller: &Caller,
    peer: &ConnectionInfo,
    channels: &Channels,
    name: &str,
) -> Result<(Notification, Result<(), ApiError>), ApiError> {
    let target = channels.target(name)?;
    let mut notification = Notification {
        id: context::new_id(),
        unix_ms: unix_ms(),
        member: console.member.identity().name.clone(),
        changes: Vec::new(),
        deliveries: Vec::new(),
    };
    let result = deliver(&target, &context::origin(console), &notification).await;

    let error = result.as_ref().err().map(ToString::to_string);
    notification.deliveries.push(Delivery {
        channel: name.to_owned(),
        state: if result.is_ok() {
            DeliveryState::Delivered
        } else {
            DeliveryState::Failed
        },
        unix_ms: unix_ms(),
        error: error.unwrap_or_default(),
    });

    let result = result.map_err(|error| ApiError::unprocessable(format!("test failed: {error}")));
    let attempt = AuditRecord {
        operation: AuditOperation::NotificationChannelTested,
        detail: format!("{name}: {}", target.destination()),
    };
    record(&console.gate, caller, peer, attempt, &result).await?;
    Ok((notification, result))
}
