//! Records panics with their location, and handles the one kind that a run cannot survive.
//!
//! redb trusts its pages. While one of its panics unwinds, a corrupt page may cause a second panic, which aborts the
//! process. In production the first panic has already ended it; here all seeds in the process would be lost. So the
//! thread blocks forever instead, and the caller is notified so that it can continue without it.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::PanicHookInfo;
use std::sync::{Once, OnceLock};

type Callback = Box<dyn Fn(u64, &str) + Send + Sync>;

thread_local! {
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
    /// Number of panics that have not been caught yet.
    static UNCAUGHT: Cell<u32> = const { Cell::new(0) };
    static IS_SIMULATING: Cell<bool> = const { Cell::new(false) };
    static SEED: Cell<u64> = const { Cell::new(0) };
    static BITS_FLIPPED: Cell<bool> = const { Cell::new(false) };
}

static HOOK: Once = Once::new();
static ON_DOUBLE_PANIC: OnceLock<Callback> = OnceLock::new();

/// Registers a callback for a seed whose thread will never return. It receives the seed and the location of redb's
/// first panic. Only the first registration takes effect.
pub fn on_double_panic(callback: impl Fn(u64, &str) + Send + Sync + 'static) {
    let _already = ON_DOUBLE_PANIC.set(Box::new(callback));
}

/// While this exists, the panics of its thread belong to the simulation and are not printed.
pub(crate) struct SeedGuard(());

impl Drop for SeedGuard {
    fn drop(&mut self) {
        IS_SIMULATING.set(false);
    }
}

/// Installs the panic hook and resets this thread's state for a new seed.
pub(crate) fn begin_seed(seed: u64) -> SeedGuard {
    HOOK.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if IS_SIMULATING.get() {
                panic_hook(info);
            } else {
                default_hook(info);
            }
        }));
    });

    IS_SIMULATING.set(true);
    SEED.set(seed);
    BITS_FLIPPED.set(false);
    UNCAUGHT.set(0);
    SeedGuard(())
}

/// Records that this seed has flipped bits in a file.
pub(crate) fn note_bit_flip() {
    BITS_FLIPPED.set(true);
}

fn panic_hook(info: &PanicHookInfo<'_>) {
    UNCAUGHT.set(UNCAUGHT.get() + 1);
    if UNCAUGHT.get() == 1 {
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        LOCATION.with(|p| *p.borrow_mut() = location);
        return;
    }

    let first = LOCATION.with(|p| p.borrow().clone());
    match ON_DOUBLE_PANIC.get() {
        Some(callback) if BITS_FLIPPED.get() && first.contains("/redb-") => {
            callback(SEED.get(), &first);
            loop {
                std::thread::park();
            }
        }
        _ => eprintln!(
            "seed {}: panicked while unwinding from a panic at {first}: {info}",
            SEED.get()
        ),
    }
}

/// Returns the text and location of a caught panic.
pub(crate) fn text(panic: &(dyn Any + Send)) -> String {
    UNCAUGHT.set(0);
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()))
        .unwrap_or_default();
    let location = LOCATION.with(|p| p.borrow().clone());
    format!("{text} ({location})")
}
