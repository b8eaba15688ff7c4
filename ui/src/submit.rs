//! The hook through which forms and buttons send their requests.

use std::cell::Cell;

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use leptos::prelude::*;

/// The requests of one form, which run one at a time.
#[derive(Clone, Copy)]
pub(crate) struct Submit {
    /// Its input is the future to run, so that the buttons of a form share one state.
    action: Action<Cell<Option<ChangeFuture>>, Result<(), ApiError>>,
    /// Handle of the future that [`Self::restart`] has started.
    restarted: StoredValue<Option<ActionAbortHandle>>,
    pub(crate) is_busy: Memo<bool>,
    /// Error of the latest request, until the next one starts.
    pub(crate) failure: Memo<Option<ApiError>>,
}

pub(crate) fn use_submit() -> Submit {
    // A running action keeps its owner alive. With one of its own, the component is still disposed when it is unmounted.
    let owner = StoredValue::new(Owner::new()).get_value();
    let action = owner.with(|| {
        Action::new_local(|input: &Cell<Option<ChangeFuture>>| {
            input.take().expect("each input is dispatched once")
        })
    });

    let result = action.value();
    let submit = Submit {
        action,
        restarted: StoredValue::new(None),
        is_busy: action.pending(),
        failure: Memo::new(move |_| result.get()?.err()),
    };
    on_cleanup(move || submit.cancel());
    submit
}

impl Submit {
    /// Runs `request`, unless one is running. It continues if the component is unmounted.
    pub(crate) fn send(self, request: impl Future<Output = Result<(), ApiError>> + 'static) {
        if self.is_busy.try_get_untracked() == Some(false) {
            self.dispatch(Box::pin(request));
        }
    }

    /// Runs `request` instead of the previous one. It is dropped if the component is unmounted, so it should only read.
    pub(crate) fn restart(self, request: impl Future<Output = Result<(), ApiError>> + 'static) {
        self.cancel();
        self.restarted
            .set_value(Some(self.dispatch(Box::pin(request))));
    }

    /// Drops the future that [`Self::restart`] has started.
    pub(crate) fn cancel(self) {
        if let Some(running) = self.restarted.try_update_value(Option::take).flatten() {
            running.abort();
        }
    }

    /// Hides the error.
    pub(crate) fn clear(self) {
        self.action.clear();
    }

    /// Returns `false` once the user has closed the form, or left its page.
    pub(crate) fn is_mounted(self) -> bool {
        self.is_busy.try_get_untracked().is_some()
    }

    fn dispatch(self, request: ChangeFuture) -> ActionAbortHandle {
        self.clear();
        self.action.dispatch_local(Cell::new(Some(request)))
    }
}
