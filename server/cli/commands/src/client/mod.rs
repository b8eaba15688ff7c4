//! How a command reaches the cluster: connection flags, the client configuration, and the client of the admin API.
//!
//! Start reading at [`EndpointArgs`], and at `resolver` for the order of flags, variables and files.

mod admin;
mod body;
mod ca_status;
mod endpoint;
mod etcdctl_conflict;
mod local_member;
mod printed_command;
mod profile;
mod resolver;

pub(crate) use admin::{AdminClient, ClientError, warn_if_stale};
pub(crate) use body::{Body, BodyWriter};
pub(crate) use ca_status::ca_status;
pub(crate) use endpoint::{EndpointArgs, rename_user_flag};
pub(crate) use printed_command::ConnectionFlags;
pub(crate) use resolver::{
    advice_flags, data_dir_or_default, find_credentials, find_endpoints, find_for_ctl,
    local_data_dir, split_list,
};
