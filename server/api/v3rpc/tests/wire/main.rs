//! Client listener over real sockets, with a real member.

mod authority;
mod client;
mod client_limits;
mod endpoints;
mod headers;
mod locks;
mod malicious_clients;
mod pings;
mod planned_stop;
mod range_stream;
mod router;
mod sorted_pages;
mod streams;
mod test_server;
mod transport;
mod unary;
