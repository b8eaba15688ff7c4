//! Lists, edits and tests the notification channels.

use std::time::Duration;

use kvorum_admin_api::health::HealthCheck;
use kvorum_admin_api::notifications::{
    Delivery, DeliveryState, Notification, NotificationsResponse, SaveChannelRequest, SavedChannel,
};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_member::AdminError;
use kvorum_notify::{ChannelError, Channels, Outcome, channel_statuses, deliver, delivery_checks};
use kvorum_proto::AuditOperation;
use kvorum_settings::{NOTIFICATION_CHANNELS, NOTIFICATION_SECRETS};
use kvorum_types::Timestamp;

use super::context;
use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;

/// A person waits for a test, so it does not get all the time that SMTP allows.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);

const NO_CLUSTER_KEY: &str = "Slack and ntfy URLs, URL queries, tokens and passwords are credentials, which only clusters \
    with kvorum's own CA can store; use a webhook without a token or query, or email without a login";

/// Returns the channels and the history. Needs no quorum.
pub async fn list(admin: &Admin) -> Result<NotificationsResponse, AdminError> {
    let channels = load(admin).await?;
    let mut history = history(admin);
    let channels = channel_statuses(&channels, &history);
    for notification in &mut history {
        for delivery in &mut notification.deliveries {
            delivery.settings_checksum = None;
        }
    }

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

async fn load(admin: &Admin) -> Result<Channels, AdminError> {
    context::channels(&admin.member.settings().view_with_secrets().await)
}

/// Returns a failing check for each channel that notifications do not reach.
pub(crate) fn health_checks(admin: &Admin) -> Vec<HealthCheck> {
    let settings = admin.member.settings().view();
    match context::channels(&settings) {
        Ok(channels) => delivery_checks(&channels, &history(admin), Timestamp::now()),
        Err(_) => Vec::new(),
    }
}

/// Returns the recent notifications, newest first.
fn history(admin: &Admin) -> Vec<Notification> {
    let notifier = admin.process.notifications.notifier();
    notifier.view().notifications().rev().cloned().collect()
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
    let old = load(admin).await?;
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
        let channels = load(&admin).await?;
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
        let mut channels = load(&admin).await?;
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
    let origin = context::origin(admin);
    let sending = deliver(&target, &origin, &notification, &[]);
    let outcome = match tokio::time::timeout(TEST_TIMEOUT, sending).await {
        Ok(result) => result.map_or_else(Outcome::from, |()| Outcome::Delivered),
        Err(_) => Outcome::Unavailable(format!("no reply within {} s", TEST_TIMEOUT.as_secs())),
    };

    let (state, error) = match outcome {
        Outcome::Delivered => (DeliveryState::Delivered, None),
        Outcome::Partial { error, .. } => (DeliveryState::Delivered, Some(error)),
        Outcome::Unavailable(error) | Outcome::Throttled(error, _) | Outcome::Rejected(error) => {
            (DeliveryState::Failed, Some(error))
        }
    };
    notification.deliveries.push(Delivery {
        channel: name.to_owned(),
        state,
        unix_ms: Timestamp::now().unsigned_ms(),
        error: error.clone().unwrap_or_default(),
        settings_checksum: Some(channels.checksum(name)),
    });

    let result = match error {
        Some(error) => Err(AdminError::unprocessable(format!("test failed: {error}"))),
        None => Ok(()),
    };
    let attempt = AuditRecord {
        operation: AuditOperation::NotificationChannelTested,
        detail: format!("{name}: {}", target.destination()),
    };
    actor.record(&admin.member, attempt, &result).await;
    Ok((notification, result))
}
