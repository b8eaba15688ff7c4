//! Transport tests over loopback sockets, with network faults and hostile clients.

mod codec;
mod harness;
mod moves;
mod rejections;
mod snapshots;
mod streams;
mod tls;
mod unauthenticated;

pub(super) use harness::{message, number_of};
