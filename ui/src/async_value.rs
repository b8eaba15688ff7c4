//! Reactive state of an API request: loading, loaded, failed, or reloading.

use std::future::Future;

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::async_value::{AsyncValue, RequestOrder};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// Calls `fetch` whenever `params` or `refresh` changes. Discards out-of-order responses and responses for previous
/// parameters.
pub(crate) fn use_async_value<Q, T, F>(
    params: Memo<Q>,
    refresh: RwSignal<u32>,
    fetch: impl Fn(Q) -> F + Copy + 'static,
) -> RwSignal<AsyncValue<T>>
where
    Q: Clone + PartialEq + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let state = RwSignal::new(AsyncValue::default());
    let order = StoredValue::new(RequestOrder::default());
    Effect::new(move |previous: Option<Q>| {
        refresh.track();
        let params = params.get();
        let params_changed = previous.is_some_and(|previous| previous != params);
        let sequence = order.try_update_value(|order| order.start(params_changed));
        state.update(|state| state.loading = true);

        let request_params = params.clone();
        spawn_local(async move {
            let result = fetch(request_params).await;
            // `None` if the component has been unmounted.
            let accepted = order
                .try_update_value(|order| sequence.is_some_and(|sequence| order.accept(sequence)));
            if accepted == Some(true) {
                let is_last = order.try_get_value().map(|order| order.latest) == sequence;
                state.update(|state| {
                    state.complete(result);
                    state.loading = !is_last;
                });
            }
        });
        params
    });
    state
}
