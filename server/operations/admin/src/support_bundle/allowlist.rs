//! The text that a support bundle may contain. Anything not listed here is omitted, including future additions.

use kvorum_telemetry::member_names;

/// Stands for text that a bundle may not contain.
pub const OMITTED: &str = "<omitted>";

/// Types of settings, by their placeholder in the help. `URL`, `TARGET`, `TOKEN` and `TYPE` can contain secrets.
const SETTING_TYPES: [&str; 15] = [
    "BOOL",
    "BYTES",
    "DETAIL",
    "DIR",
    "DURATION",
    "FILE",
    "FORMAT",
    "HOSTS",
    "LEVEL",
    "MODE",
    "N",
    "RETENTION",
    "SECONDS",
    "STATE",
    "VERSION",
];
const SETTINGS: [&str; 7] = [
    "name",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "listen-metrics-urls",
    "listen-console-url",
];

/// Metric labels whose values clients cannot choose.
const LABELS: [&str; 25] = [
    "API",
    "From",
    "Local",
    "Remote",
    "To",
    "Type",
    "alarm_type",
    "certificate",
    "check",
    "cluster_version",
    "code",
    "grpc_code",
    "grpc_method",
    "grpc_service",
    "grpc_type",
    "le",
    "name",
    "op",
    "server_id",
    "server_version",
    "stage",
    "status",
    "success",
    "type",
    "version",
];

/// Our own crates, which put variable text into log fields. Libraries put it into the message.
const LOG_COMPONENTS: [&str; 27] = [
    "admin",
    "admin_api",
    "admin_http",
    "allocator",
    "backup",
    "commands",
    "core",
    "ctl",
    "daemon",
    "etcd_files",
    "host",
    "key_files",
    "keys",
    "kvorum",
    "member",
    "musl_overrides",
    "net",
    "notify",
    "peer",
    "pki",
    "proto",
    "settings",
    "storage",
    "telemetry",
    "trust",
    "types",
    "v3rpc",
];
/// Log fields with IDs and counters.
const LOG_FIELDS: [&str; 10] = [
    "applied",
    "bytes",
    "cluster_id",
    "entries",
    "index",
    "member_id",
    "members",
    "old_id",
    "revision",
    "term",
];
/// Suffixes of log fields with sizes and durations.
const LOG_FIELD_UNITS: [&str; 3] = ["_bytes", "_ms", "_s"];

pub(super) fn setting<'a>(name: &str, value: &'a str) -> &'a str {
    let option = kvorum_settings::host_setting(name);
    let is_listed = SETTINGS.contains(&name)
        || option.is_some_and(|option| SETTING_TYPES.contains(&option.value_name));
    if is_listed && !value.contains(['@', '?', '#']) {
        value
    } else {
        OMITTED
    }
}

/// Returns `true` for a line of Prometheus text that is a sample with only listed labels.
pub(super) fn is_allowed_sample(line: &str) -> bool {
    let Some((_, labels)) = line.split_once('{') else {
        return !line.starts_with('#');
    };

    !line.starts_with('#')
        && labels.split("\",").all(|label| {
            label
                .split_once('=')
                .is_some_and(|(name, _)| LABELS.contains(&name))
        })
}

/// Filters a line of the form `message name=value name="quoted value"`.
pub(super) fn log_text(component: &str, text: &str) -> String {
    if !LOG_COMPONENTS.contains(&component) {
        return OMITTED.to_owned();
    }

    let message_end = text
        .find('=')
        .map_or(text.len(), |at| text[..at].rfind(' ').unwrap_or(0));
    let (message, mut rest) = text.split_at(message_end);

    // Text after a colon, or in quotes, may have been interpolated.
    if let Some((constant, _)) = message.split_once([':', '"']) {
        return format!("{constant} {OMITTED}");
    }

    let mut filtered = message.to_owned();
    while let Some((name, value, remainder)) = next_field(rest) {
        let is_listed =
            LOG_FIELDS.contains(&name) || LOG_FIELD_UNITS.iter().any(|unit| name.ends_with(unit));
        let is_number = value.len() <= 20 && value.bytes().all(|byte| byte.is_ascii_hexdigit());
        let value = if is_listed && is_number || member_names::LOG_FIELDS.contains(&name) {
            value
        } else {
            OMITTED
        };
        filtered += &format!(" {name}={value}");
        rest = remainder;
    }
    filtered
}

/// Splits off ` name=value`. Returns `None` at the end of the line, or within a truncated value.
fn next_field(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = text.strip_prefix(' ')?.split_once('=')?;
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
    {
        return None;
    }

    let end = if rest.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        strings.next()?.ok()?;
        strings.byte_offset()
    } else {
        rest.find(' ').unwrap_or(rest.len())
    };
    let (value, rest) = rest.split_at_checked(end)?;
    Some((name, value, rest))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn log_keeps_only_messages_members_and_listed_numbers() {
        for (text, expected) in [
            (
                "leader elected leader=node-1 term=2",
                "leader elected leader=node-1 term=2",
            ),
            ("slow key=/canary took_ms=7", "slow key=<omitted> took_ms=7"),
            (
                "joined token=abc123 to=canary",
                "joined token=<omitted> to=<omitted>",
            ),
            (
                r#"failed error="a \" term=1 canary=2" term=3"#,
                "failed error=<omitted> term=3",
            ),
            (r#"truncated error="a term=1 canary=…"#, "truncated"),
            ("open https://host/setup#canary", "open https <omitted>"),
        ] {
            assert_eq!(log_text("member", text), expected);
        }
        assert_eq!(log_text("hyper", "canary"), OMITTED);
    }

    /// Returns the names under which the crates in a folder, and below it, log.
    fn components(dir: &Path) -> Vec<String> {
        let Ok(manifest) = fs::read_to_string(dir.join("Cargo.toml")) else {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            return entries
                .flat_map(|entry| components(&entry.path()))
                .collect();
        };

        let name = manifest
            .lines()
            .find_map(|line| line.strip_prefix("name = "));
        let name = name.expect("a package").trim_matches('"');
        vec![name.trim_start_matches("kvorum-").replace('-', "_")]
    }

    #[test]
    fn log_components_are_the_crates_of_the_server() {
        let mut crates = components(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
        crates.sort();
        assert_eq!(crates, LOG_COMPONENTS);
    }

    #[test]
    fn unlisted_settings_and_labels_are_omitted() {
        assert_eq!(setting("election-timeout", "1s"), "1s");
        assert_eq!(setting("backup-target", "s3://canary"), OMITTED);
        assert_eq!(
            setting("advertise-client-urls", "https://a:canary@b"),
            OMITTED
        );

        assert!(is_allowed_sample(r#"a{type="b",le="1"} 2"#));
        assert!(!is_allowed_sample(r#"a{type="b",prefix="/canary"} 2"#));
    }
}
