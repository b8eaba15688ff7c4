//! The console's view of a member, separate from the request API in [`MemberHandle`].

use kvorum_admin_api::TrafficReport;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission};

use crate::handle::MemberHandle;
use crate::inspect::traffic::TrafficRecorder;
use crate::kv::history::{KeyVersion, StoreHistory};

/// Reports and administrative operations that only the console needs. Cheap to create and clone.
#[derive(Clone, Debug)]
pub struct Inspector {
    pub(super) handle: MemberHandle,
}

impl MemberHandle {
    /// Returns the API for the console.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector {
            handle: self.clone(),
        }
    }

    /// Creates a recorder whose counts appear in [`Inspector::traffic`]. It lives as long as the member.
    #[must_use]
    pub fn new_traffic_recorder(&self) -> TrafficRecorder {
        let recorder = TrafficRecorder::new();
        self.shared.traffic.lock().push(recorder.clone());
        recorder
    }
}

impl Inspector {
    /// Returns the busiest clients and prefixes of this member. The span is shortened by up to 30 seconds, to the start
    /// of an interval. One that ended `age_s` seconds ago is extended to whole intervals instead.
    #[must_use]
    pub fn traffic(&self, span_s: u64, age_s: Option<u64>) -> TrafficReport {
        let recorders = self.handle.shared.traffic.lock().clone();
        TrafficReport::sum(
            recorders
                .iter()
                .flat_map(|recorder| recorder.reports(span_s, age_s)),
        )
    }

    /// Returns the latest `limit` retained changes of a key, including deletions, oldest first.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the key or the state store has failed.
    pub fn key_history(
        &self,
        caller: &AuthInfo,
        key: &[u8],
        limit: usize,
    ) -> Result<Vec<KeyVersion>, Error> {
        let required = || vec![RequiredPermission::read(key, &[])];
        let permit = self.handle.begin_read(caller, required)?;
        let versions = StoreHistory(&self.handle.shared).versions(key, limit);
        let versions = versions.map_err(|error| self.handle.storage_failed(error))?;
        self.handle.finish_read(caller, permit, required)?;
        Ok(versions)
    }
}
