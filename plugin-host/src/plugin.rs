//! A plugin's identity and metadata: its hash, its world and its description.
//!
//! A plugin is immutable and is addressed by the BLAKE3 hash of the uploaded bytes. Its name and version are
//! only for display.

use std::fmt;
use std::str::FromStr;

use crate::revision::Revision;

/// The BLAKE3 hash of the uploaded bytes, which identifies a plugin in metadata, metrics, receipts and the
/// conflict log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PluginHash(pub [u8; 32]);

impl PluginHash {
    /// Computes the hash of an upload.
    pub fn of(wasm: &[u8]) -> PluginHash {
        PluginHash(*blake3::hash(wasm).as_bytes())
    }
}

impl fmt::Display for PluginHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for PluginHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PluginHash({self})")
    }
}

/// The error for text that is not 64 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a plugin hash has 64 hexadecimal digits")]
pub struct NotAHash;

impl FromStr for PluginHash {
    type Err = NotAHash;

    fn from_str(text: &str) -> Result<Self, NotAHash> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).map_err(|_| NotAHash)?;
        Ok(PluginHash(hash))
    }
}

/// The WIT world that a plugin implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum World {
    /// Any deterministic function of a sibling set.
    Resolver,
    /// A join semilattice, in which a put merges its value into the state.
    Lattice,
    /// A lattice with operations and queries.
    ReplicatedType,
    /// A resolver that merges two siblings with their common ancestor.
    ThreeWay,
}

impl World {
    /// Returns the name used in the WIT package.
    pub fn name(self) -> &'static str {
        match self {
            World::Resolver => "resolver",
            World::Lattice => "lattice",
            World::ReplicatedType => "replicated-type",
            World::ThreeWay => "three-way",
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The description that a plugin declares. The name and version are only for display; the hash identifies the
/// plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The plugin's name, at most 64 bytes.
    pub name: String,
    /// Its version, at most 64 bytes.
    pub version: String,
    /// One or two sentences, at most 1 KiB.
    pub summary: String,
    /// The multiplier for the standard fuel and memory limits of its calls, from 1 to [`crate::BUDGET_MAX`].
    /// A plugin with a size check may have more.
    /// A keyspace can override it.
    pub budget: u32,
}

/// The metadata of a loaded plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// The plugin's identity.
    pub hash: PluginHash,
    /// The world that the plugin implements.
    pub world: World,
    /// The interface revision with which the plugin is called.
    pub revision: Revision,
    /// The description that the plugin declares.
    pub description: Description,
    /// Whether the plugin has a size check, so that a put must be merged before it is stored.
    pub checks_size: bool,
    /// Size of the upload.
    pub size_bytes: usize,
    /// Whether the upload was a plain core module that the host wrapped into a component.
    pub wrapped: bool,
    /// How long compiling it took on this node.
    pub compile_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_reads_back_what_it_prints() {
        let hash = PluginHash::of(b"a plugin");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert_eq!("".parse::<PluginHash>(), Err(NotAHash));
        assert_eq!("g".repeat(64).parse::<PluginHash>(), Err(NotAHash));
        assert_eq!("é".repeat(32).parse::<PluginHash>(), Err(NotAHash));
    }
}
