//! C32, members change: nobody drops what a primary lacks, nobody leaves with anything, and every change ends.
//!
//! In: removals of keys that a node holds no more, disks of nodes that leave, the layout once faults have stopped. Out: a violation.
//! Absent: that reads stay fresh and writes stay (C8, C1), which hold through every phase as they do without.

use super::{Check, broken};
use crate::history::{History, KeyIndex};
use bytes::Bytes;
use merganser_core::layout::Layout;
use merganser_core::storage_key;
use merganser_core::version::{KeyState, Stamp};

/// A node removes `dropped` since it is no primary of the key. `primaries`: each one's name and durable state.
pub fn on_dropped(
    history: &History,
    name: &str,
    key: KeyIndex,
    dropped: &KeyState,
    primaries: &[(String, Option<KeyState>)],
) -> Check {
    for dot in dropped.live_dots() {
        let stamp = history.dots.get(&dot).map_or(Stamp::default(), |fact| fact.stamp);
        let is_retired = history.retired.get(&key).is_some_and(|retired| retired.contains(dot));
        let lacks = |(_, held): &&(String, Option<KeyState>)| {
            !held.as_ref().is_some_and(|held| held.covers(dot, stamp))
        };
        if let Some((primary, _)) =
            primaries.iter().find(lacks).filter(|_| !is_retired && !history.was_collected(key, dot, stamp))
        {
            return broken(
                "C32",
                format!("{name} drops {} of key {key}, which {primary} lacks", history.name(dot)),
            );
        }
    }
    Ok(())
}

/// A node that was not lost has left, with these storage keys on its disk.
pub fn on_left(name: &str, keys: &[Bytes]) -> Check {
    match keys.iter().find(|key| storage_key::is_hint(key) || storage_key::parse_object(key).is_some()) {
        Some(key) => broken("C32", format!("{name} has left, and still keeps {key:?}")),
        None => Ok(()),
    }
}

/// Faults have stopped long ago, and the operator's last change has not ended.
pub fn on_stall(layout: &Layout, nodes: &str) -> Check {
    broken("C32", format!("the members do not come to rest: {layout:?}\n{nodes}"))
}
