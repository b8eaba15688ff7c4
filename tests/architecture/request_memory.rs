//! The work of an admin request stays in the scope that measures its memory, and in the account of its user.

use std::path::Path;

use crate::read_sources;

/// These start a thread, a task or an account that the request is not charged for.
const CALLS: [&str; 4] = [
    "task::spawn_blocking(",
    "thread::spawn(",
    "tokio::spawn(async",
    "memory().client()",
];

const ALLOWED_FILES: [&str; 5] = [
    // Downloads a backup, and reserves the memory for that.
    "server/api/admin-http/src/backups/download.rs",
    // Replicates a session.
    "server/api/admin-http/src/login/flows.rs",
    // These two do the charging.
    "server/api/admin-http/src/state/accounts.rs",
    "server/api/admin-http/src/web/charged_body.rs",
    // Closes the files of idle excerpts, whose requests have ended.
    "server/operations/keys/src/store/past/excerpts.rs",
];

#[test]
fn handlers_do_not_leave_their_request() {
    let mut sources = Vec::new();
    read_sources(Path::new("server/api/admin-http/src"), &mut sources);
    read_sources(Path::new("server/operations/keys/src"), &mut sources);
    sources.retain(|(path, text)| {
        !path.contains("/tests") && CALLS.iter().any(|call| text.contains(call))
    });

    let mut found: Vec<&str> = sources.iter().map(|(path, _)| path.as_str()).collect();
    found.sort_unstable();
    assert_eq!(
        found, ALLOWED_FILES,
        "use `inherit` or `spawn_blocking` of kvorum_member::request_memory in the other files"
    );
}
