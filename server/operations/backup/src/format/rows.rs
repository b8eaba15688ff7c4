//! Content of state and handover files: named rows in one protobuf message.

use bytes::Bytes;
use kvorum_member::StateRows;
use prost::Message;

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
