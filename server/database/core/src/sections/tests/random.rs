//! Random edits, rollouts, rollbacks, spares, dead hosts and restores, checked against the promises of the manual.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_proto::kvorumpb::{DeclaredRole, Section, SectionKind};
use kvorum_test_support::{Rng, seeds};

use super::site::Site;
use super::{administrator, carol, channel, shop};
use crate::ca::covers;

fn versions(seed: u64) -> Vec<Option<Section>> {
    let sections = match seed % 3 {
        0 => vec![
            shop(&["/a/"]),
            shop(&["/b/"]),
            shop(&["/a/", "/b/"]),
            shop(&["/c/"]),
        ],
        1 => vec![
            administrator(1),
            carol(1, DeclaredRole::Observer),
            administrator(2),
        ],
        _ => vec![channel(1), channel(2), channel(3)],
    };
    sections.into_iter().map(Some).chain([None]).collect()
}

struct Run {
    rng: Rng,
    site: Site,
    versions: Vec<Option<Section>>,
    /// Versions that were in effect when an edit took something of them away, and that have not been in effect since.
    ended: Vec<Section>,
    /// Versions that files have removed or reduced, likewise.
    removed: Vec<Section>,
    has_edited: bool,
    backups: Vec<Site>,
}

impl Run {
    fn version(&mut self) -> Option<Section> {
        self.versions[self.rng.usize(..self.versions.len())].clone()
    }

    fn note(&mut self, before: Option<Section>, is_edit: bool) {
        let after = self.site.in_effect();
        self.ended.retain(|version| Some(version) != after.as_ref());
        self.removed
            .retain(|version| Some(version) != after.as_ref());
        if !covers(after.as_ref(), before.as_ref()) {
            let list = if is_edit {
                &mut self.ended
            } else {
                &mut self.removed
            };
            list.extend(before);
        }
    }

    fn edit(&mut self, host: usize, new: Option<&Section>) {
        let before = self.site.in_effect();
        if self.site.hosts[host].section.as_ref() == new || self.site.dead == Some(host) {
            return;
        }
        self.site.edit(host, new);
        self.has_edited = true;

        let is_application = before
            .as_ref()
            .is_some_and(|old| old.kind() == SectionKind::Application);
        let is_in_a_file = self.site.hosts.iter().any(|host| host.section.is_some());
        if new.is_none() && is_application && is_in_a_file {
            // The other files may now agree on a reduction.
            return self.check_files(before, false);
        }
        assert_eq!(self.site.in_effect().as_ref(), new, "an edit takes effect");
        self.note(before, true);
    }

    /// Runs an event that edits no file. `was_swap` says that the voters lacked one host in between.
    fn without_edit(&mut self, was_swap: bool, event: impl FnOnce(&mut Site)) {
        let before = self.site.in_effect();
        event(&mut self.site);
        self.check_files(before, was_swap);
    }

    fn check_files(&mut self, before: Option<Section>, was_swap: bool) {
        let after = self.site.in_effect();
        let hosts = &self.site.hosts;
        let having = hosts.iter().filter(|host| host.section == after).count();
        let voters = hosts.len() - usize::from(was_swap);

        if !covers(before.as_ref(), after.as_ref()) {
            let new = after.as_ref().expect("gives something");
            assert!(having >= voters.max(2), "one file has changed the site");
            assert!(!self.ended.contains(new), "files have undone an edit");
            assert!(
                !self.removed.contains(new) || having == 3,
                "too few files have brought it back"
            );
        } else if after != before {
            let lesser = hosts
                .iter()
                .filter(|host| covers(after.as_ref(), host.section.as_ref()));
            assert!(
                lesser.count() >= 2.min(hosts.len()),
                "one file has reduced it"
            );
        }

        let is_unanimous =
            hosts.len() == 3 && hosts.iter().all(|host| host.section == hosts[0].section);
        if is_unanimous
            && (!self.has_edited || covers(before.as_ref(), hosts[0].section.as_ref()) && !was_swap)
        {
            assert_eq!(
                after, hosts[0].section,
                "the site does not follow its files"
            );
        }
        self.note(before, false);
    }

    fn swap(&mut self, host: usize, new: Option<&Section>) {
        if self.site.hosts.len() > 1 && self.site.dead.is_none_or(|dead| dead == host) {
            self.without_edit(true, |site| site.swap(host, new));
        }
    }

    fn restore(&mut self) {
        let latest = self.site.clone();
        let chosen = self.backups[self.rng.usize(..self.backups.len())].clone();
        let is_latest = self.rng.bool();
        let chosen = if is_latest { &latest } else { &chosen };

        let file = self.version();
        self.site = chosen.restore(&latest, file.as_ref());
        let after = self.site.in_effect();
        for state in [chosen, &latest] {
            assert!(
                covers(state.in_effect().as_ref(), after.as_ref()),
                "a restore has granted something"
            );
        }
        assert!(
            !is_latest || after == latest.in_effect(),
            "a restored host has changed the site"
        );
        self.note(None, false);
    }

    fn step(&mut self) {
        let hosts = self.site.hosts.len();
        let (host, new) = (self.rng.usize(..hosts), self.version());
        let new = new.as_ref();
        match self.rng.u64(..12) {
            _ if hosts < 3 && self.rng.bool() => self.without_edit(false, |site| site.join(new)),
            0 => self.edit(host, new),
            1 => (0..hosts).for_each(|host| self.edit(host, new)),
            2..=4 => self.swap(host, new),
            5..=7 => (0..hosts).for_each(|host| self.swap(host, new)),
            8 if self.site.dead != Some(host) => {
                self.without_edit(false, |site| site.arrive(host, new))
            }
            9 | 10 if hosts == 3 => {
                let dead = self.site.dead.is_none().then_some(host);
                self.without_edit(false, |site| site.set_dead(dead));
            }
            11 => self.restore(),
            _ => {}
        }
        self.backups.push(self.site.clone());
    }
}

#[test]
fn edits_take_effect_and_files_change_the_site_only_together() {
    for seed in seeds(300) {
        let versions = versions(seed);
        let site = Site::new([versions[0].as_ref(); 3]);
        let mut run = Run {
            rng: Rng::with_seed(seed),
            backups: vec![site.clone()],
            site,
            versions,
            ended: Vec::new(),
            removed: Vec::new(),
            has_edited: false,
        };
        let checked = catch_unwind(AssertUnwindSafe(|| {
            (0..25).for_each(|_| run.step());
            run.site.assert_stored();
        }));
        assert!(checked.is_ok(), "seed {seed}");
    }
}
