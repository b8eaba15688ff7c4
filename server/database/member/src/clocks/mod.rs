//! The wall clock for certificates and timestamps.

pub(crate) mod wall;
