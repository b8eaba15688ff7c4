//! Route that exports the audit log.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_admin::audit::api_event;
use kvorum_admin_api::queries::AuditQuery;
use kvorum_admin_api::{AuditEvent, format};
use kvorum_member::AdminError;

use crate::call::Call;

/// Returns the texts of an event as the console displays them.
fn texts(event: &AuditEvent) -> [&str; 5] {
    [
        event.user_label(),
        event.source_label(),
        &event.operation,
        &event.detail,
        &event.result,
    ]
}

fn contains_all(event: &AuditEvent, lowercase_words: &str) -> bool {
    let text = texts(event).join(" ").to_lowercase();
    lowercase_words
        .split_whitespace()
        .all(|word| text.contains(word))
}

/// Returns all matching events as CSV, newest first. The number and size of stored events are bounded, so it fits in memory.
pub(crate) async fn export(
    Call { console, .. }: Call,
    query: AuditQuery,
) -> Result<Response, AdminError> {
    let store = console.member.console();
    let words = query.text.unwrap_or_default().to_lowercase();
    let events = store.events(u64::MAX).map(api_event);

    let mut csv = "number,time,user,source,event,details,result\r\n".to_owned();
    for event in events.filter(|event| contains_all(event, &words)) {
        let texts = texts(&event).map(csv_field).join(",");
        csv += &format!(
            "{},{},{texts}\r\n",
            event.number,
            format::moment(event.unix_ms)
        );
    }

    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"kvorum-audit.csv\"",
        ),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, csv).into_response())
}

/// Quotes a field. Users choose key and user names, so text that a spreadsheet would evaluate as a formula gets a
/// leading apostrophe.
fn csv_field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let guard = if is_formula { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}
