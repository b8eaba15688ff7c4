//! Output in etcdctl's formats.
//!
//! Start reading at [`printer`].

pub(crate) mod go_text;
pub(crate) mod json;
mod json_layout;
pub(crate) mod printer;
pub(crate) mod table;
