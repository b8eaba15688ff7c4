//! Isolation of panics: redb panics on some damage, which would end the process, as the panic hook of a server aborts.
//!
//! The work runs on a separate thread, and the caller receives the panic message as an error. If the program is compiled
//! to abort at panics, the hook never returns and the thread sleeps until the process ends. Therefore use this only in
//! tools that run once, and at a start that gives up the file.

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
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let waiting = PANIC_SENDER
                .try_with(|c| c.try_borrow().ok().and_then(|c| c.clone()))
                .ok()
                .flatten();
            let Some(waiting) = waiting else {
                return before(panic);
            };

            let message = panic
                .payload_as_str()
                .unwrap_or("no message")
                .replace('\n', " ");

            // The caller keeps the receiver until this thread has sent its result.
            let _ = waiting.send(message);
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
            let _inside = RedbCallGuard::enter();
            let outcome = work();
            PANIC_SENDER.with(|c| c.borrow_mut().take());
            // The caller can only be gone if the process is ending.
            let _ = done.send(outcome);
        });
    spawned.map_err(|e| StorageError::io(path, "start a thread for", e))?;

    // Returns an error once the thread has dropped its sender, which it does before it sends the result.
    match panics.recv() {
        Ok(panic) => {
            let what = format!("its structure makes no sense to redb ({panic})");
            Err(StorageError::damaged(path, what))
        }
        Err(_) => result.recv().unwrap_or_else(|_| {
            let what = "reading it ended without an answer";
            Err(StorageError::damaged(path, what))
        }),
    }
}
