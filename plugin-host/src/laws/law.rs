//! The laws that plugins must satisfy, and which of them bind each world.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::plugin::World;

/// A law that plugins must satisfy. [`Law::meaning`] states it for each world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&str")]
pub enum Law {
    /// L0: the same input gives the same output.
    Deterministic,
    /// L1: the order of the inputs does not matter.
    Order,
    /// L2: resolving a single value, or merging a state with itself, does not change it.
    Idempotent,
    /// L3: merging is associative.
    Associative,
    /// L4: resolving partial results equals resolving all siblings at once.
    Settling,
    /// L5: operations only grow the state, a retry changes nothing, and replicas converge.
    Inflation,
    /// L6: results are valid and canonical.
    Canonical,
    /// L8: valid input is handled within the resource limits.
    Resources,
    /// L9: valid input is merged, and the result depends on it.
    Merges,
    /// L10: if only one side of a three-way merge has changed, the result is that side.
    OneSided,
    /// L11: a merge loses no data that it could have kept.
    Lossless,
}

impl Law {
    /// All laws that can be checked on a single version of a plugin.
    pub const ALL: [Law; 11] = [
        Law::Deterministic,
        Law::Order,
        Law::Idempotent,
        Law::Associative,
        Law::Settling,
        Law::Inflation,
        Law::Canonical,
        Law::Resources,
        Law::Merges,
        Law::OneSided,
        Law::Lossless,
    ];

    /// Returns the law's number in the documentation.
    pub fn number(self) -> &'static str {
        match self {
            Law::Deterministic => "L0",
            Law::Order => "L1",
            Law::Idempotent => "L2",
            Law::Associative => "L3",
            Law::Settling => "L4",
            Law::Inflation => "L5",
            Law::Canonical => "L6",
            Law::Resources => "L8",
            Law::Merges => "L9",
            Law::OneSided => "L10",
            Law::Lossless => "L11",
        }
    }

    /// Returns what the law requires of a plugin of `world`.
    pub fn meaning(self, world: World) -> &'static str {
        match (self, world) {
            (Law::Deterministic, _) => "the same input gives the same bytes twice",
            (Law::Order, World::Resolver) => "the order in which siblings are shown does not matter",
            (Law::Order, World::ThreeWay) => "merge(b, x, y) = merge(b, y, x)",
            (Law::Order, _) => "merge(a, b) = merge(b, a)",
            (Law::Idempotent, World::Resolver) => "resolve([a]) = a, or another spelling of a",
            (Law::Idempotent, World::ThreeWay) => "merge(b, x, x) = x",
            (Law::Idempotent, _) => "merge(a, a) = a",
            (Law::Associative, _) => "merge(merge(a, b), c) = merge(a, merge(b, c)) = merge(a, b, c)",
            (Law::Settling, World::ThreeWay) => "merge(b, merge(b, x, y), y) = merge(b, x, y)",
            (Law::Settling, _) => "resolve([resolve(S), resolve(T)]) = resolve(S ∪ T)",
            (Law::Inflation, _) => {
                "merge(s, apply(s, op)) = apply(s, op), retries change nothing, and replicas converge"
            }
            (Law::Canonical, World::Resolver | World::ThreeWay) => "answers are valid values",
            (Law::Canonical, _) => {
                "joins are valid states, and equal meanings have equal bytes or fingerprints"
            }
            (Law::Resources, _) => "valid input is answered within the limits, and nothing traps",
            (Law::Merges, _) => "valid input is merged, and the result depends on it",
            (Law::OneSided, _) => "merge(b, b, x) = x",
            (Law::Lossless, World::ThreeWay) => {
                "edits that do not conflict all take effect, and nothing else changes"
            }
            (Law::Lossless, _) => "large and unusual data is kept as ordinary data is",
        }
    }

    /// Returns whether plugins of `world` must satisfy the law.
    pub fn applies_to(self, world: World) -> bool {
        match self {
            Law::Associative => !has_siblings(world),
            Law::Settling => has_siblings(world),
            Law::OneSided => world == World::ThreeWay,
            Law::Inflation => world == World::ReplicatedType,
            Law::Lossless => world != World::ReplicatedType,
            _ => true,
        }
    }

    /// Returns whether a violation rejects the plugin. Otherwise it only causes a warning.
    pub fn refuses(self, world: World) -> bool {
        !matches!((self, world), (Law::Order, World::Resolver) | (Law::Settling | Law::Lossless, _))
    }
}

impl FromStr for Law {
    type Err = String;

    fn from_str(number: &str) -> Result<Law, String> {
        let law = Law::ALL.into_iter().find(|law| law.number().eq_ignore_ascii_case(number));
        law.ok_or_else(|| format!("expected one of the laws {}", Law::ALL.map(Law::number).join(", ")))
    }
}

impl TryFrom<String> for Law {
    type Error = String;

    fn try_from(number: String) -> Result<Law, String> {
        number.parse()
    }
}

impl From<Law> for &str {
    fn from(law: Law) -> &'static str {
        law.number()
    }
}

/// Returns whether plugins of `world` are given siblings, rather than states.
pub(super) fn has_siblings(world: World) -> bool {
    matches!(world, World::Resolver | World::ThreeWay)
}
