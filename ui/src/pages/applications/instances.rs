//! Tables of instances, and of the clients that failed before they were identified.

use kvorum_admin_api::instances::{
    DismissInstanceRequest, Instance, InstanceState, UnidentifiedClient, describe_age,
};
use kvorum_admin_api::{endpoints, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::certificates::issued::abbreviate;
use kvorum_ui_logic::text::bytes::shell_word;

use crate::api;

const COLUMNS: &[&str] = &[
    "Instance",
    "Status",
    "Certificate",
    "Requests/s",
    "Watchers",
    "Last success",
    "Last error",
];

/// Returns the table of an application's instances.
pub(super) fn of_application(instances: &[Instance]) -> DataTable {
    DataTable {
        title: "Instances".to_owned(),
        columns: COLUMNS,
        rows: instances.iter().map(|one| row(one, "")).collect(),
        empty: "No running member has identified a client of this application in the last day."
            .to_owned(),
        ..DataTable::default()
    }
}

/// Returns the table of the instances that belong to no application.
pub(super) fn of_other_users(instances: &[Instance]) -> DataTable {
    DataTable {
        title: "Errors of other users".to_owned(),
        columns: COLUMNS,
        rows: instances.iter().map(|one| row(one, &one.user)).collect(),
        ..DataTable::default()
    }
}

fn ago(unix_ms: i64) -> String {
    const JUST_NOW_MS: i64 = 10_000;

    let now_ms = api::now_ms().cast_signed();
    if now_ms - unix_ms < JUST_NOW_MS {
        "just now".to_owned()
    } else {
        format!("{} ago", describe_age(unix_ms, now_ms))
    }
}

fn row(instance: &Instance, user: &str) -> TableRow {
    let level = match instance.state {
        _ if instance.needs_attention() => "critical",
        InstanceState::Working => "good",
        _ => "neutral",
    };
    let state = instance.describe_state(api::now_ms().cast_signed());

    let certificate = match &instance.certificate {
        Some(serial) => Cell::Abbreviated(abbreviate(serial), serial.clone()),
        None => Cell::text("–"),
    };
    let last_success = match instance.last_success_unix_ms {
        Some(unix_ms) => Cell::text(ago(unix_ms)).sorted_by(unix_ms as f64),
        None => Cell::text("–").sorted_by(0.0),
    };
    let last_error = instance.last_error.as_ref().map(|error| {
        // No period follows, because it would read as part of a key.
        let mut text = error.describe();
        if let Some(first) = text.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        Cell::Remark(instance.needs_attention(), text, ago(error.unix_ms))
    });

    let action = instance.failure.map(|failure| {
        if failure.is_dismissed {
            ("Restore warning", restore(instance))
        } else {
            ("Dismiss", dismiss(instance).into())
        }
    });
    let serial = instance.certificate.as_deref().unwrap_or("password");
    TableRow {
        id: format!("{} at {} with {serial}", instance.user, instance.address),
        cells: vec![
            Cell::Text(instance.address.clone(), user.to_owned()),
            Cell::Badge(level, state, String::new()),
            certificate,
            Cell::text(format::rate(instance.requests_per_s)).sorted_by(instance.requests_per_s),
            Cell::text(format::count(instance.watchers)).sorted_by(instance.watchers as f64),
            last_success,
            last_error.unwrap_or(Cell::text("")),
        ],
        actions: Vec::from_iter(action),
    }
}

fn request(instance: &Instance, is_dismissed: bool) -> DismissInstanceRequest {
    DismissInstanceRequest {
        name: instance.user.clone(),
        address: Some(instance.address.clone()),
        certificate: instance.certificate.clone(),
        is_dismissed,
    }
}

fn dismiss(instance: &Instance) -> Form {
    let scopes = [
        ("instance", "This instance"),
        ("certificate", "This certificate, at any address"),
    ];
    let scope = || FormField::select("scope", "Dismiss for", &scopes);
    let fields = Vec::from_iter(instance.certificate.is_some().then(scope));

    let whole = request(instance, true);
    let request = move |values: &FormValues| {
        let mut request = whole.clone();
        request
            .address
            .take_if(|_| values.get("scope") == "certificate");
        request
    };
    let command = {
        let request = request.clone();
        move |values: &FormValues| command(&request(values))
    };

    let title = format!("Dismiss the warning about {}?", instance.address);
    Form::new(&title, "Dismiss", fields, move |values| {
        let request = request(&values);
        async move {
            api::call(endpoints::DismissInstance, &request).await?;
            Ok(FormOutcome::Close)
        }
    })
    .text("The instance is still rejected, and stays in this table. Other instances still raise a warning, and so does this one if it works and then fails again.")
    .command(command)
}

fn command(request: &DismissInstanceRequest) -> String {
    let flag = |name: &str, value: &Option<String>| {
        let flag = value.as_ref().map(|value| format!(" --{name} {value}"));
        flag.unwrap_or_default()
    };
    format!(
        "kvorum app dismiss {}{}{}",
        shell_word(request.name.as_bytes()),
        flag("address", &request.address),
        flag("certificate", &request.certificate),
    )
}

fn restore(instance: &Instance) -> Confirmation {
    let request = request(instance, false);
    Confirmation::new(
        format!("Restore the warning about {}?", instance.address),
        "If it was dismissed for the certificate, it is restored for all addresses that present it.".to_owned(),
        "Restore",
        String::new(),
        move || api::change(endpoints::DismissInstance, request.clone()),
    )
    .non_destructive()
}

pub(super) fn unidentified(clients: &[UnidentifiedClient]) -> DataTable {
    let row = |client: &UnidentifiedClient| {
        let (reason, advice) = client.reason.describe();
        TableRow {
            id: format!("{} {reason}", client.address),
            cells: vec![
                Cell::text(client.address.clone()),
                Cell::Remark(false, format!("{reason}."), advice.to_owned()),
                Cell::text(format::count(client.count)).sorted_by(client.count as f64),
                Cell::text(ago(client.last_unix_ms)).sorted_by(client.last_unix_ms as f64),
            ],
            actions: Vec::new(),
        }
    };

    // By address, so that the rows of clients that keep trying do not change places.
    let mut rows: Vec<_> = clients.iter().map(row).collect();
    rows.sort_by(|one, other| one.id.cmp(&other.id));
    DataTable {
        title: "Rejected before they were identified".to_owned(),
        columns: &["From", "Reason", "Attempts", "Last"],
        rows,
        ..DataTable::default()
    }
}
