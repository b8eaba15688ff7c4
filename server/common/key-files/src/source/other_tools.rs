//! Recognizes the exports of other tools, to say how to convert them.

use crate::FileError;

/// Number of leading characters that identify a format. The fields before the first value fit, unless its key is very long.
const START_CHARS: usize = 2048;

const CONSUL_EXPORT: &str = "this is the output of `consul kv export`; convert it with \
    `jq -c '.[] | {key: (.key | @base64), value}'`";
const CONSUL_API: &str = "this is a response of Consul's HTTP API; convert it with \
    `jq -c '.[] | {key: (.Key | @base64), value: .Value}'`";
const GATEWAY: &str = "this is a response of etcd's JSON gateway; convert it with \
    `jq -c '.kvs[]? | select(.lease == null) | {key, value}'`";
const SEVERAL_RESPONSES: &str = "the output of `etcdctl get -w json` must be complete, and alone in its file; convert \
    several outputs with `jq -c '.kvs[]? | select(.lease == null) | {key, value}'`";

/// Rejects a file that starts like the export of another tool.
pub(crate) fn check(text: &str) -> Result<(), FileError> {
    let start = start_of(text);
    let problem = if start.starts_with(r#"[{"key":"#) && start.contains(r#","flags":"#) {
        CONSUL_EXPORT
    } else if start.starts_with(r#"[{""#) && start.contains(r#""LockIndex":"#) {
        CONSUL_API
    } else if is_range_response(text) && start.contains(r#"revision":""#) {
        // Unlike etcdctl, the gateway writes numbers as strings.
        GATEWAY
    } else {
        return Ok(());
    };
    Err(FileError::new(1, problem))
}

/// Returns `true` if a file starts like etcd's response to a read.
pub(crate) fn is_range_response(text: &str) -> bool {
    let start = start_of(text);
    start.starts_with(r#"{"header":{"#) || start.starts_with(r#"{"kvs":["#)
}

/// Returns the error for a file that starts like the output of etcdctl, but is not exactly one.
pub(crate) fn invalid_response(error: &serde_json::Error) -> FileError {
    FileError::new(error.line(), SEVERAL_RESPONSES)
}

/// Returns the start of a file without white space, which `jq` and other tools add.
fn start_of(text: &str) -> String {
    let visible = text.chars().filter(|next| !next.is_whitespace());
    visible.take(START_CHARS).collect()
}
