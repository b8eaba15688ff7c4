//! A script that covers every route, run against kvorum and etcd. Responses must match byte for byte, except for
//! volatile fields such as IDs, sizes and hashes.

use std::collections::BTreeSet;

use kvorum_tests::member::Member;

use super::curl::{Curl, Response};
use crate::support::compare::{start_kvorum, start_reference};

/// Number of paths of the gateway in etcd 3.6.
const PATHS: usize = 51;

/// One request.
struct Step {
    path: &'static str,
    body: &'static str,
    /// Number of lines to read from a stream. Other responses are read completely.
    lines: Option<usize>,
}

const fn step(path: &'static str, body: &'static str) -> Step {
    Step {
        path,
        body,
        lines: None,
    }
}

const fn stream(path: &'static str, body: &'static str, lines: usize) -> Step {
    Step {
        path,
        body,
        lines: Some(lines),
    }
}

#[rustfmt::skip]
const SCRIPT: &[Step] = &[
    step("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    step("/v3/kv/put", r#"{"key":"Zm9v","value":"YmF6","prevKv":true}"#),
    step("/v3/kv/range", r#"{"key":"Zm9v"}"#),
    step("/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","limit":"1","sort_order":"DESCEND","sortTarget":2,"keys_only":true}"#),
    step("/v3/kv/range", r#"{"key":"AA==","rangeEnd":"AA==","count_only":true,"serializable":true}"#),
    step("/v3/kv/range", r#"{"key":"Zm9v","revision":"99"}"#),
    step("/v3/kv/range", r#"{"key":"Zm9v","nobody":{"knows":["this"]}}"#),
    step("/v3/kv/range", "{}"),
    step("/v3/kv/range", ""),
    step("/v3beta/kv/range", r#"{"key":"Zm9v"}"#),
    step("/v3/kv/txn", r#"{"compare":[{"target":"VALUE","key":"Zm9v","value":"YmF6"}],"success":[{"request_put":{"key":"eA==","value":"eQ=="}},{"request_range":{"key":"Zm9v"}}],"failure":[{"request_delete_range":{"key":"Zm9v"}}]}"#),
    step("/v3/kv/txn", r#"{"compare":[{"result":"GREATER","target":"VERSION","key":"Zm9v","version":"9"}],"success":[],"failure":[{"requestTxn":{"success":[{"requestDeleteRange":{"key":"eA==","prevKv":true}}]}}]}"#),
    step("/v3/kv/txn", r#"{"success":[{}]}"#),
    step("/v3/kv/compaction", r#"{"revision":10000}"#),
    step("/v3/kv/compaction", r#"{"revision":"2","physical":true}"#),
    step("/v3/kv/compaction", r#"{"revision":"2"}"#),
    stream("/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#, 1),
    stream("/v3/watch", r#"{"create_request":{"key":"Zm9v","start_revision":"3","prev_kv":true}}"#, 2),
    stream("/v3/watch", r#"{"create_request":{"key":"Zm9v","startRevision":1}}"#, 2),
    stream("/v3/watch", r#"{"create_request":{"key":"Zm9v","watch_id":"7"}}{"cancel_request":{"watch_id":7}}"#, 2),
    step("/v3/kv/deleterange", r#"{"key":"Zm9v","prev_kv":true}"#),
    step("/v3/kv/deleterange", r#"{"key":"AA==","range_end":"AA=="}"#),
    step("/v3/lease/grant", r#"{"ID":"7","TTL":1000}"#),
    step("/v3/lease/grant", r#"{"ID":7,"TTL":"1000"}"#),
    step("/v3/lease/keepalive", r#"{"ID":"7"}{"ID":7} {"ID":"8"}"#),
    step("/v3/lease/keepalive", ""),
    step("/v3/lease/timetolive", r#"{"ID":"8"}"#),
    step("/v3/kv/lease/timetolive", r#"{"ID":"8","keys":true}"#),
    step("/v3/lease/leases", "{}"),
    step("/v3/kv/lease/leases", "{}"),
    step("/v3/lease/revoke", r#"{"ID":"9"}"#),
    step("/v3/kv/lease/revoke", r#"{"ID":"7"}"#),
    step("/v3/cluster/member/list", "{}"),
    step("/v3/cluster/member/add", r#"{"peerURLs":["x"]}"#),
    step("/v3/cluster/member/remove", r#"{"ID":"1"}"#),
    step("/v3/cluster/member/update", r#"{"ID":"1","peerURLs":["http://localhost:1"]}"#),
    step("/v3/cluster/member/promote", r#"{"ID":"1"}"#),
    step("/v3/maintenance/alarm", r#"{"action":"GET"}"#),
    step("/v3/maintenance/alarm", r#"{"action":"ACTIVATE"}"#),
    step("/v3/maintenance/status", "{}"),
    step("/v3/maintenance/defragment", "{}"),
    step("/v3/maintenance/hash", "{}"),
    step("/v3/maintenance/hashkv", "{}"),
    step("/v3/maintenance/hashkv", r#"{"revision":"99"}"#),
    step("/v3/maintenance/transfer-leadership", r#"{"targetID":"123"}"#),
    step("/v3/maintenance/downgrade", r#"{"action":"ENABLE","version":"3.0"}"#),
    step("/v3/maintenance/snapshot", "{}"),
    step("/v3/lease/grant", r#"{"ID":"77","TTL":"1000"}"#),
    step("/v3/lock/lock", r#"{"name":"bG9jaw==","lease":"77"}"#),
    step("/v3/lock/unlock", r#"{"key":"bG9jay80ZA=="}"#),
    step("/v3/election/leader", r#"{"name":"dm90ZQ=="}"#),
    step("/v3/election/proclaim", "{}"),
    step("/v3/election/resign", "{}"),
    step("/v3/election/campaign", r#"{"name":"dm90ZQ==","lease":"77","value":"bWU="}"#),
    step("/v3/election/leader", r#"{"name":"dm90ZQ=="}"#),
    stream("/v3/election/observe", r#"{"name":"dm90ZQ=="}"#, 1),
    step("/v3/auth/status", "{}"),
    step("/v3/auth/enable", "{}"),
    step("/v3/auth/authenticate", r#"{"name":"a","password":"b"}"#),
    step("/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#),
    step("/v3/auth/user/get", r#"{"name":"nobody"}"#),
    step("/v3/auth/user/list", "{}"),
    step("/v3/auth/user/changepw", r#"{"name":"nobody","password":"x"}"#),
    step("/v3/auth/user/grant", r#"{"user":"nobody","role":"root"}"#),
    step("/v3/auth/user/revoke", r#"{"name":"nobody","role":"root"}"#),
    step("/v3/auth/user/delete", r#"{"name":"nobody"}"#),
    step("/v3/auth/role/add", r#"{"name":"reader"}"#),
    step("/v3/auth/role/get", r#"{"role":"nobody"}"#),
    step("/v3/auth/role/list", "{}"),
    step("/v3/auth/role/grant", r#"{"name":"reader","perm":{"permType":"READ","key":"Zm9v"}}"#),
    step("/v3/auth/role/revoke", r#"{"role":"nobody","key":"Zm9v"}"#),
    step("/v3/auth/role/delete", r#"{"role":"nobody"}"#),
    step("/v3/auth/disable", "{}"),
];

/// Fields whose values may differ between servers.
const VOLATILE: &[&str] = &[
    "cluster_id",
    "member_id",
    "leader",
    "raft_term",
    "raftTerm",
    "raftIndex",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "version",
    "storageVersion",
    "hash",
    "peerURLs",
    "clientURLs",
];

/// Removes the spaces that Go inserts at random, and masks volatile values.
fn normalize(text: &str) -> String {
    let mut plain = String::new();
    let mut in_string = false;
    let mut escaped = false;
    for character in text.chars() {
        in_string ^= character == '"' && !escaped;
        escaped = character == '\\' && !escaped;
        if in_string || character != ' ' {
            // protojson also picks between regular and non-breaking spaces at random.
            plain.push(if character == '\u{a0}' {
                ' '
            } else {
                character
            });
        }
    }

    for name in VOLATILE {
        let key = format!("\"{name}\":");
        let chunks: Vec<&str> = plain.split(&key).collect();
        let mut joined = chunks.first().copied().unwrap_or_default().to_owned();
        for chunk in chunks.iter().skip(1) {
            let ends: &[char] = if chunk.starts_with('[') {
                &[']']
            } else {
                &[',', '}']
            };
            let value = chunk.find(ends).unwrap_or(chunk.len());
            joined += &format!("{key}_{}", &chunk[value..]);
        }

        plain = joined;
    }

    // Mask member IDs. The lease IDs chosen by the script are short.
    let long_id = |chunk: &str| {
        let digits = chunk.bytes().take_while(u8::is_ascii_digit).count();
        if digits > 9 {
            format!("_{}", &chunk[digits..])
        } else {
            chunk.to_owned()
        }
    };
    let chunks: Vec<String> = plain.split("\"ID\":\"").map(long_id).collect();
    chunks.join("\"ID\":\"")
}

fn run_step(target: &Member, step: &Step) -> Response {
    let mut response = match step.lines {
        None => Curl::post(target, step.path, step.body),
        Some(lines) => {
            let mut stream = Curl::stream(target, step.path, step.body);
            let mut response = stream.head();
            for _ in 0..lines {
                response.body += &stream.line().unwrap_or_default();
                response.body += "\n";
            }
            response
        }
    };
    if step.path.ends_with("/snapshot") && response.status == 200 {
        // The file itself is compared elsewhere.
        assert!(response.body.contains(r#""result":{"#), "{}", step.path);
        response.body.clear();
    }

    response.body = normalize(&response.body);
    response
}

#[test]
#[ignore = "slow tier: long"]
fn responses_match_etcd() {
    if Curl::is_missing() {
        return;
    }

    let Some(etcd) = start_reference("gateway-script", &[]) else {
        return;
    };

    let kvorum = start_kvorum("gateway-script", &[]);

    let mut differences = Vec::new();
    for step in SCRIPT {
        let Step { path, body, .. } = step;
        let ours = run_step(&kvorum, step);
        let theirs = run_step(&etcd, step);

        assert!(
            !ours.body.contains(r#""message":"Not Found""#),
            "{path} is not served"
        );

        if ours != theirs {
            differences.push(format!(
                "{path} {body}\n  kvorum {ours:?}\n  etcd   {theirs:?}"
            ));
        }
    }

    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn script_covers_all_routes() {
    let paths: BTreeSet<_> = SCRIPT
        .iter()
        .map(|step| step.path)
        .filter(|path| path.starts_with("/v3/"))
        .collect();
    assert_eq!(paths.len(), PATHS);
}
