//! The laws that plugins must satisfy, and which of them bind each world.

use crate::plugin::World;

/// A law that plugins must satisfy. [`Law::meaning`] states it for each world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
}

impl Law {
    /// All laws that can be checked on a single version of a plugin.
    pub const ALL: [Law; 10] = [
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
        }
    }

    /// Returns whether plugins of `world` must satisfy the law.
    pub fn applies_to(self, world: World) -> bool {
        match self {
            Law::Associative => !has_siblings(world),
            Law::Settling => has_siblings(world),
            Law::OneSided => world == World::ThreeWay,
            Law::Inflation => world == World::ReplicatedType,
            _ => true,
        }
    }

    /// Returns whether a violation rejects the plugin. Otherwise it only causes a warning.
    pub fn refuses(self, world: World) -> bool {
        !matches!((self, world), (Law::Order, World::Resolver) | (Law::Settling, _))
    }
}

/// Returns whether plugins of `world` are given siblings, rather than states.
pub(super) fn has_siblings(world: World) -> bool {
    matches!(world, World::Resolver | World::ThreeWay)
}
