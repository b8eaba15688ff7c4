//! The selected application: what is wrong, its instances and its certificates.

use kvorum_admin_api::applications::{Application, ApplicationStatus, CertificateUse};
use kvorum_admin_api::instances::Instance;
use kvorum_admin_api::{CertificateState, CertificateSummary, RevocationScopes, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::certificates::issued::abbreviate;
use leptos::prelude::*;

use super::{forms, instances};
use crate::components::{ConfirmContext, QueryTabs, fixed_options, table_card, with_code};
use crate::pages::certificates::issued::revoke_action;
use crate::query::use_query;
use crate::time_zone::day_and_time;

const TABS: [(&str, &str); 2] = [("", "Instances"), ("certificates", "Certificates")];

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

    let problems = Memo::new(move |_| application.with(|shown| shown.as_ref().map(problems)));
    let notice = |(level, summary, advice): Problem| {
        view! { <p class="inline-notice" data-level=level role="status"><span><b>{summary}</b>" "{with_code(advice)}</span></p> }
    };
    let notices = move || {
        problems
            .get()
            .into_iter()
            .flatten()
            .map(notice)
            .collect_view()
    };

    let query = use_query();
    let shows_certificates =
        Memo::new(move |_| query.with(|query| query.get("tab").as_deref() == Some("certificates")));
    let card = move || {
        let build = if shows_certificates.get() {
            certificates
        } else {
            |application: &Application| instances::of_application(&application.activity.instances)
        };
        let table = move |_: Option<&_>| application.with(|shown| shown.as_ref().map(build));
        table_card(
            Memo::new_with_compare(table, |_, _| true).into(),
            true,
            confirm,
        )
    };

    view! {
        <div class="application-title">
            <h2>{name}</h2>
            <QueryTabs label="Details" parameter="tab" options=fixed_options(&TABS)/>
            <button on:click=change_access>"Change access"</button>
            <button on:click=reissue>{reissue_label}</button>
        </div>
        {notices}
        {card}
    }
    .into_any()
}

/// The level of a problem, what it is, and what to do.
type Problem = (&'static str, String, &'static str);

fn problems(application: &Application) -> Vec<Problem> {
    let describe = |(instance, advice): (&Instance, &'static str)| {
        let (level, state) = if instance.needs_attention() {
            ("critical", "is failing")
        } else {
            ("warning", "has lost its watchers")
        };
        (level, format!("{} {state}.", instance.address), advice)
    };

    let instances = Instance::advice(application.activity.instances.iter());
    let instances = instances.into_iter().map(describe);
    instances.chain(limit(application)).collect()
}

fn limit(application: &Application) -> Option<Problem> {
    let name = &application.name;
    let (summary, advice) = match application.activity.status {
        ApplicationStatus::NotConnected
        | ApplicationStatus::Active
        | ApplicationStatus::PartlyFailing
        | ApplicationStatus::Failing => return None,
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
    Some(("warning", format!("{name} {summary}."), advice))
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
