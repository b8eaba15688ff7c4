//! Lists, edits and tests the notification channels.

use kvorum_admin_api::notifications::{
    ChannelStatus, Delivery, DeliveryState, Notification, NotificationChannel,
    NotificationsResponse, SaveChannelRequest, SavedChannel,
};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_member::AdminError;
use kvorum_notify::{ChannelError, Channels, deliver};
use kvorum_proto::AuditOperation;
use kvorum_settings::{NOTIFICATION_CHANNELS, NOTIFICATION_SECRETS};
use kvorum_types::Timestamp;

use super::context;
use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;

const NO_CLUSTER_KEY: &str = "Slack and ntfy URLs, URL queries, tokens and passwords are credentials, which only clusters \
    with kvorum's own CA can store; use a webhook without a token or query, or email without a login";

/// Returns the channels and the history. Needs no quorum.
pub fn list(admin: &Admin) -> Result<NotificationsResponse, AdminError> {
    let channels = context::channels(&admin.member.settings().view())?;
    let history: Vec<Notification> = {
        let notifier = admin.process.notifications.notifier();
        notifier.view().notifications().rev().cloned().collect()
    };

    let status = |channel: &NotificationChannel| {
        let deliveries = history
            .iter()
            .flat_map(|notification| &notification.deliveries)
            .filter(|delivery| delivery.channel == channel.name);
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
    let declared_in = admin
        .member
        .settings()
        .view()
        .local_source(NOTIFICATION_CHANNELS);
    Ok(NotificationsResponse {
        channels,
        declared_in,
        history,
    })
}

/// Adds or replaces a channel.
pub async fn save(
    admin: &Admin,
    actor: &Actor,
    request: SaveChannelRequest,
) -> Result<SavedChannel, AdminError> {
    let can_seal = admin.member.settings().can_store_secrets();
    let is_changed = change(admin, actor, |channels| channels.save(request, can_seal)).await?;
    Ok(SavedChannel { is_changed })
}

/// Removes a channel with its credentials.
pub async fn remove(admin: &Admin, actor: &Actor, name: &str) -> Result<(), AdminError> {
    change(admin, actor, |channels| channels.remove(name))
        .await
        .map(drop)
}

/// Edits the channels, and writes the settings that differ afterward. Returns `false` if none does.
async fn change(
    admin: &Admin,
    actor: &Actor,
    edit: impl FnOnce(&mut Channels) -> Result<(), ChannelError>,
) -> Result<bool, AdminError> {
    if let Some(source) = admin
        .member
        .settings()
        .view()
        .local_source(NOTIFICATION_CHANNELS)
    {
        let text = format!(
            "the channels are declared in {source}: change them there on all hosts, and reload the service"
        );
        return Err(AdminError::conflict(text));
    }

    let _editing = admin.process.notifications.editing().lock().await;
    admin.member.read_barrier().await?;

    let settings = admin.member.settings();
    let old = context::channels(&settings.view())?;
    let mut new = old.clone();
    edit(&mut new).map_err(context::explain)?;
    if new == old {
        return Ok(false);
    }

    let mut changes = SettingChanges::default();
    changes
        .0
        .insert(NOTIFICATION_CHANNELS.to_owned(), new.channels_setting());
    let secrets = new.secrets_setting();
    if secrets != old.secrets_setting() {
        if !settings.can_store_secrets() {
            return Err(AdminError::conflict(NO_CLUSTER_KEY));
        }
        changes.0.insert(NOTIFICATION_SECRETS.to_owned(), secrets);
    }

    crate::settings::update(admin, actor, changes).await?;
    Ok(true)
}

/// Sends a test to a saved channel, and adds it to the history.
pub async fn test(admin: Admin, actor: Actor, name: String) -> Result<(), AdminError> {
    run_to_completion(async move {
        let channels = context::channels(&admin.member.settings().view())?;
        let (notification, result) = send_test(&admin, &actor, &channels, &name).await?;
        admin
            .process
            .notifications
            .notifier()
            .add_test(notification);
        result
    })
    .await
}

/// Sends a test to a channel as it would be after saving it.
pub async fn test_draft(
    admin: Admin,
    actor: Actor,
    request: SaveChannelRequest,
) -> Result<(), AdminError> {
    run_to_completion(async move {
        let name = request.name.clone();
        let mut channels = context::channels(&admin.member.settings().view())?;
        channels.save(request, true).map_err(context::explain)?;
        send_test(&admin, &actor, &channels, &name).await?.1
    })
    .await
}

/// Sends a test from this member and audits it. Returns the notification and the result of its delivery.
async fn send_test(
    admin: &Admin,
    actor: &Actor,
    channels: &Channels,
    name: &str,
) -> Result<(Notification, Result<(), AdminError>), AdminError> {
    let target = channels.target(name).map_err(context::explain)?;
    let mut notification = Notification {
        id: context::new_id(),
        unix_ms: Timestamp::now().unsigned_ms(),
        member: admin.member.identity().name.clone(),
        changes: Vec::new(),
        deliveries: Vec::new(),
    };
    let result = deliver(&target, &context::origin(admin), &notification).await;

    let error = result.as_ref().err().map(ToString::to_string);
    notification.deliveries.push(Delivery {
        channel: name.to_owned(),
        state: if result.is_ok() {
            DeliveryState::Delivered
        } else {
            DeliveryState::Failed
        },
        unix_ms: Timestamp::now().unsigned_ms(),
        error: error.unwrap_or_default(),
    });

    let result = result.map_err(|error| AdminError::unprocessable(format!("test failed: {error}")));
    let attempt = AuditRecord {
        operation: AuditOperation::NotificationChannelTested,
        detail: format!("{name}: {}", target.destination()),
    };
    actor.record(&admin.member, attempt, &result).await;
    Ok((notification, result))
}
