//! Requests that are repeated while a page is open. The last answer stays while newer requests fail, with its age.

use std::future::Future;
use std::sync::Arc;

use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::async_value::{AsyncValue, use_async_value};

/// Last answer to a question.
#[derive(Debug)]
pub(crate) struct LastAnswer<T> {
    pub(crate) value: Arc<T>,
    /// Time of its request by the browser's clock.
    asked_ms: u64,
    /// Error of the newest request, if it failed. Then the answer is outdated.
    failure: Option<ApiError>,
}

impl<T> Clone for LastAnswer<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
            asked_ms: self.asked_ms,
            failure: self.failure.clone(),
        }
    }
}

/// Answer to a repeated request in its current state.
pub(crate) type Repeated<T> = RwSignal<AsyncValue<LastAnswer<T>>>;

/// State of a repeated request without its answer.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AnswerStatus {
    /// Time of the request whose answer is shown; `None` without an answer.
    pub(crate) asked_ms: Option<u64>,
    /// Error of the newest request.
    pub(crate) failure: Option<ApiError>,
}

/// Sends a request whenever `question` or `again` changes.
pub(crate) fn use_repeated_value<Q, T, F>(
    question: Memo<Q>,
    again: RwSignal<u32>,
    ask: impl Fn(Q) -> F + Copy + 'static,
) -> Repeated<T>
where
    Q: Clone + PartialEq + Send + Sync + 'static,
    T: Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let last = StoredValue::new(None::<(Q, LastAnswer<T>)>);
    use_async_value(question, again, move |question| async move {
        let asked_ms = api::now_ms();
        let answer = ask(question.clone()).await;
        let before = last.try_get_value().flatten();
        let answer = replace(before, &question, answer, asked_ms)?;
        // Without effect if the page no longer exists.
        let _ = last.try_set_value(Some((question, answer.clone())));
        Ok(answer)
    })
}

/// Returns the new answer. If there is none, the last one to the same question is returned with the error.
fn replace<Q: PartialEq, T>(
    before: Option<(Q, LastAnswer<T>)>,
    question: &Q,
    answer: Result<T, ApiError>,
    asked_ms: u64,
) -> Result<LastAnswer<T>, ApiError> {
    match (answer, before) {
        (Ok(value), _) => Ok(LastAnswer {
            value: Arc::new(value),
            asked_ms,
            failure: None,
        }),
        (Err(failure), Some((answered, last))) if answered == *question => Ok(LastAnswer {
            failure: Some(failure),
            ..last
        }),
        (Err(failure), _) => Err(failure),
    }
}

/// Returns the last answer. It changes only when there is a new one.
pub(crate) fn answer<T: Send + Sync + 'static>(state: Repeated<T>) -> Memo<Option<Arc<T>>> {
    Memo::new_with_compare(
        move |_| state.with(|state| state.value.as_ref().map(|it| Arc::clone(&it.value))),
        |before, now| match (
            before.and_then(Option::as_ref),
            now.and_then(Option::as_ref),
        ) {
            (Some(before), Some(now)) => !Arc::ptr_eq(before, now),
            (None, None) => before.is_none(),
            _ => true,
        },
    )
}

/// Returns the state of the request.
pub(crate) fn status<T: Send + Sync + 'static>(state: Repeated<T>) -> Memo<AnswerStatus> {
    Memo::new(move |_| {
        state.with(|state| AnswerStatus {
            asked_ms: state.value.as_ref().map(|last| last.asked_ms),
            failure: match &state.value {
                Some(last) => last.failure.clone(),
                None => state.failure.clone(),
            },
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_outlives_errors_but_not_its_question() {
        let failure = ApiError {
            code: None,
            message: "gone".into(),
            request_id: None,
        };
        let first = replace(None, &'a', Ok(1), 100).expect("an answer");
        let outdated = replace(Some(('a', first.clone())), &'a', Err(failure.clone()), 200);
        let outdated = outdated.expect("the first answer");
        assert_eq!(
            (*outdated.value, outdated.asked_ms, &outdated.failure),
            (1, 100, &Some(failure.clone()))
        );

        let other = replace(Some(('a', first)), &'b', Err(failure.clone()), 300);
        assert_eq!(other.map(|last| *last.value), Err(failure));
        let new = replace(Some(('a', outdated)), &'a', Ok(2), 400).expect("an answer");
        assert_eq!((*new.value, new.asked_ms, new.failure), (2, 400, None));
    }
}
