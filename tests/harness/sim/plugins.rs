//! The simulator's plugins, as native code that gives the same answers as the Wasm modules.
//!
//! Most are the built-in plugins. The others are test plugins, because the checkers need values that identify
//! the writes in them. Apart from documents (`document`), these values are:
//!
//! ```text
//!   plain   0 │ write id u64 │ filler derived from the id
//!   set     1 │ write ids u64, ascending
//! ```
//!
//! The test plugins answer with the set of all ids in their input. All answers are deterministic; the world
//! adds failures and delays. `models.rs` defines the correct results of the built-in types.

use super::native::{replicated_type, resolver, unsupported_call};
use super::rng::{SeededRng, mix};
use crate::document;
use crate::history::{DotFact, History, KeyIndex};
use bytes::{BufMut, Bytes, BytesMut};
use lww::Lww;
use lww_map::LwwMap;
use merganser_core::base::id::{Dot, NodeId, PluginHash};
use merganser_core::model::catalog::{PluginEntry, PluginRef, Revision};
use merganser_core::model::plugin::{KeyInfo, PluginAnswer, PluginCall, PluginSibling, World};
use merganser_core::model::version::Stamp;
use mv_register::MvRegister;
use or_set::OrSet;
use pn_counter::PnCounter;
use std::collections::BTreeSet;

/// The test resolver leaves siblings unresolved if their hashed ids sum to a multiple of this.
const UNRESOLVED_MODULUS: u64 = 11;
/// The test resolver lets a delete win if the hashed ids sum to a multiple of this.
const DELETED_MODULUS: u64 = 3;
/// `validate` rejects a write whose id is a multiple of this.
const REJECTED_MODULUS: u64 = 61;

/// The plugins of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plugin {
    /// A test resolver that returns the set of all ids.
    Union,
    /// A test lattice: a grow-only set.
    Set,
    /// The built-in `pn-counter`.
    Counter,
    /// The built-in `or-set`.
    OrSet,
    /// The built-in `lww-map`.
    Map,
    /// The built-in resolver `lww`.
    Latest,
    /// The built-in resolver `mv-register`.
    Values,
    /// The three-way test plugin of `document`.
    Documents,
    /// The built-in `json-merge`.
    Json,
}

impl Plugin {
    /// All plugins.
    pub const ALL: [Plugin; 9] = [
        Plugin::Union,
        Plugin::Set,
        Plugin::Counter,
        Plugin::OrSet,
        Plugin::Map,
        Plugin::Latest,
        Plugin::Values,
        Plugin::Documents,
        Plugin::Json,
    ];

    /// Returns the plugin's hash.
    pub fn hash(self) -> PluginHash {
        PluginHash([self as u8 + 1; 32])
    }

    /// Returns the reference by which a policy names the plugin.
    pub fn reference(self) -> PluginRef {
        PluginRef { name: format!("{self:?}").to_lowercase(), hash: self.hash() }
    }

    /// Returns the interface that the plugin implements.
    pub fn world(self) -> World {
        match self {
            Plugin::Union | Plugin::Latest | Plugin::Values => World::Resolver,
            Plugin::Documents | Plugin::Json => World::ThreeWay,
            Plugin::Set => World::Lattice,
            Plugin::Counter | Plugin::OrSet | Plugin::Map => World::ReplicatedType,
        }
    }

    /// Returns whether the plugin merges documents.
    pub fn is_three_way(self) -> bool {
        self.world() == World::ThreeWay
    }

    /// Returns the plugin's catalog entry.
    pub fn entry(self) -> PluginEntry {
        let reference = self.reference();
        PluginEntry {
            hash: reference.hash,
            name: reference.name,
            version: "1".into(),
            summary: "native, of the simulation".into(),
            world: self.world(),
            size_bytes: 1,
            built_in: true,
            removed: false,
            revision: Revision { counter: 0, stamp: Stamp::default(), node: NodeId(0) },
            law_check: None,
        }
    }

    /// Returns the plugin with this hash.
    pub fn of(hash: PluginHash) -> Option<Plugin> {
        Plugin::ALL.into_iter().find(|plugin| plugin.hash() == hash)
    }

    /// Returns the plugin of a key's keyspace.
    pub fn of_key(history: &History, key: KeyIndex) -> Option<Plugin> {
        history.keys[key].policy.plugin().and_then(|plugin| Plugin::of(plugin.hash))
    }

    /// Calls the plugin.
    pub fn answer(self, call: &PluginCall) -> PluginAnswer {
        match (self, call) {
            (Plugin::Counter, call) => replicated_type::<PnCounter>(call),
            (Plugin::OrSet, call) => replicated_type::<OrSet>(call),
            (Plugin::Map, call) => replicated_type::<LwwMap>(call),
            (Plugin::Documents | Plugin::Json, call) => {
                document::answer(self, call).unwrap_or_else(unsupported_call)
            }
            (_, PluginCall::Validate { value, .. }) => validate(value),
            (Plugin::Latest, call) => resolver::<Lww>(call),
            (Plugin::Values, call) => resolver::<MvRegister>(call),
            (Plugin::Union, PluginCall::Resolve { siblings, .. }) => {
                let contents: Vec<Option<&Bytes>> = siblings.iter().map(|s| s.content.as_ref()).collect();
                resolve(&contents)
            }
            (Plugin::Set, PluginCall::Merge { states, .. }) => match union(states.iter()) {
                Some(ids) => PluginAnswer::Value(set(&ids)),
                None => rejected("not a set"),
            },
            _ => unsupported_call(),
        }
    }

    /// Returns the plugin's resolution of these writes as siblings.
    pub fn resolution(self, writes: &[(Dot, &DotFact)]) -> PluginAnswer {
        let mut siblings: Vec<PluginSibling> = Vec::new();
        for (dot, fact) in writes {
            match siblings.iter_mut().find(|earlier| earlier.content == fact.value) {
                Some(earlier) => {
                    earlier.dots.push(*dot);
                    earlier.stamp = earlier.stamp.max(fact.stamp);
                }
                None => siblings.push(PluginSibling {
                    dots: vec![*dot],
                    stamp: fact.stamp,
                    content: fact.value.clone(),
                    content_type: None,
                }),
            }
        }
        let key = KeyInfo { keyspace: String::new(), key: Bytes::new(), config: Bytes::new(), budget: None };
        self.answer(&PluginCall::Resolve { key, siblings, bases: Vec::new() })
    }
}

/// Implements the test resolver. `None` in `contents` is a delete.
fn resolve(contents: &[Option<&Bytes>]) -> PluginAnswer {
    let Some(ids) = union(contents.iter().copied().flatten()) else { return rejected("not a value") };
    let sum = ids.iter().fold(0u64, |sum, id| sum.wrapping_add(mix(*id)));
    if sum % UNRESOLVED_MODULUS == 0 {
        return PluginAnswer::Unresolved("the ids add up badly".into());
    }
    // Where it may choose, it sometimes lets the delete win.
    if contents.contains(&None) && sum % DELETED_MODULUS == 0 {
        return PluginAnswer::Delete;
    }
    PluginAnswer::Keep { value: set(&ids), content_type: None, report: None }
}

fn rejected(message: &str) -> PluginAnswer {
    PluginAnswer::Rejected { kind: "poison".into(), message: message.into() }
}

/// Returns whether `validate` rejects the write with this id.
pub fn is_refused(id: u64) -> bool {
    id.is_multiple_of(REJECTED_MODULUS)
}

fn validate(value: &Bytes) -> PluginAnswer {
    match ids(value) {
        Some(ids) if ids.iter().copied().any(is_refused) => rejected("an unlucky id"),
        Some(_) => PluginAnswer::Valid,
        None => rejected("not a value"),
    }
}

/// Returns the ids in all `values`, or `None` if one is invalid.
pub fn union<'a>(values: impl Iterator<Item = &'a Bytes>) -> Option<BTreeSet<u64>> {
    let mut all = BTreeSet::new();
    for value in values {
        all.extend(ids(value)?);
    }
    Some(all)
}

/// Returns the plain value of a write.
pub fn plain(id: u64) -> Bytes {
    let mut rng = SeededRng::new(id);
    let length = if rng.chance(30) { 5 << 10 } else { rng.between(0, 55) };
    let mut bytes = BytesMut::with_capacity(9 + length as usize);
    bytes.put_u8(0);
    bytes.put_u64(id);
    while bytes.len() < 9 + length as usize {
        let word = rng.next().to_le_bytes();
        let remaining = 9 + length as usize - bytes.len();
        bytes.put_slice(&word[..remaining.min(8)]);
    }
    bytes.freeze()
}

/// Encodes a set of write ids.
pub fn set(ids: &BTreeSet<u64>) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + 8 * ids.len());
    bytes.put_u8(1);
    ids.iter().for_each(|id| bytes.put_u64(*id));
    bytes.freeze()
}

/// Returns the ids in a value, or `None` unless it is exactly what a client or a test plugin would produce.
pub fn ids(value: &Bytes) -> Option<Vec<u64>> {
    match value.first()? {
        0 => {
            let id = u64::from_be_bytes(value.get(1..9)?.try_into().ok()?);
            (*value == plain(id)).then(|| vec![id])
        }
        1 if (value.len() - 1).is_multiple_of(8) => {
            let ids: Vec<u64> = value[1..].as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
            ids.windows(2).all(|pair| pair[0] < pair[1]).then_some(ids)
        }
        _ => None,
    }
}
