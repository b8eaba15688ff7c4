//! Tells the formats in JSON apart by the start of a file, and says how to convert the exports of other tools.

use crate::FileError;
use crate::line::JsonLine;

/// Number of leading characters that identify a format. The fields before the first value fit, unless its key is very long.
const START_CHARS: usize = 2048;

const CONSUL_EXPORT: &str = "this is the output of `consul kv export`; convert it with \
    `jq -c '.[] | {key: (.key | @base64), value}'`";
const CONSUL_API: &str = "this is a response of Consul's HTTP API; convert it with \
    `jq -c '.[] | {key: (.Key | @base64), value: .Value}'`";
const GATEWAY: &str = "this is a response of etcd's JSON gateway; convert it with \
    `jq -c '.kvs[]? | select(.lease == null) | {key, value}'`";
pub(super) const SEVERAL_RESPONSES: &str = "the output of `etcdctl get -w json` must be complete, and alone in its file; convert \
    several outputs with `jq -c '.kvs[]? | select(.lease == null) | {key, value}'`";

/// Rejects a file that starts like the export of another tool.
pub(super) fn check(text: &str) -> Result<(), FileError> {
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
pub(super) fn is_range_response(text: &str) -> bool {
    let start = start_of(text);
    let fields = start.strip_prefix('{').unwrap_or_default();

    // With sorted fields, the count comes first.
    let fields = fields.strip_prefix(r#""count":"#).map_or(fields, |count| {
        count.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',')
    });
    fields.starts_with(r#""header":{"#) || fields.starts_with(r#""kvs":["#)
}

/// Returns `true` if a file starts with a key in JSON Lines, rather than with a map. Its first line may be cut off.
pub(super) fn is_json_lines(text: &str) -> bool {
    let line = text.lines().next().unwrap_or_default();
    let start = start_of(line);

    match serde_json::from_str::<JsonLine<'_>>(line) {
        Ok(_) => true,
        Err(error) if error.is_eof() && line.len() == text.len() => {
            start.starts_with(r#"{"key":""#)
                || start.starts_with(r#"{"value":""#)
                || start.contains(r#","key":""#)
        }
        Err(_) => false,
    }
}

/// Returns the start of a file without white space, which `jq` and other tools add.
fn start_of(text: &str) -> String {
    let visible = text.chars().filter(|next| !next.is_whitespace());
    visible.take(START_CHARS).collect()
}
