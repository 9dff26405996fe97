//! The messages and services of `merganser.v1` (for applications) and `merganser.internal.v1` (between
//! nodes), generated from this crate's `.proto` files by `proto/generator`.
//!
//! Byte fields use `Bytes`, so that decoding does not copy values. Conversions to and from the types of other
//! crates belong in `server` and `client`, not here.
#![allow(missing_docs, unreachable_pub, clippy::all)]

mod causes;
mod codec;
pub mod lists;
pub mod metadata;

/// The public API.
#[path = "."]
pub mod v1 {
    pub mod scan_reply;

    pub use scan_reply::ScanReply;

    include!("generated/merganser.v1.rs");
}

/// The protocol between nodes.
pub mod internal {
    pub mod v1 {
        include!("generated/merganser.internal.v1.rs");
    }
}

/// The encoded descriptors of all files, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
