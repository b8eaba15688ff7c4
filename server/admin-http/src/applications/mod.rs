//! Applications page: creates an application's user, role and credentials in one request.
//!
//! An application has no state of its own: it is the role `app:NAME` and the user `NAME`. Start reading at [`handlers`].

pub(crate) mod accounts;
mod credentials;
pub(crate) mod declared;
mod endpoints;
pub(crate) mod handlers;
mod snippets;
