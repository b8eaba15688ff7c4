//! Memory limits: whatever clients request, a member must stay within its limit and keep serving others.
//!
//! There is one module per kind of load. Start with `large_ranges`.

mod faulty_application;
mod grown_connections;
mod hostile_requests;
mod key_routes;
mod large_ranges;
mod large_values;
pub(crate) mod memory_usage;
mod ordinary_mixes;
mod route_walk;
mod slow_watchers;
mod small_cluster;
mod unauthenticated;
mod unequal_members;
mod unread_responses;
