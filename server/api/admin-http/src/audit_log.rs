//! Routes that list and export the audit log.

use std::time::Duration;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_admin_api::queries::{AuditQuery, ResultFilter};
use kvorum_admin_api::{AuditEvent, AuditPage, format};
use kvorum_core::console::ConsoleStore;
use kvorum_types::Timestamp;

use crate::call::Call;
use crate::error::ApiError;

/// Events per page.
const EVENTS_PAGE: usize = 100;

/// Returns the matching events, newest first.
fn select<'a>(
    query: &AuditQuery,
    store: &'a ConsoleStore,
) -> impl Iterator<Item = AuditEvent> + use<'a> {
    let before = query.before.unwrap_or(i64::MAX).max(0).unsigned_abs();
    let since = query
        .max_age_s
        .map(|age_s| Timestamp::now().whole_second() - Duration::from_secs(age_s.into()));
    let is_ok = query.result.map(|result| result == ResultFilter::Ok);
    let words = query.text.as_deref().unwrap_or_default().to_lowercase();

    let events = store.events(before).map(kvorum_admin::audit::api_event);
    events.filter(move |event| {
        since.is_none_or(|since| Timestamp::from_unix_ms(event.unix_ms) >= since)
            && is_ok.is_none_or(|is_ok| is_ok == (event.result == "ok"))
            && contains_all(event, &words)
    })
}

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

/// Returns one page of the matching events.
pub(crate) async fn list(
    Call { console, .. }: Call,
    query: AuditQuery,
) -> Result<AuditPage, ApiError> {
    let store = console.member.console();
    let mut older = select(&query, &store);
    let events: Vec<AuditEvent> = older.by_ref().take(EVENTS_PAGE).collect();
    let next = older.next().and(events.last()).map(|event| event.number);
    Ok(AuditPage { events, next })
}

/// Returns all matching events as CSV. The number and size of stored events are bounded, so it fits in memory.
pub(crate) async fn export(
    Call { console, .. }: Call,
    query: AuditQuery,
) -> Result<Response, ApiError> {
    let store = console.member.console();
    let mut csv = "number,time,user,source,event,details,result\r\n".to_owned();
    for event in select(&query, &store) {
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
