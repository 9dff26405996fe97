//! An exhaustive model checker for three replicas of one key. It explores *every* order of a few puts, a
//! crash, a lost disk, a garbage-collected delete and a late message, using the production key states.
//!
//! ```text
//!   library   production Siblings, interned as numbers     model   the possible next steps
//!   checker   C1 C3 C4 C5 on every state                   search  breadth first, each state once
//! ```
//!
//! The simulator samples long histories of whole nodes, while this model covers all short histories of the
//! replication rules. States that differ only in node names are treated as one. A search returns the size of
//! the state space, or the shortest path to a violation. Quorum reads, time and encoding are not modelled.

mod checker;
mod library;
mod model;

use library::Library;
pub use model::{Bounds, Step};
use model::{Model, Reissued, Round};
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The rules to check: those of production, or a mutant of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// The production rules.
    Production,
    /// A node keeps its actor over a crash and over the loss of its disk.
    StableActor,
    /// Any node drops a tombstone without querying the others.
    ReapByTime,
    /// Tombstone GC queries all nodes only once.
    OnePass,
    /// Tombstone GC queries all nodes, but leaves no GC markers.
    NoGcMarker,
    /// An incoming state replaces the local one instead of being merged.
    Overwrite,
}

impl Variant {
    /// Returns whether a node keeps, or has a GC marker for, everything that it held durably.
    fn keeps_what_it_holds(self) -> bool {
        self == Variant::Production
    }
}

/// Bounds whose state spaces can be searched in seconds.
pub const SPACES: [Bounds; 3] = [
    Bounds { puts: 4, deletes: 1, crashes: 0, losses: 0, late: 0 },
    Bounds { puts: 2, deletes: 1, crashes: 1, losses: 1, late: 0 },
    Bounds { puts: 1, deletes: 1, crashes: 1, losses: 1, late: 2 },
];

/// The result of a search.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// The number of distinct cluster states.
    pub states: usize,
    /// The number of transitions explored.
    pub steps: usize,
    /// The number of distinct states of the key.
    pub key_states: usize,
    /// The number of states in which a delete is collected everywhere.
    pub collected: usize,
    /// The first violation: the property, a description, and the steps that lead to it. Nodes are renamed
    /// between steps.
    pub violation: Option<(&'static str, String, Vec<Step>)>,
}

fn fingerprint(model: &Model) -> u128 {
    let half = |salt: u64| {
        let mut hasher = DefaultHasher::new();
        (salt, model).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(1) << 64 | half(2)
}

/// Explores all states within the bounds, and stops at the first violation.
pub fn search(bounds: Bounds, variant: Variant) -> SearchResult {
    let mut library = Library::new();
    let mut found = SearchResult::default();
    let first = Model::new(bounds);
    let mut known = HashSet::from([fingerprint(&first)]);
    let mut layer: Vec<(Model, Vec<Step>)> = vec![(first, Vec::new())];
    while !layer.is_empty() {
        let mut next_layer = Vec::new();
        for (model, way) in layer {
            found.states += 1;
            let collected = model.replicas.iter().all(|replica| replica.latest == library::EMPTY);
            found.collected += usize::from(matches!(model.round, Round::Agreed { .. }) && collected);
            for step in model.steps(&library, variant) {
                found.steps += 1;
                let way = || way.iter().copied().chain([step]).collect::<Vec<Step>>();
                let next = match model.after(&mut library, variant, step) {
                    Ok(next) => next.canonical(&mut library),
                    Err(Reissued(dot)) => {
                        found.violation = Some(("C3", format!("dot {dot} is issued again"), way()));
                        return found;
                    }
                };
                if !known.insert(fingerprint(&next)) {
                    continue;
                }
                if let Some((property, text)) = checker::check(&mut library, &next) {
                    found.violation = Some((property, text, way()));
                    return found;
                }
                let way = way();
                next_layer.push((next, way));
            }
        }
        layer = next_layer;
    }
    found.key_states = library.len();
    found
}
