//! The hook through which all pages load their data.
//!
//! A `LocalResource` sends one request at a time, so responses arrive in order, and polls do not pile up on a slow link. But it
//! would also make new parameters wait for the response to the old ones, which takes minutes in a backup. So each set of
//! parameters gets a resource of its own.

use std::sync::Arc;

use kvorum_admin_api::{Empty, Endpoint};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::last_response::LastResponse;
use kvorum_ui_logic::live::ConnectionStatus;
use leptos::prelude::*;
use serde::de::DeserializeOwned;

use crate::api;
use crate::live_context::use_live;
use crate::polling::poll_while_mounted;

/// Notified when the user has changed something, so that the page shows the result without delay. Provided as a context.
#[derive(Clone, Copy, Default)]
pub(crate) struct Edits(Trigger);

impl Edits {
    pub(crate) fn notify(self) {
        self.0.notify();
    }

    /// Calls `react` after each edit, while the current component is mounted.
    pub(crate) fn listen(self, react: Callback<()>) {
        Effect::watch(move || self.0.track(), move |(), _, _| react.run(()), false);
    }
}

pub(crate) fn use_edits() -> Edits {
    expect_context()
}

/// State of a [`Loader`], without its data.
#[derive(Clone, Copy)]
pub(crate) struct LoadStatus {
    /// Time at which the last successful response was requested.
    pub(crate) requested_ms: Memo<Option<u64>>,
    /// Error of the latest request.
    pub(crate) failure: Memo<Option<ApiError>>,
    pub(crate) is_loading: Memo<bool>,
    /// Whether the current parameters have no response yet. The data and the error are then those of earlier ones.
    pub(crate) is_outdated: Memo<bool>,
    /// Counts the reloads.
    round: RwSignal<u32>,
    /// Repeats the request.
    pub(crate) reload: Callback<()>,
}

/// Data from the admin API.
pub(crate) struct Loader<T: Send + Sync + 'static> {
    /// Last successful response. It stays during the next request, and if a repeated one fails.
    pub(crate) last: Memo<Option<Arc<T>>>,
    pub(crate) status: LoadStatus,
}

impl<T: Send + Sync> Clone for Loader<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: Send + Sync> Copy for Loader<T> {}

/// Loads from an endpoint that has no parameters.
pub(crate) fn use_get<E>(endpoint: E) -> Loader<E::Response>
where
    E: Endpoint<Request = Empty, Response: DeserializeOwned + Send + Sync>,
{
    use_loader(|| (), move |()| api::get(endpoint))
}

/// Calls `fetch` with `params`, now and whenever they change.
pub(crate) fn use_loader<P, T, F>(
    params: impl Fn() -> P + Send + Sync + 'static,
    fetch: impl Fn(P) -> F + Copy + 'static,
) -> Loader<T>
where
    P: Clone + PartialEq + Send + Sync + 'static,
    T: Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let params = Memo::new(move |_| params());
    let last = RwSignal::new(LastResponse::default());
    // The parameters and the round of the latest response. Each reload starts a round.
    let (answered, round) = (RwSignal::new(None::<(P, u32)>), RwSignal::new(0));

    Effect::new(move || {
        let params = params.get();
        let requested = params.clone();
        let resource = LocalResource::new(move || {
            let (round, requested_ms) = (round.get(), api::now_ms());
            let response = fetch(requested.clone());
            async move {
                (
                    round,
                    response.await.map(|value| (Arc::new(value), requested_ms)),
                )
            }
        });

        Effect::new(move || {
            if let Some((round, result)) = resource.get() {
                let has_new_params = answered.with_untracked(|answered| differs(answered, &params));
                last.update(|last| last.complete(result, has_new_params));
                answered.set(Some((params.clone(), round)));
            }
        });
    });

    let is_outdated = Memo::new(move |_| differs(&answered.read(), &params.read()));
    let is_behind = move || answered.read().as_ref().map(|(_, round)| *round) != Some(round.get());
    let status = LoadStatus {
        requested_ms: Memo::new(move |_| Some(last.read().success.as_ref()?.1)),
        failure: Memo::new(move |_| last.read().failure.clone()),
        is_loading: Memo::new(move |_| is_outdated.get() || is_behind()),
        is_outdated,
        round,
        reload: Callback::new(move |()| round.update(|round| *round = round.wrapping_add(1))),
    };
    retry_after_outage(status);

    let last = Memo::new_with_compare(
        move |_| Some(Arc::clone(&last.read().success.as_ref()?.0)),
        |before, now| before.map(address) != now.map(address),
    );
    Loader { last, status }
}

fn differs<P: PartialEq>(answered: &Option<(P, u32)>, params: &P) -> bool {
    answered
        .as_ref()
        .is_none_or(|(answered, _)| answered != params)
}

/// Tells responses apart without comparing their contents.
fn address<T>(response: &Option<Arc<T>>) -> Option<*const T> {
    response.as_ref().map(Arc::as_ptr)
}

/// Repeats a failed request when the member responds again.
fn retry_after_outage(status: LoadStatus) {
    let connection = use_live().connection;
    Effect::new(move || {
        if connection.get() == ConnectionStatus::Live && status.failure.read_untracked().is_some() {
            status.reload.run(());
        }
    });
}

impl<T: Send + Sync> Loader<T> {
    /// Returns the latest response, or `None` if that is an error.
    pub(crate) fn get(self) -> Option<Arc<T>> {
        self.last
            .get()
            .filter(|_| self.status.failure.read().is_none())
    }

    /// Like [`Self::get`], but also `None` while the response is that to earlier parameters.
    pub(crate) fn current(self) -> Option<Arc<T>> {
        self.get().filter(|_| !self.status.is_outdated.get())
    }

    /// Reloads after each of the user's [`Edits`].
    pub(crate) fn after_edits(self) -> Self {
        use_edits().listen(self.status.reload);
        self
    }

    /// Reloads whenever `cause` changes. Unlike with new parameters, the data stays current in the meantime.
    pub(crate) fn reload_on<K: PartialEq + 'static>(self, cause: impl Fn() -> K + 'static) -> Self {
        let reload = self.status.reload;
        Effect::new(move |before: Option<K>| {
            let now = cause();
            if before.is_some_and(|before| before != now) {
                reload.run(());
            }
            now
        });
        self
    }

    /// Reloads whenever another loader does.
    pub(crate) fn reload_with(self, other: LoadStatus) -> Self {
        self.reload_on(move || other.round.get())
    }

    /// Reloads periodically, and after each of the user's [`Edits`].
    pub(crate) fn poll(self, interval_ms: u32) -> Self {
        poll_while_mounted(self.status.reload, interval_ms);
        self.after_edits()
    }

    /// Reloads at an interval that can change, and not at all while it is `None`.
    pub(crate) fn poll_with(
        self,
        interval_ms: impl Fn() -> Option<u32> + Send + Sync + 'static,
    ) -> Self {
        let (interval_ms, reload) = (Memo::new(move |_| interval_ms()), self.status.reload);
        Effect::new(move || {
            if let Some(interval_ms) = interval_ms.get() {
                poll_while_mounted(reload, interval_ms);
            }
        });
        self
    }
}
