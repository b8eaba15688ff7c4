//! Keeps a view of keys live, without downloading it again while only other keys change.

use kvorum_admin_api::queries::ChangeCheckQuery;
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_ui_logic::live::ConnectionStatus;
pub(crate) use kvorum_ui_logic::pages::keys::follow::Watched;
use kvorum_ui_logic::pages::keys::follow::{FollowRequest, Follower, Freshness};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::live_context::use_live;

/// Increments `reload` when the watched keys have changed. `watched` is `None` while the view is loading or paused, so
/// requests do not pile up on a slow link. Requests are at least `interval_ms` apart.
pub(crate) fn follow_changes(
    watched: Memo<Option<Watched>>,
    reload: RwSignal<u32>,
    interval_ms: u64,
) -> Memo<Freshness> {
    let live = use_live();
    let store_revision = live.select(|overview| overview.now.store.revision);
    let follower = RwSignal::new(Follower::new(interval_ms));

    Effect::new(move || {
        live.clock_ms.track();
        let (keys, revision) = (watched.get(), store_revision.get());
        let request = follower
            .try_update(|follower| follower.advance(keys.as_ref(), revision, api::now_ms()));

        match request.flatten() {
            Some(FollowRequest::Check(keys, after)) => spawn_local(async move {
                let unchanged_until = check(&keys, after).await;
                if follower.try_update(|follower| follower.complete_check(keys, unchanged_until))
                    == Some(true)
                {
                    let _ = reload.try_update(|count| *count += 1);
                }
            }),
            Some(FollowRequest::Reload) => reload.update(|count| *count += 1),
            None => {}
        }
    });

    Memo::new(move |_| {
        let (keys, revision) = (watched.get(), store_revision.get());
        follower.with(|follower| follower.freshness(keys.as_ref(), revision))
    })
}

/// Returns the counter of one view, which also increases whenever `cause` changes.
pub(super) fn reload_counter(cause: impl Fn() -> (u32, i64) + 'static) -> RwSignal<u32> {
    let reload = RwSignal::new(0);
    Effect::new(move |before: Option<(u32, i64)>| {
        let now = cause();
        if before.is_some_and(|before| before != now) {
            reload.update(|count| *count += 1);
        }
        now
    });
    reload
}

/// Says whether a view is live, and which revision it shows. `loaded` is the one at which it was read.
#[component]
pub(super) fn LivePin(
    is_following: Signal<bool>,
    freshness: Memo<Freshness>,
    loaded: Signal<i64>,
) -> impl IntoView {
    // A member without a leader, or a lost connection, delivers no changes.
    let live = use_live();
    let has_leader = live.select(|overview| overview.raft.leader_id.is_some());
    let is_live = Memo::new(move |_| {
        let is_connected = has_leader.get() && live.connection_status() == ConnectionStatus::Live;
        is_connected && is_following.get() && !freshness.get().is_behind
    });
    let revision = move || format::signed(freshness.get().revision.unwrap_or_else(|| loaded.get()));

    view! {
        <span class="pin" data-level=move || is_live.get().then_some("good")>
            <i class="dot"></i>{move || if is_live.get() { "Live at revision " } else { "Revision " }}{revision}
        </span>
    }
    .into_any()
}

/// Returns the revision up to which the keys are unchanged. After an error, the view's own request reports the problem.
async fn check(keys: &Watched, after: i64) -> Option<i64> {
    let query = ChangeCheckQuery {
        prefix: None,
        prefix64: Some(base64::encode_url(&keys.prefix)),
        only_readable: true,
        after,
        shallow: keys.is_shallow,
    };
    let check = api::call(endpoints::CheckChanges, &query).await.ok()?;
    (!check.has_changed).then_some(check.revision)
}
