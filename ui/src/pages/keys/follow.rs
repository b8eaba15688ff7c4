//! Keeps a view of keys live, without downloading it again while only other keys change.

use kvorum_admin_api::queries::ChangeCheckQuery;
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::live::ConnectionStatus;
pub(crate) use kvorum_ui_logic::pages::keys::follow::Watched;
use kvorum_ui_logic::pages::keys::follow::{FollowRequest, Follower, Freshness};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::live_context::use_live;
use crate::loader::Loader;

/// Calls `reload` when the watched keys have changed. `watched` is `None` while the view is loading or paused, so
/// requests do not pile up on a slow link. Requests are at least `interval_ms` apart.
pub(crate) fn follow_changes(
    watched: Memo<Option<Watched>>,
    reload: Callback<()>,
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
                    reload.run(());
                }
            }),
            Some(FollowRequest::Reload) => reload.run(()),
            None => {}
        }
    });

    Memo::new(move |_| {
        let (keys, revision) = (watched.get(), store_revision.get());
        follower.with(|follower| follower.freshness(keys.as_ref(), revision))
    })
}

/// Reloads what has been read for the listing `url` when its keys have changed.
pub(super) fn follow_listing<T: Send + Sync>(
    loader: Loader<T>,
    url: Memo<KeysUrl>,
    revision: fn(&T) -> i64,
    interval_ms: u64,
) -> Memo<Freshness> {
    let watched = Memo::new(move |_| {
        let watched = Watched::listed(&url.get(), loader.get().as_deref().map(revision));
        watched.filter(|_| !loader.status.is_loading.get())
    });
    follow_changes(watched, loader.status.reload, interval_ms)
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
        let is_connected = has_leader.get() && live.connection.get() == ConnectionStatus::Live;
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
