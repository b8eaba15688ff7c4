//! Readable trace of a run, and its hash, by which two runs can be compared.

use std::fmt::Display;

#[derive(Debug)]
pub(crate) struct Trace {
    enabled: bool,
    hash: u64,
}

impl Trace {
    /// With `enabled`, every line is printed. The hash is computed either way.
    pub(crate) fn new(enabled: bool) -> Self {
        Self {
            enabled,
            hash: 0xcbf2_9ce4_8422_2325,
        }
    }

    /// Mixes numbers into the hash, using FNV-1a on whole words.
    pub(crate) fn mix(&mut self, words: &[u64]) {
        for word in words {
            self.hash = (self.hash ^ word)
                .wrapping_mul(0x0100_0000_01b3)
                .rotate_left(23);
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Prints a line. `message` is evaluated only if printing is enabled.
    pub(crate) fn line<T: Display>(
        &mut self,
        now_us: u64,
        source: impl Display,
        message: impl FnOnce() -> T,
    ) {
        if !self.enabled {
            return;
        }

        let line = format!(
            "{:>10}.{:03} ms  {source:<10} {}",
            now_us / 1000,
            now_us % 1000,
            message()
        );
        print(&line);
    }
}

#[expect(
    clippy::print_stdout,
    reason = "the trace was requested on the command line"
)]
fn print(line: &str) {
    println!("{line}");
}
