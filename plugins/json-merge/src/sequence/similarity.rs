//! Recognizes edited elements that no label identifies.

use std::cmp::{Ordering, Reverse};

use merganser_json::{Kind, Value, identifier};

use super::diff::Pairs;
use super::elements::Element;
use super::work::{TooMuchWork, Work};

/// Shares are counted in thousandths. Two containers are similar if they have half of their parts in common.
const WHOLE: usize = 1000;
const SIMILAR: usize = WHOLE / 2;
/// The cost of ranking a pair of elements, and of comparing one of their parts.
const PAIR_COST: usize = 1500;
const PART_COST: usize = 40;

/// Pairs elements that a side no longer has with those that it has in their place. `is_untouched` tells
/// whether the other side has an old element unchanged.
pub(super) fn edited(
    old: &[Element<'_>],
    new: &[Element<'_>],
    is_untouched: impl Fn(usize) -> bool,
    work: &mut Work,
) -> Result<Pairs, TooMuchWork> {
    let (mut old_is_free, mut new_is_free) = (vec![true; old.len()], vec![true; new.len()]);
    let mut candidates = similar(old, new, work)?;
    // A scalar has no parts to compare, so only its position can show what it replaces. Dissimilar objects
    // are paired only if that cannot mix their members with a change of the other side.
    for (at, (old, new)) in old.iter().zip(new).enumerate() {
        let has_object = old.value.kind() == Kind::Object || new.value.kind() == Kind::Object;
        if !has_object || (is_untouched(at) && !new.is_identified()) {
            candidates.push((at, at));
        }
    }
    let mut pairs = Vec::new();
    for (from, to) in candidates {
        if old_is_free[from] && new_is_free[to] {
            (old_is_free[from], new_is_free[to]) = (false, false);
            pairs.push((from, to));
        }
    }
    Ok(pairs)
}

/// Returns whether two containers differ only in the objects with ids that they list, as a column does after a
/// change to its cards. If both list some, they must have one in common.
pub(super) fn is_same_list(old: Value<'_>, new: Value<'_>) -> bool {
    let ids =
        [old, new].map(|list| hashes(list.descendants().filter_map(|value| identifier::scalar(value, None))));
    let is_related = ids[0].is_empty() != ids[1].is_empty() || share(&ids[0], &ids[1]) > 0;
    let rest = |list: Value<'_>| list.meaning_without(&|element| identifier::scalar(element, None).is_some());
    is_related && rest(old) == rest(new)
}

/// Returns all pairs of similar containers, the most similar first, and then the closest.
fn similar(old: &[Element<'_>], new: &[Element<'_>], work: &mut Work) -> Result<Pairs, TooMuchWork> {
    let (old_parts, new_parts) = (containers(old, work)?, containers(new, work)?);
    let count =
        |all: &[Parts]| all.iter().map(|parts| parts.children.len() + parts.leaves.len()).sum::<usize>();
    work.spend(old_parts.len(), PAIR_COST * new_parts.len() + PART_COST * count(&new_parts))?;
    work.spend(new_parts.len(), PART_COST * count(&old_parts))?;
    let mut ranked = Vec::new();
    for from in &old_parts {
        for to in &new_parts {
            let (one, other) = (old[from.at], new[to.at]);
            let labels_differ = one.label.zip(other.label).is_some_and(|(a, b)| a != b);
            if labels_differ || one.value.kind() != other.value.kind() {
                continue;
            }
            let (children, leaves) = (share(&from.children, &to.children), share(&from.leaves, &to.leaves));
            if children.max(leaves) >= SIMILAR {
                ranked.push((Reverse(children + leaves), from.at.abs_diff(to.at), from.at, to.at));
            }
        }
    }
    ranked.sort_unstable();
    Ok(ranked.into_iter().map(|(_, _, from, to)| (from, to)).collect())
}

/// Sorted hashes of what the container at some position holds.
struct Parts {
    at: usize,
    children: Vec<u64>,
    /// The scalars at any depth, which still match after a small change to each child.
    leaves: Vec<u64>,
}

fn containers(elements: &[Element<'_>], work: &mut Work) -> Result<Vec<Parts>, TooMuchWork> {
    let mut all = Vec::new();
    for (at, element) in elements.iter().enumerate() {
        if element.value.is_container() {
            work.read(element.value)?;
            let leaves = element.value.descendants().filter(|value| value.children().next().is_none());
            all.push(Parts { at, children: hashes(element.value.children()), leaves: hashes(leaves) });
        }
    }
    Ok(all)
}

/// Hashes each value with its name, by FNV-1a.
fn hashes<'a>(values: impl Iterator<Item = Value<'a>>) -> Vec<u64> {
    let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash =
        |value: Value<'_>| value.name().iter().chain(&value.meaning()).fold(0xcbf2_9ce4_8422_2325, step);
    let mut hashes: Vec<u64> = values.map(hash).collect();
    hashes.sort_unstable();
    hashes
}

/// Returns the share of the longer list that both sorted lists have.
fn share(one: &[u64], other: &[u64]) -> usize {
    let (mut at, mut other_at, mut shared) = (0, 0, 0);
    while at < one.len() && other_at < other.len() {
        match one[at].cmp(&other[other_at]) {
            Ordering::Less => at += 1,
            Ordering::Greater => other_at += 1,
            Ordering::Equal => (at, other_at, shared) = (at + 1, other_at + 1, shared + 1),
        }
    }
    WHOLE * shared / one.len().max(other.len()).max(1)
}
