//! The output of `kvorum app list`.

use kvorum_admin_api::applications::{Application, ApplicationsResponse};
use kvorum_admin_api::{GrantedAccess, format};
use kvorum_types::Timestamp;

use crate::cert::state_name;
use crate::output::escape::escape_for_terminal;
use crate::output::report::table;

pub(super) fn describe(response: &ApplicationsResponse) -> String {
    let applications = &response.applications;
    if applications.is_empty() && response.denials().next().is_none() {
        return "No applications. Create one with `kvorum app add NAME --prefix PREFIX`.\n"
            .to_owned();
    }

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

    let access = access_table(applications);
    let certificates = certificates_table(applications);
    let denials = denials_table(response);
    format!("{activity}{missing}\n{access}{certificates}{denials}")
}

pub(super) fn access_table(applications: &[Application]) -> String {
    let header = ["NAME", "ACCESS", "KEYS", "CREDENTIALS"];
    table(header, applications.iter().map(access_row))
}

fn activity_row(application: &Application) -> [String; 6] {
    let activity = &application.activity;
    [
        application.name.clone(),
        activity.describe_status(),
        format::rate(activity.requests_per_s),
        format::count(activity.watchers),
        format::count(activity.leases),
        activity
            .storage_bytes
            .map(format::bytes)
            .unwrap_or_default(),
    ]
}

fn certificates_table(applications: &[Application]) -> String {
    let all = applications.iter();
    let all = all.flat_map(|application| &application.activity.certificates);
    let rows = Vec::from_iter(all.map(|used| {
        let last_used = used.last_used_unix_s.map(Timestamp::from_unix_s);
        [
            used.certificate.subject.clone(),
            used.certificate.serial.clone(),
            state_name(&used.certificate).to_owned(),
            format::count(used.connections),
            last_used.map(|time| time.to_string()).unwrap_or_default(),
        ]
    }));
    if rows.is_empty() {
        return String::new();
    }

    let header = ["NAME", "CERTIFICATE", "STATUS", "CONNECTIONS", "LAST USED"];
    format!("\n{}", table(header, rows.into_iter()))
}

fn denials_table(response: &ApplicationsResponse) -> String {
    if response.denials().next().is_none() {
        return String::new();
    }

    let rows = response.denials().map(|denial| {
        [
            denial.user.clone(),
            denial.operation.clone(),
            denial.describe_missing(),
            denial.count.to_string(),
            Timestamp::from_unix_ms(denial.last_unix_ms).to_string(),
            denial.address.clone(),
        ]
    });
    let table = table(
        ["USER", "OPERATION", "NEEDS", "COUNT", "LAST", "FROM"],
        rows,
    );
    format!(
        "\nDenied in the last day (`kvorum app update` changes an application's access):\n{table}"
    )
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
