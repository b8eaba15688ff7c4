//! State of a request: loading, loaded, failed, or loaded while a newer one is in progress.

use std::future::Future;

use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api::ApiError;

/// State of a request as shown by a page.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AsyncValue<T> {
    /// Last successful response, kept during a newer request.
    pub(crate) value: Option<T>,
    /// Error of the last request.
    pub(crate) failure: Option<ApiError>,
    /// A request is in progress.
    pub(crate) loading: bool,
}

impl<T> Default for AsyncValue<T> {
    fn default() -> Self {
        Self {
            value: None,
            failure: None,
            loading: true,
        }
    }
}

impl<T> AsyncValue<T> {
    /// Stores the response to the newest request.
    pub(crate) fn complete(&mut self, answer: Result<T, ApiError>) {
        self.loading = false;
        match answer {
            Ok(value) => {
                self.value = Some(value);
                self.failure = None;
            }
            Err(failure) => {
                // The old value must not look like the response to this request.
                self.value = None;
                self.failure = Some(failure);
            }
        }
    }
}

/// Order of the requests for one value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RequestOrder {
    /// Number of the newest request.
    newest: u32,
    /// First request with the current question.
    current_from: u32,
    /// Request whose response is shown.
    answered: u32,
}

impl RequestOrder {
    /// Returns the number of a new request. `is_other` says that its question differs from that of the last one.
    fn start(&mut self, is_other: bool) -> u32 {
        self.newest += 1;
        if is_other {
            self.current_from = self.newest;
        }
        self.newest
    }

    /// Returns `true` if the response to a request is to be shown. Repeated requests may take longer than the time
    /// between them, so a response counts although newer requests with the same question are in progress.
    fn accept(&mut self, request: u32) -> bool {
        let is_current = request >= self.current_from && request > self.answered;
        if is_current {
            self.answered = request;
        }
        is_current
    }
}

/// Sends a request whenever `question` or `again` changes. Responses to another question are dropped, and so are those
/// that a newer one has overtaken.
pub(crate) fn use_async_value<Q, T, F>(
    question: Memo<Q>,
    again: RwSignal<u32>,
    ask: impl Fn(Q) -> F + Copy + 'static,
) -> RwSignal<AsyncValue<T>>
where
    Q: Clone + PartialEq + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let state = RwSignal::new(AsyncValue::default());
    let order = StoredValue::new(RequestOrder::default());
    Effect::new(move |before: Option<Q>| {
        again.track();
        let question = question.get();
        let is_other = before.is_some_and(|before| before != question);
        let this = order.try_update_value(|order| order.start(is_other));
        state.update(|state| state.loading = true);

        let asked = question.clone();
        spawn_local(async move {
            let answer = ask(asked).await;
            // `None` if the page no longer exists.
            let accepted =
                order.try_update_value(|order| this.is_some_and(|this| order.accept(this)));
            if accepted == Some(true) {
                let is_last = order.try_get_value().map(|order| order.newest) == this;
                state.update(|state| {
                    state.complete(answer);
                    state.loading = !is_last;
                });
            }
        });
        question
    });
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_counts_unless_the_question_has_changed() {
        let mut order = RequestOrder::default();
        let requests = [false, false, false, true].map(|is_other| order.start(is_other));
        assert!(!order.accept(requests[0]), "it is about another question");
        assert!(order.accept(requests[3]));
        let [slow, fast, last] = [(); 3].map(|()| order.start(false));
        assert!(order.accept(fast), "newer requests are in progress");
        assert!(!order.accept(slow), "it was overtaken");
        assert!(order.accept(last));
    }

    #[test]
    fn a_failure_does_not_leave_an_old_answer_behind() {
        let mut fetched = AsyncValue {
            value: Some(1),
            ..AsyncValue::default()
        };
        let failure = ApiError {
            code: None,
            message: "gone".into(),
            request_id: None,
        };
        fetched.complete(Err(failure.clone()));
        assert_eq!(
            fetched,
            AsyncValue {
                value: None,
                failure: Some(failure),
                loading: false
            }
        );

        fetched.complete(Ok(2));
        assert_eq!(
            fetched,
            AsyncValue {
                value: Some(2),
                failure: None,
                loading: false
            }
        );
    }
}
