//! Decides on the users, the CA and the settings of a restore, before anything is written.
//!
//! The later states come from the backups and from the host's old files; `crate::access` has the rules.

use std::path::Path;

use kvorum_core::auth::AuthStore;
use kvorum_core::backend::MetadataWrite;
use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_pki::seal::ClusterKey;
use kvorum_storage::data_dir::PKI;
use kvorum_trust::saved_cluster_key;
use kvorum_types::Timestamp;

use crate::access::{
    CheckedStates, Later, Source, Start, WayBack, converted, describe_reinstated, reconcile,
};
use crate::offline::OldFiles;

/// The choices that concern access.
#[derive(Clone, Copy, Debug)]
pub struct AccessOptions<'a> {
    /// Data directory of the new member. Its present files and those in `replaced` are read.
    pub data_dir: &'a Path,
    /// Restore users and roles as they were, with the keys that only their deletion has ended.
    pub reinstates_users: bool,
}

/// What the backups know about the latest access.
#[derive(Clone, Debug)]
pub(super) struct LatestAccess {
    /// The latest state.
    pub(super) state: SiteState,
    /// The last states of the other timelines.
    pub(super) others: Vec<Later>,
    pub(super) checked: CheckedStates,
    /// The highest revision of any timeline.
    pub(super) revision: i64,
}

/// What a restore starts from.
pub(super) struct AccessSources {
    /// The state at the restore point.
    pub(super) chosen: SiteState,
    /// The state whose CA and settings are restored, unless the host's old files have a later lockout.
    pub(super) site: SiteState,
    /// The key that opens `site`; `None` if the new cluster gets its own CA.
    pub(super) cluster_key: Option<ClusterKey>,
    pub(super) backups: Option<LatestAccess>,
    /// Whether `chosen` is one of the backups, and not a snapshot file that may be newer.
    pub(super) is_from_backups: bool,
}

/// The users, the CA and the settings with which a restored cluster starts.
#[derive(Clone, Debug)]
pub struct RestoredAccess {
    pub(super) site: SiteState,
    /// The users at the restore point, before anything is withheld.
    pub(super) chosen_users: AuthStore,
    pub(super) cluster_key: Option<ClusterKey>,
    /// Rows that record the restore for the backup service.
    pub(super) record_writes: Vec<MetadataWrite>,
    /// The highest revision in the backups; 0 if none were read.
    pub(super) saved_revision: i64,
    /// Access of the chosen or the latest state that the cluster does not get.
    pub withheld: Vec<String>,
    /// Ended access that returns because of [`AccessOptions::reinstates_users`].
    pub reinstated: Vec<String>,
    pub warnings: Vec<String>,
}

impl RestoredAccess {
    pub(super) fn new(sources: AccessSources, options: AccessOptions<'_>) -> Self {
        let AccessSources {
            mut chosen,
            site,
            cluster_key,
            backups,
            is_from_backups,
        } = sources;
        let mut warnings = Vec::new();
        let old_files = OldFiles::of_site(options.data_dir, None, &site, &mut warnings);
        let mut access = Self {
            site,
            chosen_users: chosen.auth.clone(),
            cluster_key,
            record_writes: Vec::new(),
            saved_revision: backups.as_ref().map_or(0, |backups| backups.revision),
            withheld: Vec::new(),
            reinstated: Vec::new(),
            warnings,
        };
        for files in &old_files {
            access.adopt_lockout(files);
        }

        // A cluster that gets its own CA has no administrators' keys.
        let now = Timestamp::now();
        let has_ca = access.cluster_key.is_some();
        if has_ca {
            chosen = converted(&chosen, now);
            access.site.ca = converted(&access.site, now).ca;
        }

        let mut later = Vec::new();
        let mut checked = CheckedStates::default();
        if let Some(backups) = backups {
            later.push(Later {
                state: backups.state,
                source: Source::NewestBackup,
            });
            later.extend(backups.others);
            checked = backups.checked;
        }
        later.extend(old_files.iter().map(OldFiles::to_later));

        let mut start = Start::restore(&chosen, &access.site.ca);
        if is_from_backups {
            start = start.out_of_backups();
        }
        let mut outcome = reconcile(&start, &later, now);
        if options.reinstates_users {
            let reinstated = reconcile(&start.reinstating_users(), &later, now);
            access.reinstated = describe_reinstated(&reinstated, &outcome, now);
            outcome = reinstated;
        }

        let withheld = outcome.withheld.iter();
        let withheld = withheld.filter(|change| has_ca || !change.is_certificate());
        access.withheld = withheld.map(ToString::to_string).collect();

        // The snapshot of a cluster without a CA and backups is restored exactly, as etcd does it.
        let site = &mut access.site;
        site.auth = outcome.auth.clone();
        let has_backups = SITE_RECORD.stored(&site.console).is_some();
        if site.ca.is_initialized() || has_backups || !old_files.is_empty() {
            let mut way_back = WayBack::new(site.auth.clone(), outcome.known_revision, now);
            way_back.has_reinstated_users = options.reinstates_users;

            access.record_writes = way_back.record_writes(&outcome.withheld_users, checked);
            site.auth = way_back.auth;
        }

        site.ca = outcome.ca;
        site.ca.date_replaced_members(now.unix_s());
        access
    }

    /// Takes the CA and the settings of old files with a later lockout. The thief has the keys of the earlier CA.
    fn adopt_lockout(&mut self, files: &OldFiles) {
        let locked = &files.state;
        if self.cluster_key.is_none() || !self.site.ca.lacks_lockout_of(&locked.ca) {
            return;
        }

        let dir = files.dir.display();
        let key = saved_cluster_key(&files.dir.join(PKI), &locked.ca).ok();
        match key.filter(|_| !locked.ca.lacks_lockout_of(&self.site.ca)) {
            Some(key) => {
                self.site = locked.clone();
                self.cluster_key = Some(key);
                self.warnings.push(format!(
                    "the CA and the settings are those in {dir}, where a stolen host was locked out later"
                ));
            }
            None => self.warnings.push(format!(
                "this undoes the lockout of a stolen host in {dir}. Repeat it before the thief can connect"
            )),
        }
    }
}
