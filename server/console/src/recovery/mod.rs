//! Recovery page: compares the survivors of quorum loss and the backups, and prints the commands for each way out.
//!
//! Nothing here needs a quorum or changes the cluster. Start reading at [`plan`].

pub(crate) mod handlers;
mod plan;
mod shell;
mod situation;
mod steps;
#[cfg(test)]
mod tests;
