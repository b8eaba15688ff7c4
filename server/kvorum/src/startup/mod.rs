//! Steps of a member's start that apply the configuration to this host: preparing the data directory, checking the
//! addresses, and recording how the process was launched.

pub(crate) mod data_dir_setup;
pub(crate) mod launch;
pub(crate) mod own_address;
pub(crate) mod takeover_checks;
