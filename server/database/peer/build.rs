//! Generates the gRPC clients and servers for peer traffic. The messages come from `kvorum-proto`, which cannot define
//! the services because it must not depend on a network library.
//!
//! Also determines the earliest time that a member considers plausible.

use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, fs};

/// 2026-12-01, before this version was written.
const EARLIEST_UNIX_MS: u64 = 1_796_083_200_000;
const DAY: Duration = Duration::from_hours(24);

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");

    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    let earliest_ms = earliest_plausible_time().as_millis();
    fs::write(out.join("earliest_unix_ms.rs"), earliest_ms.to_string())?;

    generate_peer_services()
}

/// Returns the earlier of [`EARLIEST_UNIX_MS`] and the day before this build, as the time since the Unix epoch.
///
/// A binary that is built and run on a host whose date is behind must accept that date. A reproducible build, as that of
/// the packages, announces itself with `SOURCE_DATE_EPOCH`, and must not depend on the clock.
fn earliest_plausible_time() -> Duration {
    println!("cargo::rerun-if-env-changed=SOURCE_DATE_EPOCH");
    let fixed = Duration::from_millis(EARLIEST_UNIX_MS);
    if env::var_os("SOURCE_DATE_EPOCH").is_some() {
        return fixed;
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    fixed.min(now.unwrap_or(Duration::ZERO).saturating_sub(DAY))
}

fn generate_peer_services() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../common/proto/proto");
    let descriptors = protox::compile(["transport.proto"], ["../../common/proto/proto"])?;
    let mut builder = tonic_prost_build::configure()
        .build_transport(false)
        .codec_path("crate::codec::ChecksumCodec");
    for package in ["authpb", "etcdserverpb", "kvorumpb", "mvccpb"] {
        builder = builder.extern_path(format!(".{package}"), format!("::kvorum_proto::{package}"));
    }

    builder.compile_fds(descriptors)?;
    Ok(())
}
