//! Text formatting for keys, values, clients and members. Start reading at [`bytes`].

pub mod bytes;
pub mod case;
pub mod client_name;
pub mod highlight;
pub mod member_summary;
pub mod value_format;
pub mod value_text;
