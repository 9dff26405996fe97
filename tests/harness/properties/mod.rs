//! The properties that the simulator checks, one per file, independent of the code under test.
//!
//! ```text
//!   on_state     every state that a node writes or sends, once      c3 c4 c5 c9 c11 c19 c24 c34 c46 c53 c57
//!   on_reply     every successful reply to a client                 c2 c5 c8 c9 c10 c13 c20 c29 c30 c33 c41 c43 c46 c55 c56
//!   on_call      every plugin call                                  c11 c15 c34 c53
//!   on_crossing  every state that is sent to another datacenter     c44
//!   on_lag       a node reports its replication lag                 c45
//!   on_received  every message that arrives                         c27
//!   on_page      every page of a listing                            c28 c36
//!   on_stored    a node stores its own resolution                   c21 c35
//!   on_metadata, on_vote   a node applies metadata, or votes        c12 c25 c31
//!   on_dropped, on_left    membership changes                       c32 c33
//!   on_saved, on_restored  a backup is committed, or restored       c38 c39
//!   on_placement           members are lost during a change         c47
//!   on_history             the requests for an atomic key           c48 c49 c50
//!   on_unserved, on_vote   an atomic key fails, or gets a vote      c51 c52
//!   on_boot      a disk is reopened                                 c12
//!   healthy      faults have stopped                                c14
//!   at_end       the cluster has converged                          c1 c4 c6 c7 c9 c10 c12 c16 c17 c18 c19 c28 c35 c37 c46 c54 c57
//! ```
//!
//! The simulator calls these checkers with the history, states and replies, and they return [`Violation`]s.
//!
//! `exemptions` lists the cases that a checker may excuse. A client has "seen" what it was shown, never what a context
//! claims.
//!
//! These properties check the rules of `docs/internals/rules.md`. `docs/internals/testing.md` has a table for the
//! guarantees.
//!
//! | Rule | Properties |
//! |---|---|
//! | R3 | C21 |
//! | R5 | C15 |
//! | R7 | C19 |
//! | R8 | C4 |
//! | R9 | C24 |
//! | R10 | C6 |
//! | R13 | C5 |
//! | R14 | C17 |
//! | R15 | C10, C20 |
//! | R16 | C13 |
//! | R17 | C8 |
//! | R18 | C18, C25, C31 |
//! | R19 | C15, C16, C57 |
//! | R20 | C34 |
//! | R21 | C35 |
//! | R22 | C37 |
//! | R23 | C46, C57 |
//! | R24 | C48 to C52 |
//! | R25 | C54 to C56 |
//! | R26 | C29, C58 |

pub mod c10_lww_maximum;
pub mod c11_plugins;
pub mod c12_disk;
pub mod c13_members;
pub mod c13_presence;
pub mod c14_progress;
pub mod c15_counter;
pub mod c15_exact;
pub mod c15_map;
pub mod c15_set;
pub mod c16_no_second_effect;
pub mod c17_small_contexts;
pub mod c18_operators;
pub mod c19_checked;
pub mod c1_no_lost_ack;
pub mod c20_clocks;
pub mod c21_one_owner;
pub mod c24_scope;
pub mod c25_one_kind;
pub mod c27_releases;
pub mod c28_listings;
pub mod c29_conditions;
pub mod c2_durable_at_ack;
pub mod c30_sessions;
pub mod c31_one_metadata_log;
pub mod c32_moves;
pub mod c33_unnoticed;
pub mod c34_ancestors;
pub mod c35_conflict_log;
pub mod c36_conflict_listings;
pub mod c37_watches;
pub mod c38_backups;
pub mod c3_dot_uniqueness;
pub mod c41_local_levels;
pub mod c42_level_pairs;
pub mod c43_partitions;
pub mod c44_one_crossing;
pub mod c45_lag;
pub mod c46_edits;
pub mod c47_way_out;
pub mod c48_linearizable;
pub mod c49_revisions;
pub mod c4_lattices;
pub mod c4_no_resurrection;
pub mod c50_chosen_values;
pub mod c51_atomic_progress;
pub mod c52_votes;
pub mod c53_expiry;
pub mod c54_feeds;
pub mod c57_nothing_returns;
pub mod c58_checked_writes;
pub mod c5_no_false_concurrency;
pub mod c6_convergence;
pub mod c7_hints;
pub mod c8_freshness;
pub mod c9_no_phantom;
pub mod c9_nothing_late;

use crate::history::{History, KeyIndex};
use merganser_core::model::version::KeyState;

/// A failed property check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The property's label, such as `C1`, or the cause that aborted the run.
    pub property: &'static str,
    /// What was observed, using the same names as the trace.
    pub text: String,
}

/// The result of a property check.
pub type Check = Result<(), Violation>;

/// Returns a failed check.
pub fn violated(property: &'static str, text: String) -> Check {
    Err(Violation { property, text })
}

/// Checks the properties of any state of a key that a node writes or sends.
pub fn on_state(history: &mut History, key: KeyIndex, state: &KeyState) -> Check {
    let new = Vec::from_iter(state.live_dots().into_iter().filter(|dot| !history.dots.contains_key(dot)));
    c1_no_lost_ack::on_state(history, key, state);
    c3_dot_uniqueness::on_state(history, key, state)?;
    c4_lattices::on_state(history, key, state);
    c4_no_resurrection::on_state(history, state)?;
    c5_no_false_concurrency::on_state(history, state)?;
    c9_no_phantom::on_state(history, key, state)?;
    c9_nothing_late::on_state(history, state)?;
    if !history.is_document(key) {
        c11_plugins::on_state(history, key, state)?;
    }
    c16_no_second_effect::on_state(history, state, &new)?;
    c53_expiry::on_state(history, key, state)?;
    c19_checked::on_state(history, key, state)
}

/// A key after the cluster has healed: the states of all replicas, and their join.
#[derive(Debug)]
pub struct Final {
    /// The key.
    pub key: KeyIndex,
    /// The node name and state of each replica.
    pub replicas: Vec<(String, KeyState)>,
    /// The join of all replicas' states.
    pub joined: KeyState,
}

/// Checks the properties of a key at the end of a run.
pub fn at_end(history: &History, end: &Final) -> Check {
    // A merge at write replaces versions that its client has not seen. C46 follows their edits instead.
    if !history.is_document(end.key) {
        c1_no_lost_ack::at_end(history, end)?;
        c16_no_second_effect::at_end(history, end)?;
    }
    c4_no_resurrection::at_end(history, end)?;
    c6_convergence::at_end(history, end)?;
    c9_no_phantom::at_end(history, end)?;
    c10_lww_maximum::at_end(history, end)
}
