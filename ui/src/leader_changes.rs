//! Leader change history, refetched whenever the leader or the term changes.

use std::time::Duration;

use kvorum_admin_api::{LeaderChange, MemberId, endpoints};
use leptos::prelude::*;

use crate::api;
use crate::last_response::{PolledValue, use_polled_value};
use crate::live_context::use_live;
use crate::polling::poll_while_mounted;

/// Delay before a second fetch after a leader change. Other members may not know the cause immediately.
const REFETCH_DELAY: Duration = Duration::from_secs(2);
/// Polling interval, to recover from failed requests.
const REFRESH_MS: u32 = 15_000;

/// Leader changes, newest first.
#[derive(Clone, Copy)]
pub(crate) struct LeaderChanges {
    pub(crate) state: PolledValue<Vec<LeaderChange>>,
    /// Incremented to repeat the request.
    pub(crate) refresh: RwSignal<u32>,
}

impl LeaderChanges {
    /// Provides the context and polls while the current component is mounted.
    pub(crate) fn provide() -> Self {
        let live = use_live().live;
        let refresh = RwSignal::new(0u32);
        let refetch = move || {
            // No-op if the component has been unmounted.
            let _ = refresh.try_update(|count| *count = count.wrapping_add(1));
        };
        let leadership = Memo::new(move |_| {
            live.with(|live| {
                let raft = live.overview.as_ref().map(|overview| &overview.raft);
                raft.map(|raft| (raft.term, raft.leader_id))
            })
        });
        Effect::new(move |previous: Option<Option<(u64, Option<MemberId>)>>| {
            let leadership = leadership.get();
            if previous
                .flatten()
                .is_some_and(|previous| Some(previous) != leadership)
            {
                refetch();
                set_timeout(refetch, REFETCH_DELAY);
            }
            leadership
        });
        poll_while_mounted(refresh, REFRESH_MS);

        let changes = Self {
            state: use_polled_value(Memo::new(|_| ()), refresh, |()| {
                api::get(endpoints::ListLeaderChanges)
            }),
            refresh,
        };
        provide_context(changes);
        changes
    }
}
