//! Leader changes that the members remember: requested anew as soon as the leader or its term is another.

use std::time::Duration;

use kvorum_console_api::LeaderChange;
use leptos::prelude::*;

use crate::api;
use crate::last_answer::{Repeated, use_repeated_value};
use crate::live_context::use_live;
use crate::polling::repeat_while_open;

/// Time after which a new change is requested once more, as other members may know its reason only then.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Interval of further requests, which matter after failed ones.
const REFRESH_MS: u32 = 15_000;

/// Leader changes, newest first.
#[derive(Clone, Copy)]
pub(crate) struct LeaderChanges {
    pub(crate) state: Repeated<Vec<LeaderChange>>,
    /// Incremented to repeat the request.
    pub(crate) again: RwSignal<u32>,
}

impl LeaderChanges {
    /// Requests the changes as long as the current component exists.
    pub(crate) fn provide() -> Self {
        let live = use_live().live;
        let again = RwSignal::new(0u32);
        let ask = move || {
            // Without effect if the page no longer exists.
            let _ = again.try_update(|again| *again = again.wrapping_add(1));
        };
        let led_by = Memo::new(move |_| {
            live.with(|live| {
                let raft = live.overview.as_ref().map(|overview| &overview.raft);
                raft.map(|raft| (raft.term, raft.leader_id.clone()))
            })
        });
        Effect::new(move |before: Option<Option<(u64, String)>>| {
            let led_by = led_by.get();
            if before
                .flatten()
                .is_some_and(|before| Some(before) != led_by)
            {
                ask();
                set_timeout(ask, ASK_AGAIN_AFTER);
            }
            led_by
        });
        repeat_while_open(again, REFRESH_MS);

        let changes = Self {
            state: use_repeated_value(Memo::new(|_| ()), again, |()| api::leader_changes()),
            again,
        };
        provide_context(changes);
        changes
    }
}
