//! Generates the server traits of etcd's services. The message types come from `kvorum-proto`.

const FILES: [&str; 4] = ["rpc.proto", "lock.proto", "election.proto", "health.proto"];
/// Packages of the messages, and their modules in `kvorum-proto`.
const MESSAGES: [(&str, &str); 5] = [
    ("authpb", "authpb"),
    ("etcdserverpb", "etcdserverpb"),
    ("grpc.health.v1", "healthpb"),
    ("v3electionpb", "v3electionpb"),
    ("v3lockpb", "v3lockpb"),
];
/// Service whose messages are encoded directly into the response; see `kv.rs`.
const HANDWRITTEN_SERVICE: &str = "KV";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=../../common/proto/proto");
    let mut descriptors = protox::compile(FILES, ["../../common/proto/proto"])?;
    for file in &mut descriptors.file {
        // Comments are keyed by method index, which the filtering below changes.
        file.source_code_info = None;
        for service in &mut file.service {
            // `server_streaming.rs` serves these, because they must end when their caller is revoked.
            service.method.retain(|method| !method.server_streaming());
        }
        file.service
            .retain(|service| !service.method.is_empty() && service.name() != HANDWRITTEN_SERVICE);
    }

    let mut builder = tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        .codec_path("crate::message_codec::MessageCodec");
    for (package, module) in MESSAGES {
        builder = builder.extern_path(format!(".{package}"), format!("::kvorum_proto::{module}"));
    }

    builder.compile_fds(descriptors)?;
    Ok(())
}
