//! Compiles the `.proto` files without protoc, lists the RPCs, and embeds the descriptors for JSON conversion.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

use protox::prost_reflect::prost::Message as _;
use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::{DescriptorPool, ServiceDescriptor};

const FILES: &[&str] = &[
    "rpc.proto",
    "kv.proto",
    "auth.proto",
    "lock.proto",
    "election.proto",
    "lease.proto",
    "health.proto",
    "raft_log.proto",
    "console.proto",
    "peer.proto",
    "transport.proto",
    "ca.proto",
];

/// Peer-only service, which clients cannot call.
const PEER_SERVICE: &str = "kvorumpb.PeerTransport";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=proto");
    let mut descriptors = protox::compile(FILES, ["proto"])?;
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    fs::write(out.join("methods.rs"), methods(&pool)?)?;

    let mut embedded = descriptors.clone();
    for file in &mut embedded.file {
        // Strip comments to keep the binary small.
        file.source_code_info = None;
    }

    fs::write(out.join("descriptors.bin"), embedded.encode_to_vec())?;
    rename_url_fields(&mut descriptors);
    prost_build::Config::new()
        .enable_type_names()
        // Keys and values are passed through the server without copying.
        .bytes(["."])
        // Rare and large: boxing them keeps all other commands small.
        .boxed(".kvorumpb.Command.op.ca")
        .boxed(".kvorumpb.Command.op.console")
        .boxed(".kvorumpb.Command.requester")
        .boxed(".kvorumpb.JoinToken.requester")
        .boxed(".kvorumpb.SetupLink.requester")
        .compile_fds(descriptors)?;
    Ok(())
}

/// prost would turn etcd's `peerURLs` into `peer_ur_ls`. The embedded descriptors keep etcd's names, for JSON and reflection.
fn rename_url_fields(descriptors: &mut FileDescriptorSet) {
    let messages = descriptors
        .file
        .iter_mut()
        .flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        if let Some(prefix) = field.name().strip_suffix("URLs") {
            field.name = Some(format!("{prefix}_urls"));
        }
    }
}

/// Generates `kvorum_proto::METHODS`: the RPCs of all client-facing services.
fn methods(pool: &DescriptorPool) -> Result<String, std::fmt::Error> {
    let mut table = String::from(
        "/// RPCs of all client-facing services: etcd's, and our own.\npub const METHODS: &[Method] = &[\n",
    );
    let is_client_facing = |service: &ServiceDescriptor| service.full_name() != PEER_SERVICE;
    for service in pool.services().filter(is_client_facing) {
        for method in service.methods() {
            writeln!(
                table,
                "Method {{ service: {:?}, name: {:?}, client_streaming: {}, server_streaming: {} }},",
                service.full_name(),
                method.name(),
                method.is_client_streaming(),
                method.is_server_streaming(),
            )?;
        }
    }

    table.push_str("];\n");
    Ok(table)
}
