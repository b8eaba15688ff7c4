//! Decides on the users, the CA and the settings of a restore, before anything is written.
//!
//! The later states come from the backups and from the host's old files; `crate::access` has the rules.

use std::path::Path;

use kvorum_core::auth::AuthStore;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::ca::CaState;
use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_pki::seal::ClusterKey;
use kvorum_storage::data_dir::PKI;
use kvorum_trust::saved_cluster_key;
use kvorum_types::Timestamp;

use crate::access::{
    AccessChange, CheckedStates, WayBack, combine_keys, describe_disabled, describe_keys,
    describe_passwords, describe_users, reinstate_keys, withhold, withhold_ended_in, withhold_keys,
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
    /// The latest state, whose users lack what any other timeline has ended.
    pub(super) state: SiteState,
    /// The last CA of each timeline.
    pub(super) cas: Vec<CaState>,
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
}

/// The users, the CA and the settings with which a restored cluster starts.
#[derive(Clone, Debug)]
pub struct RestoredAccess {
    pub(super) site: SiteState,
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
            chosen,
            site,
            cluster_key,
            backups,
        } = sources;
        let mut warnings = Vec::new();
        let old_files = OldFiles::of_site(options.data_dir, None, &site, &mut warnings);
        let mut access = Self {
            site,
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

        let now = Timestamp::now();
        let saved = backups.as_ref().map(|backups| &backups.state);
        let (auth, latest) = remaining_users(&chosen, saved, &old_files, &access.site.ca);
        let known_revision = latest.auth.revision().max(chosen.auth.revision());

        let mut cas = vec![&access.site.ca];
        cas.extend(saved.map(|state| &state.ca));
        cas.extend(backups.iter().flat_map(|backups| &backups.cas));
        cas.extend(old_files.iter().map(|files| &files.state.ca));
        let merged = combine_keys(&cas, &chosen, now);
        let later_keys = || {
            let states = saved.into_iter().chain([latest]);
            states.flat_map(|state| state.ca.client_keys.values())
        };
        let mut ca = merged.clone();
        withhold_keys(&mut ca, &auth, &chosen.ca, later_keys(), now);

        (access.site.auth, access.site.ca) = if options.reinstates_users {
            let mut reinstated = merged;
            reinstate_keys(&mut reinstated, &chosen, now);
            withhold_keys(&mut reinstated, &chosen.auth, &chosen.ca, later_keys(), now);

            access.reinstated = texts([
                describe_users(&chosen.auth, &auth),
                describe_passwords(&chosen.auth, &auth),
                describe_keys(&reinstated, &ca),
            ]);
            (chosen.auth.clone(), reinstated)
        } else {
            (auth, ca)
        };

        let mut later_cas = vec![&latest.ca];
        later_cas.extend(backups.as_ref().map(|backups| &backups.state.ca));
        access.list_withheld(&chosen, &latest.auth, &later_cas);

        // The snapshot of a cluster without a CA and backups is restored exactly, as etcd does it.
        let site = &mut access.site;
        let has_backups = SITE_RECORD.stored(&site.console).is_some();
        if site.ca.is_initialized() || has_backups || !old_files.is_empty() {
            let mut way_back = WayBack::new(site.auth.clone(), known_revision, now);
            way_back.has_reinstated_users = options.reinstates_users;

            let checked = backups.map(|backups| backups.checked).unwrap_or_default();
            access.record_writes = way_back.record_writes(checked);
            site.auth = way_back.auth;
        }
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

    fn list_withheld(&mut self, chosen: &SiteState, latest: &AuthStore, later_cas: &[&CaState]) {
        let SiteState { auth, ca, .. } = &self.site;
        let mut ended = describe_users(&chosen.auth, auth);
        ended.extend(describe_passwords(&chosen.auth, auth));
        let mut added = describe_users(latest, auth);
        added.retain(|change| !ended.contains(change));

        if self.cluster_key.is_some() {
            ended.extend(describe_keys(&chosen.ca, ca));
            for change in later_cas.iter().flat_map(|later| describe_keys(later, ca)) {
                if !ended.contains(&change) && !added.contains(&change) {
                    added.push(change);
                }
            }
        }

        let with_reason = |changes: Vec<AccessChange>, reason: &'static str| {
            let changes = changes.into_iter();
            changes.map(move |change| format!("{} ({reason})", change.text))
        };
        self.withheld.extend(with_reason(ended, "ended later"));
        self.withheld
            .extend(with_reason(added, "only in the latest state"));
        self.withheld
            .extend(texts([describe_disabled(&chosen.auth, auth)]));
    }
}

/// Returns the chosen users without what was ended later, and the latest state that was taken into account.
fn remaining_users<'a>(
    chosen: &'a SiteState,
    saved: Option<&'a SiteState>,
    old_files: &'a [OldFiles],
    restored_ca: &CaState,
) -> (AuthStore, &'a SiteState) {
    let mut auth = chosen.auth.clone();
    let mut latest = chosen;
    if let Some(saved) = saved {
        auth = withhold(&auth, &auth, &saved.auth, saved.ca.is_initialized());
        latest = saved;
    }

    let old_files = old_files.iter().filter(|files| !files.is_superseded);
    for state in old_files.map(|files| &files.state) {
        let is_later = state.auth.revision() >= latest.auth.revision().max(auth.revision());
        if is_later && !state.ca.lacks_lockout_of(restored_ca) {
            auth = withhold_ended_in(&auth, state);
            latest = state;
        }
    }
    (auth, latest)
}

fn texts<const N: usize>(changes: [Vec<AccessChange>; N]) -> Vec<String> {
    let changes = changes.into_iter().flatten();
    changes.map(|change| change.text).collect()
}
