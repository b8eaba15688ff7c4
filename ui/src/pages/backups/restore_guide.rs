//! Restore instructions, with the commands for each member of this cluster.

use kvorum_admin_api::{DiskReport, MemberReport, MemberStatus, Overview};

use crate::api;
use crate::components::{Cell, DataTable, TableRow, TablesFuture};
use crate::text::bytes::shell_word;

/// Snapshot path on each host. It must be readable by the service user.
const FILE: &str = "/var/tmp/snapshot.db";
/// Data directory to assume for an unreachable member.
const DATA_DIR: &str = "/var/lib/kvorum";
const ALL_MEMBERS: &str = "all members";

/// Fetches the membership, data directories and CA status, and builds the instructions.
pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        let has_ca = api::ca_status().await?.cluster_ca.is_some();
        Ok(vec![guide(&overview.members, &disks, has_ca)])
    })
}

fn guide(members: &[MemberStatus], disks: &[MemberReport<DiskReport>], has_ca: bool) -> DataTable {
    // A member without a name has never started.
    let named: Vec<_> = members
        .iter()
        .filter(|member| !member.name.is_empty())
        .collect();
    let urls = named.iter().flat_map(|member| {
        let urls = member.peer_urls.iter();
        urls.map(|url| format!("{}={url}", member.name))
    });
    let cluster = urls.collect::<Vec<_>>().join(",");

    let restore = named.iter().map(|member| {
        let disk = disks.iter().find(|disk| disk.member_id == member.id);
        let data_dir = disk.and_then(|disk| Some(disk.report()?.data_dir.as_str()));
        let command = restore_command(member, data_dir.unwrap_or(DATA_DIR), &cluster, has_ca);
        (member.name.clone(), command)
    });

    let on_all_members = |command: String| (ALL_MEMBERS.to_owned(), command);
    // The glob matches the name of any downloaded snapshot. If it matches several files, nothing is copied.
    let copy = format!("sudo install -o kvorum -g kvorum -m 600 ./*-revision-*.db {FILE}");
    let before = [copy, "sudo systemctl stop kvorum".to_owned()].map(on_all_members);
    let after = on_all_members("sudo systemctl start kvorum".to_owned());
    let steps = before.into_iter().chain(restore).chain([after]);
    let rows = steps.enumerate().map(|(number, (name, command))| TableRow {
        id: format!("step {}", number + 1),
        cells: vec![Cell::text(name), Cell::Command(command)],
        actions: Vec::new(),
    });

    DataTable {
        title: "Restore from snapshot".to_owned(),
        notes: vec![
            "a restore replaces the cluster with a new one built from the snapshot; later writes are lost".to_owned(),
            "snapshots exclude the audit log and metrics history, which remain in the old data directories".to_owned(),
            "copy the snapshot to every host and run the first command in the directory that contains it".to_owned(),
            "run each command on the listed members, and complete each step everywhere before the next".to_owned(),
        ],
        columns: &["Run on", "Command"],
        rows: rows.collect(),
        empty: String::new(),
    }
}

/// Returns the command that moves the data directory aside and restores the snapshot into a new one.
fn restore_command(member: &MemberStatus, data_dir: &str, cluster: &str, has_ca: bool) -> String {
    let quote = |text: &str| shell_word(text.as_bytes());
    let old = format!("{data_dir}.old");
    let pki = if has_ca {
        format!(" --pki-dir {}", quote(&format!("{old}/pki")))
    } else {
        String::new()
    };

    let data_dir = quote(data_dir);
    let old = quote(&old);
    format!(
        "sudo mv -T {data_dir} {old} && sudo install -d -o kvorum -g kvorum -m 700 {data_dir} && sudo -u kvorum kvorum \
         snapshot restore {FILE} --data-dir {data_dir} --name {} --initial-cluster {} --initial-advertise-peer-urls {} \
         --bump-revision 1000000000 --mark-compacted{pki}",
        quote(&member.name),
        quote(cluster),
        quote(&member.peer_urls.join(",")),
    )
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;

    #[test]
    fn generates_command_per_member() {
        let member = |id: &str, name: &str| MemberStatus {
            id: id.into(),
            name: name.into(),
            peer_urls: vec![format!("https://10.0.0.{id}:2380")],
            ..MemberStatus::default()
        };
        let members = [member("1", "a"), member("2", "my b"), member("3", "")];

        let disks = [MemberReport {
            member_id: "1".into(),
            member_name: "a".into(),
            is_self: true,
            response: MemberResponse::Report(DiskReport {
                data_dir: "/data/a".into(),
                ..DiskReport::default()
            }),
        }];
        let table = guide(&members, &disks, true);
        let steps = table.rows.iter().map(|row| match &row.cells[..] {
            [Cell::Text(name, _), Cell::Command(command)] => (name.as_str(), command.as_str()),
            other => panic!("{other:?}"),
        });

        let steps: Vec<_> = steps.collect();
        let names: Vec<_> = steps.iter().map(|step| step.0).collect();
        assert_eq!(names, [ALL_MEMBERS, ALL_MEMBERS, "a", "my b", ALL_MEMBERS]);

        let a = "sudo mv -T /data/a /data/a.old && sudo install -d -o kvorum -g kvorum -m 700 /data/a && sudo -u kvorum \
                 kvorum snapshot restore /var/tmp/snapshot.db --data-dir /data/a --name a --initial-cluster \
                 'a=https://10.0.0.1:2380,my b=https://10.0.0.2:2380' --initial-advertise-peer-urls \
                 https://10.0.0.1:2380 --bump-revision 1000000000 --mark-compacted --pki-dir /data/a.old/pki";
        assert_eq!(steps[2].1, a);

        assert!(
            steps[3]
                .1
                .contains("--data-dir /var/lib/kvorum --name 'my b'")
        );
    }
}
