//! Generates the gRPC clients. The message types come from `kvorum-proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=../../common/proto/proto");
    let descriptors = protox::compile(
        ["rpc.proto", "lock.proto", "election.proto", "health.proto"],
        ["../../common/proto/proto"],
    )?;
    let mut builder = tonic_prost_build::configure()
        .build_server(false)
        .build_transport(false);

    for package in [
        "authpb",
        "etcdserverpb",
        "mvccpb",
        "v3electionpb",
        "v3lockpb",
    ] {
        builder = builder.extern_path(format!(".{package}"), format!("::kvorum_proto::{package}"));
    }

    builder
        .extern_path(".grpc.health.v1", "::kvorum_proto::healthpb")
        .compile_fds(descriptors)?;
    Ok(())
}
