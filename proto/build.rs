//! Compiles the `.proto` files with protox, so that `protoc` is not needed.

use prost::Message;
use std::{env, fs, path::PathBuf};

const FILES: &[&str] = &[
    "merganser/v1/kv.proto",
    "merganser/v1/keyspaces.proto",
    "merganser/v1/plugins.proto",
    "merganser/v1/principals.proto",
    "merganser/v1/members.proto",
    "merganser/v1/cluster.proto",
    "merganser/v1/operations.proto",
    "merganser/v1/conflicts.proto",
    "merganser/v1/backups.proto",
    "merganser/internal/v1/peer.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .extern_path(".merganser.v1.ScanReply", "crate::v1::ScanReply")
        .compile_fds(descriptors)?;
    Ok(())
}
