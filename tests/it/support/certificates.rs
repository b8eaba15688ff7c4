//! Client certificates that no command issues.

use std::fs;
use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kvorum_pki::{KeyPair, csr};
use kvorum_tests::member::Member;
use kvorum_tests::process::write_private;
use kvorum_tests::tls::Files;
use serde_json::json;

/// Issues a client certificate for a name that need not have a user, through the admin API.
pub(crate) fn issue_without_user(member: &Member, dir: &Path, name: &str) -> Files {
    let key = KeyPair::generate().expect("has random numbers");
    let csr = STANDARD.encode(csr::create(&key).expect("the key signs"));
    let request = json!({"user": name, "csr": csr});
    let issued = member.admin("POST /admin/v1/ca/certificates", Some(&request));
    let pem = |field: &str| issued.body[field].as_str().expect(&issued.text);

    let files = Files::in_dir(dir, name);
    fs::create_dir_all(dir).expect("the parent is writable");
    write_private(&files.key, key.to_pem().as_bytes());
    fs::write(&files.cert, pem("chain_pem")).expect("the directory is writable");
    fs::write(&files.roots, pem("roots_pem")).expect("the directory is writable");
    files
}
