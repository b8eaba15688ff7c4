//! Panic isolation. redb panics on some corrupt files, which would abort the server through its panic hook.
//!
//! The work runs on a separate thread, and the caller receives the panic message as an error. With `panic = "abort"`,
//! the hook never returns and the thread stays parked until the process exits. Use this only in one-shot commands, and
//! at startup if the file is discarded after a panic.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Once;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::panic_context::RedbCallGuard;
use crate::error::StorageError;

thread_local! {
    static PANIC_SENDER: RefCell<Option<Sender<String>>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Installs a panic hook that sends panics of isolated threads to the caller and passes all others to the previous
/// hook.
fn set_hook() {
    HOOK.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let sender = PANIC_SENDER
                .try_with(|c| c.try_borrow().ok().and_then(|c| c.clone()))
                .ok()
                .flatten();
            let Some(sender) = sender else {
                return previous_hook(panic);
            };

            let message = panic
                .payload_as_str()
                .unwrap_or("no message")
                .replace('\n', " ");

            // The caller keeps the receiver until this thread has sent its result.
            let _ = sender.send(message);
            if cfg!(panic = "abort") {
                loop {
                    std::thread::park();
                }
            }
        }));
    });
}

/// Runs `work` on a separate thread and converts a panic into an error about the file at `path`.
///
/// # Errors
/// Returns the error of `work`, or `Corrupt` if it panicked.
pub fn catch_panic<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    set_hook();
    let (panic_sender, panics): (Sender<String>, Receiver<String>) = channel();
    let (done, result) = channel();
    let spawned = std::thread::Builder::new()
        .name("contained".into())
        .spawn(move || {
            PANIC_SENDER.with(|c| *c.borrow_mut() = Some(panic_sender));
            let _guard = RedbCallGuard::enter();
            let outcome = work();
            PANIC_SENDER.with(|c| c.borrow_mut().take());
            // The caller can only be gone if the process is exiting.
            let _ = done.send(outcome);
        });
    spawned.map_err(|e| StorageError::io(path, "start a thread for", e))?;

    // Returns an error once the thread has dropped its sender, which it does before it sends the result.
    match panics.recv() {
        Ok(panic) => {
            let reason = format!("invalid redb structure ({panic})");
            Err(StorageError::corrupt_file(path, reason))
        }
        Err(_) => result.recv().unwrap_or_else(|_| {
            let reason = "the reader thread exited without a result";
            Err(StorageError::corrupt_file(path, reason))
        }),
    }
}
