//! Remembers the dots of a client's operations. Its later operations name them, so that a removal takes the client's own
//! additions even at a node that has yet to receive them.
//!
//! Unlike contexts, dots can be combined by the client, and survive a rotation of the signing key. They need no
//! signature, because they affect only a value that the caller may write anyway. A dot also stands for its actor's
//! earlier writes to the key by other clients. An addition that ended as uncertain is not named.

use bytes::Bytes;
use merganser_proto::v1::Dot;
use parking_lot::Mutex;
use std::{collections::HashMap, mem};

/// A client remembers at least this many keys, and at most twice as many.
const KEYS_MIN: usize = 8_192;
/// The protocol's limit on the dots of one operation.
const DOTS_MAX: usize = 16;

/// The dots of the most recently written keys.
#[derive(Default)]
pub(crate) struct Observed(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: HashMap<(String, Bytes), Vec<Dot>>,
    old: HashMap<(String, Bytes), Vec<Dot>>,
}

impl Observed {
    pub(crate) fn dots(&self, keyspace: &str, key: &Bytes) -> Vec<Dot> {
        let name = (keyspace.to_owned(), key.clone());
        let generations = self.0.lock();
        generations.young.get(&name).or_else(|| generations.old.get(&name)).cloned().unwrap_or_default()
    }

    pub(crate) fn record(&self, keyspace: &str, key: &Bytes, dot: Dot) {
        let name = (keyspace.to_owned(), key.clone());
        let mut generations = self.0.lock();
        let Generations { young, old } = &mut *generations;
        let mut dots = young.remove(&name).or_else(|| old.remove(&name)).unwrap_or_default();
        add_dot(&mut dots, dot);
        if young.len() == KEYS_MIN {
            *old = mem::take(young);
        }
        young.insert(name, dots);
    }
}

/// Adds a dot to a list that has the highest of each actor, with the most recent actor last.
pub(crate) fn add_dot(dots: &mut Vec<Dot>, mut dot: Dot) {
    if let Some(place) = dots.iter().position(|known| known.actor == dot.actor) {
        dot.counter = dot.counter.max(dots.remove(place).counter);
    } else if dots.len() == DOTS_MAX {
        dots.remove(0);
    }
    dots.push(dot);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_actors_and_keys_are_forgotten() {
        let (observed, first) = (Observed::default(), Bytes::from("first"));
        let dots: Vec<Dot> = (0..=DOTS_MAX as u64).map(|actor| Dot { actor, counter: 1 }).collect();
        for dot in &dots {
            observed.record("sets", &first, *dot);
        }
        for (keyspace, expected) in [("some", &dots[1..]), ("more", &[])] {
            for number in 0..KEYS_MIN {
                observed.record(keyspace, &number.to_string().into(), dots[0]);
            }
            assert_eq!(observed.dots("sets", &first), expected);
        }
    }
}
