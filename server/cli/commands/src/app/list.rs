//! The output of `kvorum app list`.

use kvorum_admin_api::applications::{Application, ApplicationsResponse};
use kvorum_admin_api::instances::{Instance, UnidentifiedClient, describe_age};
use kvorum_admin_api::{GrantedAccess, format};
use kvorum_types::Timestamp;

use crate::advice;
use crate::cert::state_name;
use crate::output::escape::escape_for_terminal;
use crate::output::report::table;

/// Describes all applications, and the clients that have had an error.
pub(super) fn describe(response: &ApplicationsResponse) -> String {
    let applications = &response.applications;
    let summary = if applications.is_empty() {
        advice::complete(
            "No applications. Create one with `kvorum app add NAME --prefix PREFIX`.\n",
        )
    } else {
        summary(applications, response)
    };

    let instances = applications.iter();
    let instances = instances.flat_map(|application| &application.activity.instances);
    let instances = instances.chain(&response.other_instances);
    let errors = instances_table(
        &advice::complete(
            "Instances with errors (`kvorum app list NAME` shows all of an application)",
        ),
        &Vec::from_iter(instances.filter(|instance| instance.last_error.is_some())),
    );
    let unidentified = unidentified_table(&response.unidentified);
    format!("{summary}{errors}{unidentified}")
}

/// Describes one application with its instances and certificates.
pub(super) fn describe_one(application: &Application, response: &ApplicationsResponse) -> String {
    let summary = summary(std::slice::from_ref(application), response);
    let instances = Vec::from_iter(&application.activity.instances);
    let instances = instances_table("Instances of the last day", &instances);
    let certificates = certificates_table(application);
    let unidentified = unidentified_table(&response.unidentified);
    format!("{summary}{instances}{certificates}{unidentified}")
}

fn summary(applications: &[Application], response: &ApplicationsResponse) -> String {
    let activity = table(
        [
            "NAME",
            "STATUS",
            "REQUESTS/S",
            "WATCHERS",
            "LEASES",
            "STORAGE",
        ],
        applications.iter().map(activity_row),
    );
    let missing = match response.unreachable_members.join(", ") {
        names if names.is_empty() => names,
        names => format!("No data from {}.\n", escape_for_terminal(&names)),
    };

    format!("{activity}{missing}\n{}", access_table(applications))
}

pub(super) fn access_table(applications: &[Application]) -> String {
    let header = ["NAME", "ACCESS", "KEYS", "CREDENTIALS"];
    table(header, applications.iter().map(access_row))
}

fn activity_row(application: &Application) -> [String; 6] {
    let activity = &application.activity;
    [
        application.name.clone(),
        activity.describe_status(Timestamp::now().unix_ms()),
        format::rate(activity.requests_per_s),
        format::count(activity.watchers),
        format::count(activity.leases),
        activity
            .storage_bytes
            .map(format::bytes)
            .unwrap_or_default(),
    ]
}

fn certificates_table(application: &Application) -> String {
    let certificates = &application.activity.certificates;
    if certificates.is_empty() {
        return String::new();
    }

    let rows = certificates.iter().map(|used| {
        let last_used = used.last_used_unix_s.map(Timestamp::from_unix_s);
        [
            used.certificate.serial.clone(),
            state_name(&used.certificate).to_owned(),
            format::count(used.connections),
            last_used.map(|time| time.to_string()).unwrap_or_default(),
        ]
    });
    let header = ["CERTIFICATE", "STATUS", "CONNECTIONS", "LAST SEEN"];
    format!("\n{}", table(header, rows))
}

/// Returns the table, followed by advice for the instances that need it.
fn instances_table(title: &str, instances: &[&Instance]) -> String {
    if instances.is_empty() {
        return String::new();
    }

    let now_ms = Timestamp::now().unix_ms();
    let ago = |unix_ms| format!("{} ago", describe_age(unix_ms, now_ms));
    let rows = instances.iter().map(|instance| {
        let error = instance.last_error.as_ref();
        let error = error.map(|error| format!("{}, {}", error.describe(), ago(error.unix_ms)));
        [
            instance.user.clone(),
            instance.address.clone(),
            instance.describe_state(now_ms),
            instance.certificate.clone().unwrap_or_default(),
            format::rate(instance.requests_per_s),
            format::count(instance.watchers),
            instance.last_success_unix_ms.map(ago).unwrap_or_default(),
            error.unwrap_or_default(),
        ]
    });
    let header = [
        "NAME",
        "ADDRESS",
        "STATUS",
        "CERTIFICATE",
        "REQUESTS/S",
        "WATCHERS",
        "LAST SUCCESS",
        "LAST ERROR",
    ];

    let mut text = format!("\n{title}:\n{}", table(header, rows));
    for (instance, advice) in Instance::advice(instances.iter().copied()) {
        let name = escape_for_terminal(&instance.user);
        text += &format!("{name} at {}: {advice}\n", instance.address);
    }
    text
}

fn unidentified_table(clients: &[UnidentifiedClient]) -> String {
    if clients.is_empty() {
        return String::new();
    }

    let now_ms = Timestamp::now().unix_ms();
    let rows = clients.iter().map(|client| {
        let (reason, advice) = client.reason.describe();
        [
            client.address.clone(),
            format::count(client.count),
            format!("{} ago", describe_age(client.last_unix_ms, now_ms)),
            format!("{reason}. {advice}"),
        ]
    });
    let table = table(["FROM", "ATTEMPTS", "LAST", "REASON"], rows);
    format!("\nRejected before they were identified:\n{table}")
}

const fn access_name(access: GrantedAccess) -> &'static str {
    match access {
        GrantedAccess::Read => "read",
        GrantedAccess::Write => "write",
        GrantedAccess::ReadWrite => "readwrite",
    }
}

fn access_row(application: &Application) -> [String; 4] {
    let effective = application.effective_access().into_iter();
    let (keys, mut access): (Vec<_>, Vec<_>) = effective
        .map(|(keys, access)| (keys, access_name(access)))
        .unzip();
    if access.iter().all(|other| *other == access[0]) {
        access.truncate(1);
    }

    let credentials = match application.expires_unix_s.map(Timestamp::from_unix_s) {
        _ if !application.has_user => "incomplete".to_owned(),
        _ if application.has_password => "password".to_owned(),
        Some(end) if end < Timestamp::now().whole_second() => {
            format!("certificate expired {end}")
        }
        Some(end) => format!("certificate, access until {end}"),
        None => "no certificate".to_owned(),
    };
    [
        application.name.clone(),
        access.join(", "),
        keys.join(", "),
        credentials,
    ]
}
