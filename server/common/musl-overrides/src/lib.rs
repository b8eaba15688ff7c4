//! Replaces the functions of musl that are slow for short inputs. The linker prefers these symbols to those of the C
//! library. With another C library, this crate exports nothing.

#![no_std]
// Keeps the compiler from turning our loops into calls to the functions that they implement.
#![no_builtins]

mod compare;
// On ARM, musl already has a `memcpy` with cases for short inputs.
#[cfg(all(target_arch = "x86_64", any(test, target_env = "musl")))]
mod copy;
