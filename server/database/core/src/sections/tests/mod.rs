//! The rows of the table in `server/decisions/sections.md`.

mod random;
mod site;

use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::{
    DeclaredAccess, DeclaredFile, DeclaredRole, Section, SectionKind, UserSection, UsersDeclare,
};

use crate::ca::{merge_timelines, section_id};
use site::Site;

fn shop(prefixes: &[&str]) -> Section {
    Section {
        kind: SectionKind::Application.into(),
        name: "shop".to_owned(),
        access: Some(DeclaredAccess {
            prefixes: prefixes.iter().map(|prefix| (*prefix).to_owned()).collect(),
            ..DeclaredAccess::default()
        }),
        ..Section::default()
    }
}

fn carol(key: u8, role: DeclaredRole) -> Section {
    Section {
        kind: SectionKind::User.into(),
        name: "carol".to_owned(),
        key: vec![key; 32].into(),
        access: Some(DeclaredAccess {
            role: role.into(),
            ..DeclaredAccess::default()
        }),
        ..Section::default()
    }
}

fn administrator(key: u8) -> Section {
    carol(key, DeclaredRole::Administrator)
}

fn channel(digest: u8) -> Section {
    Section {
        kind: SectionKind::Channel.into(),
        name: "ops".to_owned(),
        key: vec![digest; 32].into(),
        access: Some(DeclaredAccess::default()),
        ..Section::default()
    }
}

/// Returns an old and a new version of each kind of section.
fn changes() -> [(Section, Section); 4] {
    [
        (shop(&["/payroll/"]), shop(&["/shop/"])),
        (administrator(1), administrator(2)),
        (administrator(1), carol(1, DeclaredRole::Observer)),
        (channel(1), channel(2)),
    ]
}

#[test]
fn edit_applies_to_the_site_and_no_number_of_spares_undoes_it() {
    for (old, new) in changes() {
        let mut site = Site::new([Some(&old); 3]);
        site.edit(1, Some(&new));
        site.assert_in_effect(Some(&new));

        (0..3).for_each(|host| site.swap(host, Some(&old)));
        site.assert_in_effect(Some(&new));

        site.edit(2, None);
        site.edit(2, Some(&old));
        site.assert_in_effect(Some(&old));
    }
}

#[test]
fn image_applies_with_its_last_host_and_can_be_rolled_back() {
    for (old, new) in changes() {
        let mut site = Site::new([Some(&old); 3]);
        for (from, to) in [(&old, &new), (&new, &old)] {
            site.swap(0, Some(to));
            site.assert_in_effect(Some(from));
            site.swap(1, Some(to));
            site.swap(2, Some(to));
            site.assert_in_effect(Some(to));
        }
    }
}

#[test]
fn dead_host_delays_all_but_a_removal_or_a_reduction() {
    let old = shop(&["/a/", "/b/"]);
    let (less, other) = (shop(&["/a/"]), shop(&["/c/"]));
    for (image, expected) in [
        (None, None),
        (Some(&less), Some(&less)),
        (Some(&other), Some(&old)),
    ] {
        let mut site = Site::new([Some(&old); 3]);
        site.swap(0, image);
        site.swap(1, image);
        site.assert_in_effect(Some(&old));

        site.set_dead(Some(2));
        site.assert_in_effect(expected);
    }
}

#[test]
fn reboot_of_the_only_edited_host_changes_nothing() {
    let section = administrator(1);
    let mut site = Site::new([None; 3]);
    site.edit(0, Some(&section));
    site.swap(1, None);
    site.swap(2, None);
    site.set_dead(Some(0));
    site.assert_in_effect(Some(&section));
}

#[test]
fn deletion_ends_a_user_at_once_and_an_application_with_its_last_voter() {
    let mut site = Site::new([Some(&administrator(1)); 3]);
    site.edit(1, None);
    site.assert_in_effect(None);

    let section = shop(&["/shop/"]);
    let mut site = Site::new([Some(&section); 3]);
    site.set_dead(Some(2));
    site.edit(0, None);
    site.edit(1, None);
    site.assert_in_effect(Some(&section));

    site.swap(2, None);
    site.assert_in_effect(None);
    assert!(
        site.auth.user("shop").is_some(),
        "its keys still belong to it"
    );

    (0..3).for_each(|host| site.swap(host, Some(&section)));
    site.assert_in_effect(None);
    site.edit(0, None);
    site.edit(0, Some(&section));
    site.assert_in_effect(Some(&section));
}

#[test]
fn edit_also_ends_the_earlier_versions_that_have_what_it_takes_away() {
    let first = shop(&["/a/", "/x/"]);
    let last = shop(&["/a/", "/y/"]);
    let mut site = Site::new([Some(&first); 3]);
    site.edit(0, Some(&shop(&["/a/", "/x/", "/y/"])));
    site.edit(0, Some(&last));

    site.swap(0, Some(&first));
    site.assert_in_effect(Some(&last));
}

#[test]
fn new_cluster_starts_from_all_its_files_and_a_spare_adds_nothing() {
    let section = administrator(1);
    Site::new([None, None, Some(&section)]).assert_in_effect(Some(&section));

    let mut site = Site::new([None; 3]);
    site.swap(2, Some(&section));
    site.assert_in_effect(None);
}

#[test]
fn restored_host_keeps_the_restored_access_and_removed_access_needs_every_host() {
    let section = administrator(1);
    let site = Site::new([Some(&section); 3]);
    site.restore(&site, None).assert_in_effect(Some(&section));

    let mut later = site.clone();
    (0..3).for_each(|host| later.swap(host, None));
    let mut restored = site.restore(&later, Some(&section));
    restored.join(Some(&section));
    restored.assert_in_effect(None);
    restored.join(Some(&section));
    restored.assert_in_effect(Some(&section));
}

#[test]
fn way_back_with_old_files_keeps_what_both_states_have() {
    let (first, second, both) = (shop(&["/a/"]), shop(&["/b/"]), shop(&["/a/", "/b/"]));
    for (old, edits) in [(&both, vec![&first]), (&first, vec![&second, &both])] {
        let mut earlier = Site::new([Some(old); 3]);
        let mut later = earlier.clone();
        for edit in edits {
            later.edit(0, Some(edit));
        }
        earlier
            .restore(&later, Some(old))
            .assert_in_effect(Some(&first));

        // The disks are reverted.
        let mut reconciled = merge_timelines(&[earlier.ca.clone(), later.ca.clone()], 0).ca;
        reconciled.limit_sections(&later.ca);
        for change in earlier.ca.missed_revocations(&reconciled, &[].into()) {
            earlier.apply(change.op.expect("is a change"));
        }
        earlier.assert_in_effect(Some(&first));
    }
}

#[test]
fn restore_from_before_level_5_keeps_an_application_whose_rights_were_given_again() {
    let (first, second, both) = (shop(&["/a/"]), shop(&["/b/"]), shop(&["/a/", "/b/"]));
    let mut later = Site::new([Some(&first); 3]);
    let accounts = later.auth.clone();
    later.edit(0, Some(&second));
    later.edit(0, Some(&both));

    let mut restored = Site::at_level_4(1);
    let mut ca = merge_timelines(&[later.ca.clone(), restored.ca.clone()], 0).ca;
    ca.limit_sections(&restored.ca);
    restored.ca = ca.for_restored_cluster();
    restored.ca.require_records();
    restored.auth = accounts;
    restored.arrive(0, Some(&both));

    let in_effect = restored.ca.section(&section_id(&first));
    assert_eq!(in_effect, Some(&first));
}

#[test]
fn restored_host_does_not_complete_the_deletion_of_an_application() {
    let section = shop(&["/shop/"]);
    let mut site = Site::new([Some(&section); 3]);
    site.edit(0, None);
    site.restore(&site, None).assert_in_effect(Some(&section));
}

#[test]
fn repeated_report_does_not_undo_a_later_edit() {
    let versions = [shop(&["/a/"]), shop(&["/b/"]), shop(&["/c/"])];
    let mut site = Site::new([Some(&versions[0]); 3]);
    site.edit(0, Some(&versions[1]));
    site.edit(1, Some(&versions[2]));

    site.hosts[0].section = Some(versions[0].clone());
    site.edit(0, Some(&versions[1]));
    site.assert_in_effect(Some(&versions[2]));
}

#[test]
fn revocation_overrides_every_file() {
    let mut site = Site::new([Some(&administrator(1)); 3]);
    for change in site.ca.revoking_user("carol", "ada") {
        site.apply(change);
    }
    site.edit(0, None);
    site.edit(0, Some(&administrator(1)));
    assert_eq!(site.ca.declared_users().count(), 0);
    assert!(site.auth.user("carol").is_none());
}

#[test]
fn first_reports_after_an_upgrade_change_no_access() {
    let (old, observer) = (administrator(1), carol(1, DeclaredRole::Observer));
    let mut site = Site::at_level_4(3);
    for (member_id, section) in [(1, &old), (2, &observer)] {
        site.apply(Op::UsersDeclare(UsersDeclare {
            file: Some(DeclaredFile {
                member_id,
                sections: vec![UserSection {
                    user: section.name.clone(),
                    sha256: section.key.clone(),
                    access: section.access.clone(),
                }],
            }),
            ..UsersDeclare::default()
        }));
    }
    let grants = site.ca.declared_user("carol").map(|key| key.grants);

    site.ca.require_records();
    for (host, section) in [Some(&old), Some(&observer), None].into_iter().enumerate() {
        site.arrive(host, section);
        site.assert_in_effect(Some(&observer));
    }
    assert_eq!(site.ca.declared_user("carol").map(|key| key.grants), grants);
}
