//! Generates the gRPC clients and servers for peer traffic. The messages come from `kvorum-proto`, which cannot define
//! the services because it must not depend on a network library.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=../proto/proto");
    let descriptors = protox::compile(["transport.proto"], ["../proto/proto"])?;
    let mut builder = tonic_prost_build::configure()
        .build_transport(false)
        .codec_path("crate::peer::codec::ChecksumCodec");
    for package in ["authpb", "etcdserverpb", "kvorumpb", "mvccpb"] {
        builder = builder.extern_path(format!(".{package}"), format!("::kvorum_proto::{package}"));
    }

    builder.compile_fds(descriptors)?;
    Ok(())
}
