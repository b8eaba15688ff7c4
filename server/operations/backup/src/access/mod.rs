//! Access on a way back. A restore, a recovery or a reverted disk returns the data to an earlier state. **A credential works only
//! if it is valid in both that state and the latest one**: the earlier has what was ended since, and a thief may have written the
//! later.
//!
//! Start reading at [`reconcile`], which decides for every way back and does no I/O; see `server/decisions/going-back.md`.
//!
//! | Module | Content |
//! |---|---|
//! | `reconcile` | which states count, and the result |
//! | `sources` | the states that it compares |
//! | `users`, `rights` | users, roles and passwords; the arithmetic of key ranges |
//! | `keys` | the keys of clients, and revocations |
//! | `order` | the records that order the states of a site |
//! | `lockout` | repeats a lockout that a running cluster has missed |
//! | `steps` | the commands with which a running cluster changes its users |
//! | `report` | lists the differences for an administrator |
//! | `withheld_users` | keeps the users that only the latest state has, until an administrator decides |

mod keys;
mod lockout;
mod order;
mod reconcile;
mod report;
mod rights;
mod sources;
mod steps;
mod users;
mod withheld_users;

#[cfg(test)]
mod tests;

pub(crate) use lockout::confirmed_by;
pub(crate) use order::{
    CHECKED_RECORD, CheckedStates, WAY_BACK_RECORD, WayBack, is_same_site, may_be_same_site,
};
pub(crate) use reconcile::{Outcome, converted, describe_reinstated, reconcile};
pub(crate) use sources::{Later, Source, Start};
pub(crate) use steps::steps;
pub use withheld_users::WithheldUser;
