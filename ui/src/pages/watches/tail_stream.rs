//! `EventSource` wrapper for the live tail.

use kvorum_admin_api::TailMessage;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;
use web_sys::{EventSource, MessageEvent};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum StreamEvent {
    /// The stream connected or reconnected.
    Opened,
    Message(TailMessage),
    /// The connection was lost, and the browser is retrying.
    Disconnected,
    /// The server rejected the stream, and the browser will not retry.
    Rejected,
}

/// Open event stream, closed when this value is dropped.
pub(super) struct TailStream {
    source: EventSource,
    _on_open: Closure<dyn FnMut()>,
    _on_message: Closure<dyn FnMut(MessageEvent)>,
    _on_error: Closure<dyn FnMut()>,
}

impl TailStream {
    /// Opens a stream. `on_event` must not drop the returned value.
    pub(super) fn open(url: &str, on_event: impl Fn(StreamEvent) + Copy + 'static) -> Option<Self> {
        // Fails only for an invalid URL.
        let source = EventSource::new(url).ok()?;
        let on_open = Closure::<dyn FnMut()>::new(move || on_event(StreamEvent::Opened));
        let on_message = Closure::<dyn FnMut(MessageEvent)>::new(move |message: MessageEvent| {
            let text = message.data().as_string().unwrap_or_default();
            match serde_json::from_str(&text) {
                Ok(message) => on_event(StreamEvent::Message(message)),
                Err(error) => leptos::logging::error!("live tail: {error}"),
            }
        });

        let failed = source.clone();
        let on_error = Closure::<dyn FnMut()>::new(move || {
            on_event(match failed.ready_state() {
                EventSource::CLOSED => StreamEvent::Rejected,
                _ => StreamEvent::Disconnected,
            });
        });
        source.set_onopen(Some(on_open.as_ref().unchecked_ref()));
        source.set_onmessage(Some(on_message.as_ref().unchecked_ref()));
        source.set_onerror(Some(on_error.as_ref().unchecked_ref()));

        Some(Self {
            source,
            _on_open: on_open,
            _on_message: on_message,
            _on_error: on_error,
        })
    }
}

impl Drop for TailStream {
    fn drop(&mut self) {
        self.source.set_onopen(None);
        self.source.set_onmessage(None);
        self.source.set_onerror(None);
        self.source.close();
    }
}
