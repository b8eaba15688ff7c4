//! Compares the admin API, the messages and the file names with their records in `tests/frozen`. `fixtures` opens the
//! files of earlier releases.

mod fixtures;

use std::path::Path;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::succeeded;
use kvorum_tests::golden::assert_frozen;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use prost_reflect::DescriptorPool;
use serde_json::Value;

use crate::support::files::tree;

/// Removes the prose from an OpenAPI document. A property with such a name stays, because its value is an object.
fn remove_descriptions(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_descriptions),
        Value::Object(fields) => {
            let is_prose = |name: &str| ["description", "summary"].contains(&name);
            fields.retain(|name, field| !(is_prose(name) && field.is_string()));
            fields.values_mut().for_each(remove_descriptions);
        }
        _ => {}
    }
}

/// Adds one line for each value that is `depth` levels below `value`, so that a change has a small diff.
fn flatten(path: &str, value: &Value, depth: usize, lines: &mut Vec<String>) {
    match value {
        Value::Object(fields) if depth > 0 && !fields.is_empty() => {
            for (name, field) in fields {
                flatten(&format!("{path}{name} "), field, depth - 1, lines);
            }
        }
        _ => lines.push(format!("{path}{value}").replace("#/components/schemas/", "")),
    }
}

#[test]
fn admin_api() {
    let dir = TestDir::new("frozen-api");
    let member = Member::plain(&dir).started();
    let mut document = member.admin("GET /admin/v1/openapi.json", None).body;
    remove_descriptions(&mut document);
    document.sort_all_objects();

    let mut lines = Vec::new();
    flatten("", &document["paths"], 3, &mut lines);
    flatten("", &document["components"]["schemas"], 3, &mut lines);

    // It names the session cookie, which differs between clusters.
    lines.retain(|line| !line.contains(" security "));
    assert_frozen("admin-api", lines);
}

/// They are in the log, the state store and the backups, and pass between members of different versions.
#[test]
fn messages() {
    let pool =
        DescriptorPool::decode(kvorum_proto::descriptor::FILE_DESCRIPTOR_SET).expect("is valid");

    let mut lines = Vec::new();
    for message in pool.all_messages() {
        lines.extend(message.fields().map(|field| {
            let (name, number) = (field.full_name(), field.number());
            let repeated = if field.is_list() { "repeated " } else { "" };
            format!("{name} = {number} {repeated}{:?}", field.kind())
        }));
    }
    for enumeration in pool.all_enums() {
        let values = enumeration.values();
        lines.extend(values.map(|value| format!("{} = {}", value.full_name(), value.number())));
    }
    for service in pool.services() {
        lines.extend(service.methods().map(|rpc| rpc.full_name().to_owned()));
    }

    lines.retain(|line| line.starts_with("kvorumpb."));
    assert_frozen("messages", lines);
}

/// Replaces the numbers, IDs, times and digests in a path with `N`.
fn pattern(path: &Path) -> String {
    const SEPARATORS: [char; 3] = ['/', '-', '.'];

    let path = path.to_string_lossy();
    let parts = path.split_inclusive(SEPARATORS).map(|part| {
        let word = part.trim_end_matches(SEPARATORS);
        let is_id = word.len() >= 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_id || word.bytes().any(|byte| byte.is_ascii_digit()) {
            part.replacen(word, "N", 1)
        } else {
            part.to_owned()
        }
    });
    parts.collect()
}

#[test]
fn file_names() {
    let dir = TestDir::new("frozen-files");
    std::fs::create_dir(dir.path().join("backups")).expect("is new");
    let mut member = Member::with_ca(&dir, "data")
        .flag("--listen-console-url=https://127.0.0.1:0")
        .flag(format!("--backup-target={}/backups", dir.path().display()))
        .flag(BackupKeys::new(&dir).member_flag())
        .started();
    member.wait_for_ca();
    member.issue(
        &dir.path().join("client"),
        "app",
        &["--all-keys", "--managed"],
    );

    // The second round archives a change.
    for _ in 0..2 {
        member.run_ok(&["put", "k", "v"]);
        until(|| succeeded(&member.run_cli(&["backup", "now"])));
    }
    member.stop();

    let paths = tree(dir.path()).into_keys();
    let names = paths.map(|path| pattern(path.strip_prefix(dir.path()).expect("is below")));
    assert_frozen("files", names);
}
