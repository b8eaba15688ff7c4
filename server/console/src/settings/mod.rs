//! Cluster settings. Other handlers change them through [`update`].

mod change;
pub(crate) mod handlers;

pub(crate) use change::update;
