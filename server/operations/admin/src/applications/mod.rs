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

pub use declared::{check_declared, reconcile_declared};
pub use dismiss::dismiss;
pub(crate) use dismiss::expire_dismissals;
pub use list::list;
pub use operations::{create, delete, grant, reissue, setup_progress, update_access};
pub use passwords::check_auth_disable;
