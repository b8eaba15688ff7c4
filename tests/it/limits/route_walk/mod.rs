//! Calls every route several times at once, on the stores that a faulty application can produce, and compares the peak of
//! the member's memory with what the pool has charged. A new route is covered without a change here.

mod admin_api;
mod site;
mod stores;
