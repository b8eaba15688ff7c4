//! Converts the state machine's tables to etcd's database format.

use kvorum_core::StateMachine;
use kvorum_etcd_files::bbolt::{EtcdMember, SnapshotTables};

/// Returns members, alarms, users and roles. The other fields have their defaults.
pub fn etcd_tables(machine: &StateMachine) -> SnapshotTables {
    let members = machine.members().iter().map(|m| EtcdMember {
        id: m.id,
        peer_urls: m.peer_urls.clone(),
        is_learner: m.is_learner,
        name: m.name.clone(),
        client_urls: m.client_urls.clone(),
    });

    let alarms = machine.alarms().list(0);

    SnapshotTables {
        members: members.collect(),
        alarms: alarms.iter().map(|a| (a.member_id, a.alarm)).collect(),
        auth_revision: machine.auth().revision(),
        auth_enabled: machine.auth().is_enabled(),
        users: machine.auth().users().cloned().collect(),
        roles: machine.auth().roles().cloned().collect(),
        ..SnapshotTables::default()
    }
}
