//! Server traits of the services in the `.proto` files.
#![allow(
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated code"
)]

pub(crate) mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}
pub(crate) mod healthpb {
    tonic::include_proto!("grpc.health.v1");
}
pub(crate) mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}
pub(crate) mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}
