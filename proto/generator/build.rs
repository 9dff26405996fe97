//! Compiles the `.proto` files with protox, so that `protoc` is not needed.
//!
//! The program is built from a committed copy of the output, which `tests/generated.rs` checks and rewrites.

use prost::Message;
use protox::prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use std::collections::BTreeMap;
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
        println!("cargo:rerun-if-changed=../{file}");
    }
    let descriptors = protox::compile(FILES, [".."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out.join("lists.rs"), lists(&DescriptorPool::from_file_descriptor_set(descriptors.clone())?))?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .extern_path(".merganser.v1.ScanReply", "crate::v1::ScanReply")
        .compile_fds(descriptors)?;
    Ok(())
}

/// Implements `lists::Lists` for the request and the reply of every method, and for the frames between peers.
fn lists(pool: &DescriptorPool) -> String {
    let mut messages = BTreeMap::new();
    for service in pool.services() {
        for method in service.methods() {
            messages.insert(method.input().name().to_owned(), list_fields(&method.input()));
            messages.entry(method.output().name().to_owned()).or_default();
        }
    }
    let mut code = String::new();
    for (name, fields) in messages {
        code += &format!("impl Lists for crate::v1::{name} {{ const FIELDS: &[Field] = &[{fields}]; }}\n");
    }
    let frame = pool.get_message_by_name("merganser.internal.v1.Frame").expect("peer.proto has frames");
    let fields = list_fields(&frame);
    code + &format!("impl Lists for crate::internal::v1::Frame {{ const FIELDS: &[Field] = &[{fields}]; }}\n")
}

/// Returns a `lists::Field` for each field of `message` that is a list or contains one.
fn list_fields(message: &MessageDescriptor) -> String {
    let mut code = String::new();
    for field in message.fields() {
        let is_list = field.is_list() || field.is_map();
        let inner = match field.kind() {
            Kind::Message(inner) => list_fields(&inner),
            Kind::String | Kind::Bytes => String::new(),
            // These are no larger once decoded.
            Kind::Fixed64 => continue,
            _ => {
                assert!(!is_list, "{}: teach proto/src/lists.rs to count packed numbers", field.full_name());
                continue;
            }
        };
        if is_list || !inner.is_empty() {
            code += &format!(
                "Field {{ number: {}, name: {:?}, is_list: {is_list}, inner: &[{inner}] }},",
                field.number(),
                field.name()
            );
        }
    }
    code
}
