//! Authentication of requests: sessions, setup links and passwords. Their routes are in `sessions`.
//!
//! Start reading at [`Gate`].

mod cookie;
mod flows;
mod gate;
mod session;

pub use gate::Login;
pub(crate) use gate::{ConsoleCaller, Gate};
pub(crate) use session::Session;
