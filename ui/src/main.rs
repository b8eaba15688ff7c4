//! Web console: a client-side Leptos app for monitoring and administering a kvorum cluster.
//!
//! Start reading at `app`, which routes to `pages`. All requests go through `api`. Logic lives in plain functions
//! (`text`, `charts`, `live`, `keys_url`, and `health` and `format` in `kvorum_admin_api`), so that it can be tested
//! without a browser.

// `#[component]` always generates a `pub` function, regardless of the declared visibility.
#![allow(unreachable_pub)]

mod api;
mod app;
mod async_value;
mod auth;
mod charts;
mod components;
mod icons;
mod keys_url;
mod last_response;
mod leader_changes;
mod live;
mod live_context;
mod page_list;
mod pages;
mod polling;
mod query;
mod settings;
mod shell;
mod shortcuts;
mod tab_storage;
mod text;
mod time_zone;
mod undelete_url;

fn main() {
    console_error_panic_hook::set_once();
    app::mount();
}
