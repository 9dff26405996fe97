//! The SDK for Merganser's conflict resolution plugins. Implement one trait and export it with one macro.
//!
//! ```
//! use merganser_plugin_sdk::{KeyInfo, Resolver, Sibling, Verdict};
//!
//! /// Keeps the longest value.
//! struct Longest;
//!
//! impl Resolver for Longest {
//!     fn resolve(_: &KeyInfo, siblings: &[Sibling]) -> Verdict {
//!         let values = siblings.iter().filter_map(Sibling::value);
//!         match values.max_by_key(|value| (value.len(), value.to_vec())) {
//!             Some(longest) => Verdict::keep(longest),
//!             None => Verdict::Delete,
//!         }
//!     }
//! }
//!
//! merganser_plugin_sdk::export_resolver!(Longest);
//! ```
//!
//! `cargo build --target wasm32-unknown-unknown --release` builds a module that is ready to upload.
//! `cargo test` runs the same code natively: [`testing`] builds inputs, and [`laws`] runs the host's checks.
//!
//! Implement [`ThreeWay`] to merge two versions with their common ancestor, [`Resolver`] for any deterministic
//! function of the siblings, [`Lattice`] for states with a join, or [`ReplicatedType`] for a lattice that
//! clients change through operations; the crate `merganser-causal` in `causal/` recognizes their retries.
//! A plugin has no access to clocks, randomness, files or other keys: the same input must always give the
//! same bytes on every node.

mod arena;
pub mod bindings;
#[doc(hidden)]
pub mod guest;
pub mod laws;
pub mod log;
pub mod testing;
#[cfg(feature = "three-way")]
mod three_way;
mod values;

pub use arena::Arena;
pub use bindings::operations::exports::merganser::plugin::operations::{Operation, Span};
pub use bindings::plugin::merganser::plugin::types::{
    Content, Description, Dot, Kept, KeyInfo, Rejection, RejectionKind, Sibling, Stamp, Verdict,
};
#[cfg(feature = "three-way")]
pub use three_way::{Base, Report, ThreeWay};

/// Computes one value from the siblings (concurrent versions) of a key. Must be deterministic.
///
/// The host passes all siblings at once, ordered by dot, with duplicate values removed. It calls the resolver
/// when a client reads a key with several siblings, and for write-back. Write-backs on both sides of a
/// network partition converge if `resolve([resolve(S), resolve(T)])` equals `resolve(S ∪ T)`.
pub trait Resolver {
    /// The fuel and memory that a call may use, as a multiple of the standard amount, from 1 to 200.
    /// `merganser plugin check` measures what the plugin needs. A keyspace can override this value.
    const BUDGET: u32 = 1;

    /// Resolves the siblings. [`Verdict::Unresolved`] is not an error: the client then receives the siblings.
    fn resolve(key: &KeyInfo, siblings: &[Sibling]) -> Verdict;

    /// Checks a value before a client's write is accepted. If the call times out, the value may be stored unvalidated.
    fn validate(key: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
        let _ = (key, value);
        Ok(())
    }

    /// Generates a valid value from the seed, for the law checker. The default generates none.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let _ = seed;
        None
    }
}

/// States with a commutative, associative and idempotent join (a CRDT). Every put is joined with the state.
pub trait Lattice {
    /// The fuel and memory that a call may use; see [`Resolver::BUDGET`].
    const BUDGET: u32 = 1;

    /// Returns the join (least upper bound) of one or more states.
    fn merge(key: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection>;

    /// Returns bytes that are equal for equivalent states, or `None` if the encoding is canonical.
    fn fingerprint(key: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        let _ = (key, state);
        Ok(None)
    }

    /// Checks a state that a client writes. Should reject any state that `merge` cannot handle.
    fn validate(key: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        Self::merge(key, &[state.to_vec()]).map(|_| ())
    }

    /// Generates a valid state from the seed, for the law checker. The default generates none.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let _ = seed;
        None
    }
}

/// A lattice that clients change through operations and read through queries.
pub trait ReplicatedType {
    /// The fuel and memory that a call may use; see [`Resolver::BUDGET`].
    const BUDGET: u32 = 1;

    /// Returns the join (least upper bound) of one or more states.
    fn merge(key: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection>;

    /// Returns the state after the operation. `state` is `None` if the key does not exist. The result must
    /// include the previous state: `merge(s, apply(s, op)) = apply(s, op)`.
    fn apply(key: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection>;

    /// Returns the part of the state that `path` selects; for the empty path, all of it in readable form.
    fn query(key: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection>;

    /// Returns an equivalent, more compact state. The host guarantees that `actors` never write again and
    /// that all replicas hold the same writes from them. The default returns the state unchanged.
    fn retire(key: &KeyInfo, state: &[u8], actors: &[u64]) -> Result<Vec<u8>, Rejection> {
        let _ = (key, actors);
        Ok(state.to_vec())
    }

    /// Returns bytes that are equal for equivalent states, or `None` if the encoding is canonical.
    fn fingerprint(key: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        let _ = (key, state);
        Ok(None)
    }

    /// Checks a state that a client writes. Should reject any state that `merge` cannot handle.
    fn validate(key: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        Self::merge(key, &[state.to_vec()]).map(|_| ())
    }

    /// Generates a valid state from the seed, for the law checker. The default generates none.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let _ = seed;
        None
    }

    /// Generates a valid operation from the seed, for the law checker. The default generates none.
    fn generate_operation(seed: &[u8]) -> Option<Vec<u8>> {
        let _ = seed;
        None
    }
}

// Declared last, because the line numbers above are part of the built-in plugins' bytes.
#[cfg(all(feature = "fixed-random", target_arch = "wasm32"))]
mod random;
