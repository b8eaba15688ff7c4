//! The console's logic that needs no browser: URLs, text formatting, chart geometry, page state, and the contents of
//! tables and dialogs.
//!
//! Console code that has unit tests belongs here, along with what it needs, so that the tests compile without Leptos.
//! Views, signals and requests stay in `kvorum-ui`, which is only compiled for wasm32 and has no tests. A function here
//! takes what it needs from the browser, such as the time zone or a way to send a request, as a parameter.
//!
//! The modules have the same paths as their counterparts in `kvorum-ui`.

pub mod api;
pub mod auth;
pub mod changes_url;
pub mod charts;
pub mod components;
pub mod icons;
pub mod key_access;
pub mod keys_url;
pub mod last_response;
pub mod live;
pub mod loopback;
pub mod page_list;
pub mod pages;
pub mod query;
pub mod settings;
pub mod shell;
pub mod shortcuts;
pub mod text;
pub mod time_zone;
