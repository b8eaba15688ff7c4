//! How a command reaches the cluster: connection flags, the client configuration, and the client of the admin API.
//!
//! Start reading at [`EndpointArgs`].

mod admin;
mod body;
mod ca_status;
mod endpoint;
mod local_member;
mod printed_command;
mod profile;

pub(crate) use admin::{AdminClient, ClientError, warn_if_stale};
pub(crate) use body::{Body, BodyWriter};
pub(crate) use ca_status::ca_status;
pub(crate) use endpoint::{
    EndpointArgs, advice_flags, find_endpoints, is_default_member, local_data_dir,
    rename_user_flag, split_list,
};
pub(crate) use printed_command::ConnectionFlags;
