//! The cluster CA, from the first start through joins, renewal, revocation and root rotation.
//!
//! Start with `first_start`.

mod administrators;
mod clients;
mod clock_skew;
mod console;
mod crl;
mod declared_site;
mod declared_users;
mod deleted_users;
mod enable_tls;
mod ended_access;
mod enroll;
mod file_permissions;
mod first_start;
mod formation;
mod former_members;
mod going_back;
mod invalid_arguments;
mod invalid_pki_dir;
mod join_attacks;
mod key_origins;
pub(crate) mod known_ca;
mod kubernetes;
mod lease_owners;
mod listed_keys;
mod load;
mod namespaces;
mod readmission;
mod removed_member;
mod renewal;
mod requested_access;
mod restored;
mod retired_root;
mod revocation;
mod rotation;
mod secret_leaks;
mod secrets;
pub(crate) mod sections;
mod self_replacement;
mod shared_name;
mod strict_chain;
mod theft;
mod withheld_access;

use std::process::Output;

use kvorum_tests::cluster::Cluster;
use serde_json::Value;

/// Waits until the cluster lists a certificate. A member reports its admin certificate shortly after issuing it.
fn wait_until_listed(cluster: &Cluster, serial: &str) {
    cluster.wait_output(0, &["cert", "list"], |list| {
        list.lines().any(|line| line.starts_with(serial))
    });
}

/// Counts the started voters in the output of `etcdctl member list -w json`.
pub(crate) fn voters(list: &Output) -> usize {
    let list: Value = serde_json::from_slice(&list.stdout).unwrap_or_default();
    let members = list["members"].as_array().cloned().unwrap_or_default();
    let is_voter = |member: &&Value| {
        member["isLearner"] != Value::Bool(true) && member["clientURLs"].is_array()
    };
    members.iter().filter(is_voter).count()
}

/// Returns the arguments of the `kvorum access accept` command in the part of a text that follows `subject`.
fn accept_command<'a>(text: &'a str, subject: &str) -> Vec<&'a str> {
    let command = text
        .split_once(subject)
        .and_then(|(_, rest)| rest.split_once("`kvorum "))
        .and_then(|(_, rest)| rest.split_once('`'));
    let (command, _) = command.unwrap_or_else(|| panic!("no command for {subject} in {text}"));

    assert!(command.starts_with("access accept "), "{command}");
    command.split(' ').collect()
}
