//! Leader change history, refetched whenever the leader or the term changes.

use std::time::Duration;

use kvorum_admin_api::{LeaderChange, endpoints};
use leptos::prelude::*;

use crate::live_context::use_live;
use crate::loader::{Loader, use_get};

/// Delay before a second fetch after a leader change. Other members may not know the cause immediately.
const REFETCH_DELAY: Duration = Duration::from_secs(2);
/// Polling interval, to recover from failed requests.
const REFRESH_MS: u32 = 15_000;

/// Leader changes, newest first.
#[derive(Clone, Copy)]
pub(crate) struct LeaderChanges(pub(crate) Loader<Vec<LeaderChange>>);

impl LeaderChanges {
    /// Provides the context and polls while the current component is mounted.
    pub(crate) fn provide() -> Self {
        let changes = use_get(endpoints::ListLeaderChanges).poll(REFRESH_MS);
        let reload = move || _ = changes.status.reload.try_run(());
        let leadership =
            use_live().select(|overview| Some((overview.raft.term, overview.raft.leader_id)));
        Effect::new(move |before: Option<Option<_>>| {
            let now = leadership.get();
            if before.flatten().is_some_and(|before| Some(before) != now) {
                reload();
                set_timeout(reload, REFETCH_DELAY);
            }
            now
        });

        provide_context(Self(changes));
        Self(changes)
    }
}
