//! Guide for a restore: the commands for each member of this cluster.

use kvorum_console_api::{DiskReport, MemberReport, MemberStatus, Overview};

use crate::api;
use crate::components::{Cell, DataTable, TableRow, TablesFuture};
use crate::text::bytes::shell_word;

/// Place of the snapshot on each machine, where the user of the service can read it.
const FILE: &str = "/var/tmp/snapshot.db";
/// Data directory of a member that does not answer.
const DATA_DIR: &str = "/var/lib/kvorum";
const EVERY: &str = "every member";

/// Requests what the commands depend on.
pub(super) fn ask(_: String) -> TablesFuture {
    Box::pin(async {
        let overview: Overview = api::get("/admin/v1/overview").await?;
        let disks = api::disk_reports().await?;
        let has_ca = api::authority().await?.own.is_some();
        Ok(vec![guide(&overview.members, &disks, has_ca)])
    })
}

fn guide(members: &[MemberStatus], disks: &[MemberReport<DiskReport>], has_ca: bool) -> DataTable {
    // A member without a name has never started.
    let named: Vec<_> = members.iter().filter(|it| !it.name.is_empty()).collect();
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

    let every = |command: String| (EVERY.to_owned(), command);
    // The name of each downloaded file matches. With several files, nothing is copied.
    let copy = format!("sudo install -o kvorum -g kvorum -m 600 ./*-revision-*.db {FILE}");
    let before = [copy, "sudo systemctl stop kvorum".to_owned()].map(every);
    let after = every("sudo systemctl start kvorum".to_owned());
    let steps = before.into_iter().chain(restore).chain([after]);
    let rows = steps.enumerate().map(|(number, (name, command))| TableRow {
        id: format!("step {}", number + 1),
        cells: vec![Cell::text(name), Cell::Command(command)],
        changes: Vec::new(),
    });

    DataTable {
        title: "Restore a snapshot".to_owned(),
        remarks: vec![
            "a restore replaces the cluster by a new one with the data of the snapshot; everything written later is lost"
                .to_owned(),
            "the audit log and the curves of this console are not in the snapshot and stay in the old directories"
                .to_owned(),
            "copy the downloaded file to every machine, and run the first line in its directory there".to_owned(),
            "run each line on the machines that it names, and begin a line only when the one before is done everywhere"
                .to_owned(),
        ],
        columns: &["On the machine of", "Run"],
        rows: rows.collect(),
        empty: String::new(),
    }
}

/// Returns the command that moves the data directory away and restores the snapshot in its place.
fn restore_command(member: &MemberStatus, data_dir: &str, cluster: &str, has_ca: bool) -> String {
    let word = |text: &str| shell_word(text.as_bytes());
    let old = format!("{data_dir}.old");
    let pki = if has_ca {
        format!(" --pki-dir {}", word(&format!("{old}/pki")))
    } else {
        String::new()
    };

    let data_dir = word(data_dir);
    let old = word(&old);
    format!(
        "sudo mv -T {data_dir} {old} && sudo install -d -o kvorum -g kvorum -m 700 {data_dir} && sudo -u kvorum kvorum \
         snapshot restore {FILE} --data-dir {data_dir} --name {} --initial-cluster {} --initial-advertise-peer-urls {} \
         --bump-revision 1000000000 --mark-compacted{pki}",
        word(&member.name),
        word(cluster),
        word(&member.peer_urls.join(",")),
    )
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberAnswer;

    use super::*;

    #[test]
    fn each_member_gets_its_own_command() {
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
            answer: MemberAnswer::Report(DiskReport {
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
        assert_eq!(names, [EVERY, EVERY, "a", "my b", EVERY]);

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
