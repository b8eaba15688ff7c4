//! Issued certificates and revocations.

use kvorum_admin_api::applications::CertificateUse;
use kvorum_admin_api::{
    CertificateKind, CertificateState, CertificateSummary, PermanentRevocation, Revocation,
    RevocationScopes, RevocationTarget, endpoints, format,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::certificates::issued::{DAY_MS, abbreviate, format_expiry};
use leptos::prelude::*;

use super::confirm::CaAction;
use crate::live_context::use_live;
use crate::{api, time_zone};

/// Remaining lifetime below which a certificate is overdue for renewal.
const EXPIRY_WARNING_MS: u64 = 5 * DAY_MS;

/// Fetches the certificates and, if there are any, the revocations.
pub(super) async fn fetch() -> Result<Vec<DataTable>, ApiError> {
    let Some(ca) = api::get(endpoints::GetCa).await?.cluster_ca else {
        return Ok(Vec::new());
    };

    let applications = api::get(endpoints::ListApplications).await?.applications;
    let uses = applications.into_iter();
    let uses = Vec::from_iter(uses.flat_map(|application| application.activity.certificates));

    let now_ms = api::now_ms();
    let scopes = RevocationScopes::new(&ca.certificates);
    let row = |certificate| certificate_row(certificate, &scopes, &uses, now_ms);
    let mut tables = vec![DataTable {
        title: "Certificates".to_owned(),
        columns: &[
            "Subject",
            "Type",
            "Status",
            "Serial number",
            "Access ends",
            "Key from",
            "Issued by",
        ],
        rows: ca.certificates.iter().map(row).collect(),
        empty: "No certificates.".to_owned(),
        ..DataTable::default()
    }];

    if !ca.revocations.is_empty() {
        tables.push(DataTable {
            title: "Revocations".to_owned(),
            columns: &["Subject", "Target", "Date", "Revoked by", "Status"],
            rows: ca.revocations.iter().map(revocation_row).collect(),
            ..DataTable::default()
        });
    }
    Ok(tables)
}

fn certificate_row(
    certificate: &CertificateSummary,
    scopes: &RevocationScopes<'_>,
    uses: &[CertificateUse],
    now_ms: u64,
) -> TableRow {
    let CertificateSummary {
        serial, subject, ..
    } = certificate;
    let kind = match certificate.kind {
        CertificateKind::Member => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "administrator",
    };

    let unix_ms = certificate.access_ends_unix_s.saturating_mul(1000);
    let left_ms = unix_ms.unsigned_abs().saturating_sub(now_ms);
    let (level, status) = match left_ms {
        _ if certificate.state.is_revoked() => ("critical", "Revoked"),
        0 => ("critical", "Expired"),
        _ if certificate.state == CertificateState::RootRemoved => ("critical", "Root removed"),
        _ if certificate.state == CertificateState::Replaced => ("good", "Replaced"),
        1..EXPIRY_WARNING_MS => ("warning", "Expires soon"),
        _ => ("good", "Valid"),
    };

    // The date comes first, so that the column sorts chronologically.
    let remaining = if (1..DAY_MS).contains(&left_ms) {
        format_expiry(unix_ms, left_ms, time_zone::offset_ms)
    } else {
        String::new()
    };
    let expires = Cell::Text(
        format_expiry(unix_ms, left_ms.max(DAY_MS), time_zone::offset_ms),
        remaining,
    );

    TableRow {
        id: format!("certificate {serial} of {subject}"),
        cells: vec![
            Cell::Code(subject.clone()),
            Cell::text(kind),
            Cell::Badge(level, status.to_owned(), String::new()),
            Cell::Abbreviated(abbreviate(serial), serial.clone()),
            expires.sorted_by(unix_ms as f64),
            Cell::text(certificate.key_origin.clone()),
            Cell::text(certificate.issued_by.to_string()),
        ],
        actions: if certificate.state.is_revoked() {
            Vec::new()
        } else {
            vec![("Revoke", revoke_action(certificate, scopes, uses))]
        },
    }
}

/// Returns the dialog that revokes a certificate. It warns if `uses` shows that a client depends on it.
pub(crate) fn revoke_action(
    certificate: &CertificateSummary,
    scopes: &RevocationScopes<'_>,
    uses: &[CertificateUse],
) -> Confirmation {
    let serial = certificate.serial.clone();
    let affected = scopes.affected(&RevocationTarget::Serial(serial.clone()));
    let others = affected.into_iter().filter(|other| other.serial != serial);
    let describe = |other: &CertificateSummary| match other.state {
        CertificateState::Valid => format!(
            "the current certificate {}, which the client may be using",
            abbreviate(&other.serial)
        ),
        _ => format!("the replaced certificate {}", abbreviate(&other.serial)),
    };

    let mut dialog = Confirmation::from(CaAction::Revoke {
        others: others.map(describe).collect(),
        with_renewals: scopes.current_renewal(&serial).is_some(),
        subject: certificate.subject.clone(),
        is_member: certificate.kind == CertificateKind::Member,
        serial,
    });

    let mut series = uses
        .iter()
        .filter(|used| used.certificate.series == certificate.series);
    let connections: u64 = series.clone().map(|used| used.connections).sum();
    let usage = if connections > 0 {
        format!(
            "is in use by {}",
            format::plural(connections, "connection", "connections")
        )
    } else if series.any(|used| used.last_used_unix_s.is_some()) {
        "was used in the last day".to_owned()
    } else {
        return dialog;
    };
    dialog.text = format!(
        "This certificate {usage}. Unless you install another one first, that client stops working. {}",
        dialog.text
    );
    dialog
}

fn revocation_row(revocation: &Revocation) -> TableRow {
    let (id, target) = match &revocation.target {
        RevocationTarget::Serial(serial) => (
            format!("certificate {serial}"),
            format!("certificate {}", abbreviate(serial)),
        ),
        RevocationTarget::User(user) => (format!("user {user}"), format!("user {user}")),
    };
    let name = match (&revocation.target, &revocation.subject) {
        (RevocationTarget::Serial(_), Some(subject)) => format!("{target} of {subject}"),
        _ => target.clone(),
    };
    let status = match revocation.permanent {
        Some(PermanentRevocation::MemberRemoved) => "Member removed",
        Some(PermanentRevocation::UserDeleted) => "User deleted",
        Some(PermanentRevocation::HolderRemoved) => "Holder removed",
        None => "Revoked",
    };

    let reinstate = revocation.permanent.is_none().then(|| {
        let action = CaAction::Allow(revocation.target.clone(), name);
        ("Reinstate", Confirmation::from(action).remedy())
    });
    TableRow {
        id,
        cells: vec![
            revocation
                .subject
                .clone()
                .map_or_else(|| Cell::text("unknown"), Cell::Code),
            Cell::text(target),
            Cell::Time(revocation.since_unix_s.saturating_mul(1000).unsigned_abs()),
            Cell::text(revocation.revoked_by.as_deref().unwrap_or("–")),
            Cell::text(status),
        ],
        actions: Vec::from_iter(reinstate),
    }
}

/// Expiration date or, if less than a day remains, the remaining time. The tooltip has the exact time.
#[component]
pub(super) fn ExpiryTime(unix_s: i64) -> impl IntoView {
    let clock_ms = use_live().clock_ms;
    let unix_ms = unix_s.saturating_mul(1000);
    let left_ms = move || unix_ms.unsigned_abs().saturating_sub(clock_ms.get());
    let level = move || match left_ms() {
        0 => "critical",
        left if left < EXPIRY_WARNING_MS => "warning",
        _ => "good",
    };

    let text = move || format_expiry(unix_ms, left_ms(), time_zone::offset_ms);

    view! {
        <span class="result" data-level=level>
            <i class="dot"></i>
            <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time>
        </span>
    }
}
