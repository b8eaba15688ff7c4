//! Restore instructions, with the commands for each member of this cluster.

use kvorum_admin_api::{DiskReport, MemberReport, MemberStatus};

use crate::components::tables::data_tables::{Cell, DataTable, TableRow};
use crate::text::bytes::shell_word;

/// Data directory to assume for an unreachable member.
const DATA_DIR: &str = "/var/lib/kvorum";

/// Builds the restore instructions for these members.
pub fn guide(
    members: &[MemberStatus],
    disks: &[MemberReport<DiskReport>],
    has_ca: bool,
) -> DataTable {
    // A member without a name has never started.
    let named: Vec<_> = members
        .iter()
        .filter(|member| !member.name.is_empty())
        .collect();
    let data_dir = |member: &MemberStatus| {
        let disk = disks.iter().find(|disk| disk.member_id == member.id);
        let data_dir = disk.and_then(|disk| Some(disk.report()?.data_dir.clone()));
        data_dir.unwrap_or_else(|| DATA_DIR.to_owned())
    };
    let quote = |text: String| shell_word(text.as_bytes());

    let move_aside = named.iter().map(|member| {
        let dir = data_dir(member);
        let old = quote(format!("{dir}.old"));
        let command = format!(
            "sudo systemctl stop kvorum && sudo mv -T {} {old}",
            quote(dir)
        );
        (member.name.clone(), command)
    });
    let restore = named
        .iter()
        .find(|member| !member.is_arbiter)
        .map(|member| {
            // The glob matches the name of any downloaded snapshot.
            let mut command = "sudo kvorum restore --from ./*-revision-*.db".to_owned();
            if has_ca {
                command += &format!(
                    " --pki-dir {}",
                    quote(format!("{}.old/pki", data_dir(member)))
                );
            }
            (member.name.clone(), command)
        });
    let steps = move_aside.chain(restore);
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
            "run the commands in order, the last one in the directory of the snapshot; it prints how to add the other members".to_owned(),
        ],
        columns: &["Run on", "Command"],
        rows: rows.collect(),
        empty: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;

    #[test]
    fn generates_command_per_member() {
        let member = |id: &str, name: &str| MemberStatus {
            id: id.parse().expect("the ID is hexadecimal"),
            name: name.into(),
            ..MemberStatus::default()
        };
        let members = [member("1", "a"), member("2", "my b"), member("3", "")];

        let disks = [MemberReport {
            member_id: "1".parse().expect("the ID is hexadecimal"),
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
        assert_eq!(names, ["a", "my b", "a"]);
        assert!(
            steps[1]
                .1
                .ends_with("mv -T /var/lib/kvorum /var/lib/kvorum.old")
        );
        assert_eq!(
            steps[2].1,
            "sudo kvorum restore --from ./*-revision-*.db --pki-dir /data/a.old/pki"
        );
    }
}
