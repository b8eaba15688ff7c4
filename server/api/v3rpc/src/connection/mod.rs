//! State of one connection that its calls share: the client's identity and limits, and the executor of the calls.
//!
//! Start reading at [`info`].

pub(crate) mod calls;
pub(crate) mod info;
pub(crate) mod instance;
