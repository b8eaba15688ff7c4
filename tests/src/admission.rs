//! Reports to `cargo xtask test` what a test starts, and waits until the host has the capacity for it.
//!
//! A test waits only once, before its first server, so no two tests can wait for each other. Members that it adds later
//! delay the admission of other tests. The runner gives each test a process, which makes the state here that of one test.
//! Under `cargo test`, which runs one test per CPU, nothing waits.

use std::env;
use std::fs::File;
use std::io::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The sum of all reservations.
static MEMBERS: AtomicUsize = AtomicUsize::new(0);

/// A demand that replaces the count of members.
static LARGER_DEMAND: OnceLock<&str> = OnceLock::new();

/// Members that count toward the test's demand until this is dropped. Each [`Member`](crate::member::Member) has one.
#[derive(Debug)]
#[must_use = "dropping a reservation ends it"]
pub struct Reservation(usize);

impl Reservation {
    /// Does not wait, so that a test can configure all its members before it is admitted.
    pub fn new(members: usize) -> Self {
        MEMBERS.fetch_add(members, Ordering::SeqCst);
        Self(members)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        MEMBERS.fetch_sub(self.0, Ordering::SeqCst);
    }
}

/// Waits for the admission of members that a script or another program starts.
pub fn wait_for_members(count: usize) -> Reservation {
    let reservation = Reservation::new(count);
    wait();
    reservation
}

/// Waits until no other test runs. Call it first in a test that measures latency.
pub fn wait_for_idle_host() {
    LARGER_DEMAND.get_or_init(|| "host");
    wait();
}

/// Waits until a CPU is free for a browser.
pub(crate) fn wait_for_browser() {
    LARGER_DEMAND.get_or_init(|| "browser");
    wait();
}

/// Reports the current demand. Unless the test has been admitted already, waits for that.
pub fn wait() {
    let Some(path) = env::var_os("KVORUM_TEST_ADMISSION") else {
        return;
    };

    let line = match LARGER_DEMAND.get() {
        Some(demand) => format!("{demand}\n"),
        None => format!("members {}\n", MEMBERS.load(Ordering::SeqCst)),
    };
    let opened = File::options().read(true).append(true).open(path);
    let mut file = opened.expect("the runner has created the file");
    file.write_all(line.as_bytes())
        .expect("the log directory is writable");

    // The runner holds the exclusive lock until it admits the test.
    file.lock_shared().expect("the file system supports locks");
}
