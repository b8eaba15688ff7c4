//! The JSON gateway, tested with `curl` and mostly compared with etcd. Start with `script`, which covers every route.

mod aborted_requests;
mod access;
mod bad_input;
mod curl;
mod limits;
mod script;
mod streams;
mod websocket;
