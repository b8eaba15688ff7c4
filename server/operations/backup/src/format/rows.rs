//! Content of state and handover files: named rows in one protobuf message.

use bytes::Bytes;
use kvorum_member::StateRows;
use prost::Message;

const UNDATED_ROW: &str = "backup/undated";

#[derive(Message)]
struct Row {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct Rows {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<Row>,
}

pub(crate) fn encode_rows(rows: StateRows) -> Bytes {
    let rows = rows
        .into_iter()
        .map(|(key, value)| Row { key, value })
        .collect();
    Rows { rows }.encode_to_vec().into()
}

pub(crate) fn decode_rows(file: Bytes) -> Option<StateRows> {
    let rows = Rows::decode(file).ok()?.rows;
    Some(rows.into_iter().map(|row| (row.key, row.value)).collect())
}

/// Returns the row that marks a state as [undated](is_undated).
pub(crate) fn undated_row() -> (String, Bytes) {
    (UNDATED_ROW.to_owned(), Bytes::new())
}

/// Returns `true` if a state was written while no member's clock was set, so that its time is only a lower bound.
pub(crate) fn is_undated(rows: &[(String, Bytes)]) -> bool {
    rows.iter().any(|(name, _)| name == UNDATED_ROW)
}
