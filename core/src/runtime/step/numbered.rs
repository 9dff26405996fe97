//! An ordered map for increasing keys, such as tickets and operation ids.
//!
//! New entries usually go at the end, and the oldest is usually removed first. A deque does both without the
//! searching and shifting of a tree, which a put would pay for a dozen times. Any other order is correct too,
//! only slower.

use std::collections::VecDeque;

/// An ordered map backed by a deque. Inserting or removing in the middle shifts the shorter side, so values
/// should be small.
pub(crate) struct Numbered<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for Numbered<K, V> {
    fn default() -> Numbered<K, V> {
        Numbered(VecDeque::new())
    }
}

impl<K: Ord, V> Numbered<K, V> {
    /// Returns the index of a key, or the index at which to insert it.
    fn search(&self, key: &K) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (_, Some((last, _))) if last == key => Ok(self.0.len() - 1),
            (_, Some((last, _))) if last < key => Err(self.0.len()),
            (Some((first, _)), _) if first == key => Ok(0),
            _ => self.0.binary_search_by(|(other, _)| other.cmp(key)),
        }
    }

    /// Inserts an entry, replacing any with the same key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.search(&key) {
            Ok(at) => self.0[at].1 = value,
            Err(at) if at == self.0.len() => self.0.push_back((key, value)),
            Err(at) => self.0.insert(at, (key, value)),
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        Some(&self.0[self.search(key).ok()?].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.search(key).ok()?;
        Some(&mut self.0[at].1)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.search(key).ok()?;
        if at == 0 { self.0.pop_front() } else { self.0.remove(at) }.map(|(_, value)| value)
    }

    /// Returns the values in key order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }

    /// Removes and returns all entries, in key order.
    pub(crate) fn take_all(&mut self) -> VecDeque<(K, V)> {
        std::mem::take(&mut self.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn it_answers_as_an_ordered_map_does() {
        let mut random = SmallRng::seed_from_u64(3);
        let (mut numbered, mut map) = (Numbered::default(), BTreeMap::new());
        for step in 0..5_000u64 {
            let key = step / 50 + random.random_range(0..12);
            assert_eq!(numbered.get(&key), map.get(&key));
            assert_eq!(numbered.get_mut(&key), map.get_mut(&key));
            if random.random() {
                numbered.insert(key, step);
                map.insert(key, step);
            } else {
                assert_eq!(numbered.remove(&key), map.remove(&key));
            }
            assert!(numbered.values().eq(map.values()) && numbered.len() == map.len());
        }
    }
}
