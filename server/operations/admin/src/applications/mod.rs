//! Applications: a user, its role and its credentials, managed as one.
//!
//! An application has no state of its own: it is the role `app:NAME` and the user `NAME`. Start reading at [`create`].

pub mod accounts;
mod credentials;
mod declared;
mod dismiss;
mod dismissals;
mod endpoints;
pub(crate) mod instances;
pub mod key_group;
pub(crate) mod list;
mod operations;
mod passwords;
mod snippets;

pub use declared::{DeclaredApplications, check_declared};
pub use dismiss::{DismissalExpiry, dismiss};
pub use list::list;
pub use operations::{create, delete, grant, reissue, setup_progress, update_access};
pub use passwords::check_auth_disable;
