//! Who may use the client listener: administrator access, and revocation of certificates and users.
//!
//! Start at `site.rs`, the fixture.

mod administrators;
mod auth_disabled;
mod debug_vars;
mod revoked;
mod sessions;
mod site;
mod tokens;
