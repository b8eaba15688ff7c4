//! `kvorum top --clients`: the busiest clients and prefixes of the last minute.

use kvorum_admin_api::display::escaped;
use kvorum_admin_api::{TrafficEntry, TrafficReport, format};

use crate::output::escape::escape_for_terminal;
use crate::output::table::{columns, fits, select};

/// Number of rows of each table, so that both fit on a screen.
const ROWS: usize = 10;
/// Longer prefixes are cut, because binary keys would make the table wider than a screen.
const PREFIX_CHARS_MAX: usize = 40;

pub(super) fn tables(report: &TrafficReport) -> String {
    let mut output = table(["CLIENT", "PREFIX"], &report.clients, [client, prefix]);
    output.push('\n');
    output.push_str(&table(
        ["PREFIX", "CLIENT"],
        &report.prefixes,
        [prefix, client],
    ));

    if !report.unreachable_members.is_empty() {
        let names = escape_for_terminal(&report.unreachable_members.join(", "));
        output.push_str(&format!("\nNo response from {names}.\n"));
    }
    output
}

/// The first label names the subject of a row, the second describes its largest call.
fn table(
    headers: [&str; 2],
    entries: &[TrafficEntry],
    labels: [fn(&TrafficEntry) -> String; 2],
) -> String {
    let header = [
        headers[0],
        "REQUESTS/S",
        "ERRORS/S",
        "RECEIVED/S",
        "SENT/S",
        "LARGEST CALL",
        headers[1],
    ];
    let rows = entries.iter().take(ROWS).map(|entry| {
        [
            labels[0](entry),
            format::rate(entry.rates.requests_per_s),
            format::rate(entry.rates.errors_per_s),
            format::bytes(entry.rates.received_bytes_per_s as u64),
            format::bytes(entry.rates.sent_bytes_per_s as u64),
            format!("{} {}", entry.method, format::bytes(entry.largest_bytes)),
            labels[1](entry),
        ]
    });

    let rows: Vec<_> = std::iter::once(header.map(str::to_owned))
        .chain(rows)
        .collect();
    if fits(&rows) {
        return columns(&rows);
    }

    // A narrow terminal leaves out the largest call.
    columns(&select(&rows, [0, 1, 2, 3, 4]))
}

fn client(entry: &TrafficEntry) -> String {
    let client = &entry.client;
    let parts = [&*client.user, &*client.address, &*client.user_agent];
    let known: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    escape_for_terminal(&known.join(" "))
}

fn prefix(entry: &TrafficEntry) -> String {
    let Some(prefix) = &entry.prefix else {
        return "-".to_owned();
    };

    let text = escaped(&prefix.bytes());
    match text.char_indices().nth(PREFIX_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
