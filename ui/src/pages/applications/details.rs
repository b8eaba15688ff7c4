//! The selected application: what is wrong, its certificates, and what was denied.

use kvorum_admin_api::applications::{Application, ApplicationStatus, CertificateUse, Denial};
use kvorum_admin_api::{CertificateState, CertificateSummary, RevocationScopes, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::certificates::issued::abbreviate;
use leptos::prelude::*;

use super::forms;
use crate::components::{ConfirmContext, table_card};
use crate::pages::certificates::issued::revoke_action;
use crate::time_zone::day_and_time;

/// Renders an application. `application` is `None` only while this view is being removed.
pub(super) fn details(application: Memo<Option<Application>>, confirm: ConfirmContext) -> AnyView {
    let open = move |dialog: fn(&Application) -> Confirmation| {
        if let Some(application) = application.get_untracked() {
            confirm.open(dialog(&application));
        }
    };
    let change_access = move |_| {
        open(|application| match &application.declared_in {
            Some(source) => forms::show_declaration(application, source),
            None => forms::change_access(application).into(),
        });
    };
    let reissue = move |_| open(|application| forms::reissue(application).into());

    let text = move |read: fn(&Application) -> String| {
        Memo::new(move |_| application.with(|shown| shown.as_ref().map(read).unwrap_or_default()))
    };
    let name = text(|application| application.name.clone());
    let reissue_label = text(|application| forms::reissue_label(application).to_owned());

    let problem = Memo::new(move |_| application.with(|shown| problem(shown.as_ref()?)));
    let notice = move || {
        problem.get().map(|(level, summary, advice)| {
            view! { <p class="inline-notice" data-level=level role="status"><span><b>{summary}</b>" "{advice}</span></p> }
        })
    };

    let card = move |table: fn(&Application) -> DataTable| {
        let table = Signal::derive(move || application.with(|shown| shown.as_ref().map(table)));
        table_card(table, false, confirm)
    };
    let denied =
        |application: &Application| denials("Denied recently", &application.denials, false);

    view! {
        <div class="application-title">
            <h2>{name}</h2>
            <button on:click=change_access>"Change access"</button>
            <button on:click=reissue>{reissue_label}</button>
        </div>
        {notice}
        <div class="application-tables">{card(certificates)}{card(denied)}</div>
    }
    .into_any()
}

/// Returns the level of an application's problem, what it is, and what to do.
fn problem(application: &Application) -> Option<(&'static str, String, String)> {
    let name = &application.name;
    let (summary, advice) = match application.activity.status {
        ApplicationStatus::NotConnected | ApplicationStatus::Active => return None,
        ApplicationStatus::CertificateExpired | ApplicationStatus::CertificateRevoked => {
            let mut denials = application.denials.iter();
            let (address, certificate) =
                denials.find_map(|denial| Some((&denial.address, denial.certificate.as_ref()?)))?;
            return Some((
                "critical",
                format!(
                    "{name} is connecting with a certificate that is {}.",
                    certificate.reason()
                ),
                format!("If {address} is your host, install a valid certificate there."),
            ));
        }
        ApplicationStatus::NearLimit => (
            "is close to its share of the storage or the leases",
            "At the limit, its requests for more are rejected. Check it for a leak.",
        ),
        ApplicationStatus::LeaseLimitReached => (
            "has reached its share of the leases",
            "It gets no new ones until some expire or are revoked. Check it for a leak.",
        ),
        ApplicationStatus::StorageLimitReached => (
            "has reached its share of the storage",
            "Writes that add data are rejected. Delete some of its keys, or raise the limit that the Overview names.",
        ),
    };
    Some(("warning", format!("{name} {summary}."), advice.to_owned()))
}

fn certificates(application: &Application) -> DataTable {
    let uses = &application.activity.certificates;
    let summaries: Vec<CertificateSummary> =
        uses.iter().map(|used| used.certificate.clone()).collect();
    let scopes = RevocationScopes::new(&summaries);

    let row = |used: &CertificateUse| {
        let certificate = &used.certificate;
        let day = |unix_s: i64| Cell::text(day_and_time(unix_s.saturating_mul(1000)).0);
        let revoke = || ("Revoke", revoke_action(certificate, &scopes, uses).remedy());
        TableRow {
            id: format!("certificate {}", certificate.serial),
            cells: vec![
                Cell::Abbreviated(abbreviate(&certificate.serial), certificate.serial.clone()),
                day(used.issued_unix_s),
                day(certificate.access_ends_unix_s),
                certificate_use(used),
            ],
            actions: Vec::from_iter((!certificate.state.is_revoked()).then(revoke)),
        }
    };

    let empty = if application.has_password {
        "It uses a password."
    } else {
        "No certificates."
    };
    DataTable {
        title: "Certificates".to_owned(),
        columns: &["Serial number", "Issued", "Access ends", "Use"],
        rows: uses.iter().map(row).collect(),
        empty: empty.to_owned(),
        ..DataTable::default()
    }
}

fn certificate_use(used: &CertificateUse) -> Cell {
    let (level, text) = match used.certificate.state {
        state if state.is_revoked() => ("critical", "Revoked".to_owned()),
        CertificateState::Expired => ("critical", "Expired".to_owned()),
        _ if used.connections > 0 => (
            "good",
            format::plural(used.connections, "connection", "connections"),
        ),
        _ if used.last_used_unix_s.is_some() => ("neutral", "Used in the last day".to_owned()),
        _ => ("neutral", "No connections".to_owned()),
    };
    Cell::Badge(level, text, String::new())
}

/// Returns the table of the last day's denials. It names the user of each if they are not an application's.
pub(super) fn denials(title: &str, denials: &[Denial], has_user: bool) -> DataTable {
    let row = |denial: &Denial| {
        let missing = denial.describe_missing();
        let reason = match &denial.certificate {
            Some(certificate) => {
                format!(
                    "Certificate {} is {}",
                    abbreviate(&certificate.series),
                    certificate.reason()
                )
            }
            None if missing.is_empty() => format!("No permission for {}", denial.operation),
            None => format!("No permission to {missing}"),
        };
        let user = if has_user { denial.user.as_str() } else { "" };

        TableRow {
            id: format!("{} {} {missing}", denial.user, denial.operation),
            cells: vec![
                Cell::Text(denial.address.clone(), user.to_owned()),
                Cell::Code(reason),
                Cell::text(format::count(denial.count)).sorted_by(denial.count as f64),
                Cell::Time(denial.last_unix_ms.unsigned_abs()),
            ],
            actions: Vec::new(),
        }
    };

    DataTable {
        title: title.to_owned(),
        columns: &["From", "Reason", "Count", "Last"],
        rows: denials.iter().map(row).collect(),
        empty: "Nothing was denied in the last day.".to_owned(),
        ..DataTable::default()
    }
}
