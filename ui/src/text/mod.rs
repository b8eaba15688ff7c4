//! Text formatting for keys, values, clients and members. Start reading at [`bytes`].

pub(crate) mod bytes;
pub(crate) mod client_name;
pub(crate) mod highlight;
pub(crate) mod member_summary;
pub(crate) mod value_format;
pub(crate) mod value_text;
