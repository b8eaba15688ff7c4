//! Access on a way back. A restore, a recovery or a reverted disk returns the data to an earlier state. **Access that a later
//! state of the site has ended stays ended, and nothing is granted merely because a later state has it**: a thief may have
//! written that one.
//!
//! Start reading at `users`. This module decides, and does no I/O; see `server/decisions/going-back.md`.
//!
//! | Module | Content |
//! |---|---|
//! | `users`, `rights` | users, roles and passwords; the arithmetic of key ranges |
//! | `keys` | the keys of clients in a restore |
//! | `order` | which of two states is the later one |
//! | `lockout` | repeats a lockout that a running cluster has missed |
//! | `steps` | the commands with which a running cluster changes its users |
//! | `report` | lists the differences for an administrator |

mod keys;
mod lockout;
mod order;
mod report;
mod rights;
mod steps;
mod users;

#[cfg(test)]
mod tests;

pub(crate) use keys::{combine_keys, reinstate_keys, withhold_keys};
pub(crate) use lockout::confirmed_by;
pub(crate) use order::{
    CHECKED_RECORD, CheckedStates, WAY_BACK_RECORD, WayBack, is_same_site, withhold_ended_in,
};
pub(crate) use report::{
    AccessChange, describe_disabled, describe_keys, describe_passwords, describe_users,
};
pub(crate) use steps::steps;
pub(crate) use users::{disable_new_passwords, withhold};
