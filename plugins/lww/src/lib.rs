//! A last-writer-wins resolver: keeps the sibling with the highest (timestamp, dot), even a tombstone.
//!
//! Any bytes are valid. This is the rule of the native policy `lww`, applied to siblings: only concurrent
//! writes are compared, and the losers stay in the conflict log. A write-back gets a new timestamp, so two
//! nodes that resolve different parts of a conflict during a network partition may keep a different value
//! than a node that saw all siblings (the law checker warns: L4). Where that matters, disable write-back.

use merganser_plugin_sdk::{Kept, KeyInfo, Resolver, Sibling, Verdict, export_resolver, testing::Choices};

/// The plugin.
pub struct Lww;

impl Resolver for Lww {
    fn resolve(_: &KeyInfo, siblings: &[Sibling]) -> Verdict {
        let latest = siblings.iter().max_by_key(|sibling| sibling.order());
        let Some(latest) = latest else { return Verdict::Unresolved("no siblings were shown".into()) };
        match latest.value() {
            None => Verdict::Delete,
            Some(value) => {
                Verdict::Keep(Kept { value: value.to_vec(), content_type: latest.content_type.clone() })
            }
        }
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let length = choices.below(64);
        Some((0..length).map(|_| choices.next() as u8).collect())
    }
}

export_resolver!(Lww);

#[cfg(test)]
mod tests {
    use merganser_plugin_sdk::testing::{key, sibling, tombstone};

    use super::*;

    #[test]
    fn the_highest_stamp_wins_and_the_dot_breaks_ties() {
        let resolve = |siblings: &[Sibling]| Lww::resolve(&key("k"), siblings);
        assert_eq!(resolve(&[sibling(1, 20, "late"), sibling(2, 10, "early")]), Verdict::keep(b"late"));
        assert_eq!(resolve(&[sibling(1, 10, "low"), sibling(2, 10, "high")]), Verdict::keep(b"high"));
        let mut logical = sibling(1, 10, "later");
        logical.at.logical = 1;
        assert_eq!(resolve(&[logical, sibling(2, 10, "sooner")]), Verdict::keep(b"later"));
    }

    #[test]
    fn a_later_delete_wins_and_an_earlier_one_loses() {
        let resolve = |siblings: &[Sibling]| Lww::resolve(&key("k"), siblings);
        assert_eq!(resolve(&[sibling(1, 10, "value"), tombstone(2, 20)]), Verdict::Delete);
        assert_eq!(resolve(&[sibling(1, 20, "value"), tombstone(2, 10)]), Verdict::keep(b"value"));
    }
}
