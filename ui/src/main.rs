//! Web console: a client-side Leptos app for monitoring and administering a kvorum cluster.
//!
//! Start reading at `app`, which routes to `pages`. Pages load through `loader` and submit through `submit`, and both send their
//! requests through `api`. This crate is only compiled for
//! wasm32 and has no tests: logic that is tested lives in `kvorum_ui_logic`, and in `health` and `format` of
//! `kvorum_admin_api`.

// `#[component]` always generates a `pub` function, regardless of the declared visibility.
#![allow(unreachable_pub)]

mod api;
mod app;
mod auth;
mod charts;
mod components;
mod leader_changes;
mod live_context;
mod loader;
mod pages;
mod polling;
mod query;
mod settings;
mod shell;
mod shortcuts;
mod submit;
mod tab_storage;
mod time_zone;

fn main() {
    console_error_panic_hook::set_once();
    app::mount();
}
