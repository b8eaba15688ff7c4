//! Notifications page: the channels. What was sent to them is on the Events page.

mod channel_form;

use kvorum_admin_api::endpoints;
use kvorum_admin_api::notifications::{
    ChannelRef, ChannelStatus, DeliveryState, NotificationChannel,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::dialogs::confirm::form::{Form, FormOutcome};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use leptos::prelude::*;

use crate::api;
use crate::components::result_view;
use crate::components::{ConfirmContext, ConfirmDialog, DataTables, PageHeader, PrimaryLink};
use crate::loader::use_loader;
use channel_form::channel_form;

const REFRESH_MS: u32 = 2000;

#[component]
pub(crate) fn NotificationsPage() -> impl IntoView {
    let tables = use_loader(|| (), |()| fetch()).poll(REFRESH_MS);
    let confirm = ConfirmContext::provide();
    confirm.open_on_query("add", || Some(channel_form(None).into()));

    view! {
        <div class="page notifications">
            <PageHeader help="Channels are notified when a health check starts failing and when it resolves.">
                <a class="button" href="/events?kind=alert">"View alerts"</a>
                <PrimaryLink label="Add channel" href="/notifications?add=1"/>
            </PageHeader>
            <DataTables tables confirm filterable=true/>
            <p class="muted">
                "A site that is completely down cannot notify you. To learn of that, send "
                <a href="/manual/notifications#heartbeats" rel="external">"heartbeats"</a>
                " to a monitor elsewhere, with the setting "<code>"health-ping-url"</code>"."
            </p>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    let response = api::get(endpoints::ListNotifications).await?;
    let declared_in = &response.declared_in;
    let channels = DataTable {
            title: "Channels".to_owned(),
            columns: &["Name", "Type", "Destination", "Status"],
            notes: declared_in.iter().map(|source| format!("Declared in {source}. Change them there.")).collect(),
            rows: response.channels.iter().map(|status| channel_row(status, declared_in.is_some())).collect(),
            empty: "No channels. Add a webhook, Slack, ntfy or email channel to learn about problems before they cause an outage.".to_owned(),
        };
    Ok(vec![channels])
}

fn channel_row(status: &ChannelStatus, is_declared: bool) -> TableRow {
    let channel = &status.channel;
    let state = match &status.last {
        None => Cell::Badge("neutral", "Not tested".to_owned(), String::new()),
        Some(last) if last.error.is_empty() => {
            Cell::Badge("good", "Working".to_owned(), String::new())
        }
        Some(last) => {
            let mut note = sentence(&last.error);
            if status.queued > 0 {
                note += &format!(" {} queued.", status.queued);
            }
            match last.state {
                DeliveryState::Delivered => Cell::Badge("warning", "Incomplete".to_owned(), note),
                _ => Cell::Badge("critical", "Failing".to_owned(), note),
            }
        }
    };

    let mut actions = vec![("Test", test_form(channel).into())];
    if !is_declared {
        actions.push(("Edit", channel_form(Some(channel)).into()));
        actions.push(("Delete", delete_confirmation(channel)));
    }

    TableRow {
        id: channel.name.clone(),
        cells: vec![
            Cell::text(&channel.name),
            Cell::text(channel.kind.label()),
            Cell::Code(channel.destination()),
            state,
        ],
        actions,
    }
}

/// Returns the command for a channel. Names contain no characters that are special within quotes.
fn command(verb: &str, name: &str) -> String {
    if name.contains(' ') {
        format!("kvorum notify {verb} '{name}'")
    } else {
        format!("kvorum notify {verb} {name}")
    }
}

fn test_form(channel: &NotificationChannel) -> Form {
    let name = channel.name.clone();
    let command = command("test", &name);
    let send = move |_| {
        let name = name.clone();
        async move {
            api::change(endpoints::TestChannel, ChannelRef { name }).await?;
            Ok(FormOutcome::view(
                "Test notification sent",
                result_view(|| {
                    view! { <p>"The receiver accepted it. Check that it has arrived."</p> }
                        .into_any()
                }),
            ))
        }
    };

    Form::new(
        &format!("Test {}", channel.name),
        "Send test",
        Vec::new(),
        send,
    )
    .text(&format!(
        "Sends a test notification to {}",
        channel.destination()
    ))
    .command(move |_| command.clone())
}

fn delete_confirmation(channel: &NotificationChannel) -> Confirmation {
    let name = channel.name.clone();
    Confirmation::new(
        format!("Delete {name}?"),
        "The channel, its credentials and its queued notifications are deleted.".to_owned(),
        "Delete channel",
        command("remove", &name),
        move || api::change(endpoints::RemoveChannel, ChannelRef { name: name.clone() }),
    )
}
