//! Builds the causal graph of a key.
//!
//! A key's causal context says which writes were replaced, but not by which version. Edges therefore come only
//! from kept ancestors, edit logs and the receipts of stored resolutions. The graph may lack edges, but has no false one.

use super::messages::{DOTS_MAX, Writers};
use crate::services::messages::convert;
use merganser_core::base::id::Dot;
use merganser_core::model::request::SiblingView;
use merganser_core::model::version::{Ancestor, KeyState, Lineage, Stamp, ancestors};
use merganser_proto::v1::HistoryNode;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most kept ancestors in a graph.
const ANCESTORS_MAX: usize = 16;

pub(super) fn of(live: &KeyState, versions: &[SiblingView], writers: &Writers) -> Vec<HistoryNode> {
    let pasts: BTreeMap<Dot, Vec<Ancestor>> = match live {
        KeyState::Causal(siblings) => {
            siblings.iter().map(|version| (version.0, ancestors(version))).collect()
        }
        _ => BTreeMap::new(),
    };
    let ancestors = latest(pasts.values());
    let lineages: Vec<&Lineage> = ancestors.iter().map(|ancestor| &ancestor.lineage).collect();
    let parents = |of: &Lineage, among: usize| {
        of.latest_within(&lineages[..among]).into_iter().map(|index| index as u32).collect()
    };
    let node = |dot: Option<Dot>, stamp: Option<Stamp>, parents: Vec<u32>| HistoryNode {
        dot: dot.map(convert::dot),
        stamp: stamp.map(convert::stamp),
        writer: dot.and_then(|dot| writers.name(dot)).unwrap_or_default(),
        parents,
        version: None,
    };
    let earlier = ancestors.iter().enumerate().map(|(index, one)| {
        node(one.dot, Some(one.stamp).filter(|it| *it != Stamp::default()), parents(&one.lineage, index))
    });
    let mut nodes: Vec<HistoryNode> = earlier.collect();
    for (index, version) in (0..).zip(versions) {
        let dot = version.dots.first().copied();
        let past = dot.and_then(|dot| pasts.get(&dot));
        let mut own: Vec<u32> =
            past.map(|past| parents(&past[0].lineage, lineages.len())).unwrap_or_default();
        if let (Some(receipt), []) = (&version.receipt, &own[..]) {
            for input in
                receipt.merged_from.iter().take(DOTS_MAX).map(|dot| node(Some(*dot), None, Vec::new()))
            {
                let known = nodes.iter().position(|node| node.dot == input.dot);
                own.push(known.unwrap_or(nodes.len()) as u32);
                nodes.extend(known.is_none().then_some(input));
            }
        }
        nodes.push(HistoryNode { version: Some(index), ..node(dot, Some(version.stamp), own) });
    }
    nodes
}

/// Returns the latest ancestors, each after those that it descends from. The latest one that several versions
/// share is always among them.
fn latest<'a>(pasts: impl Iterator<Item = &'a Vec<Ancestor>>) -> Vec<&'a Ancestor> {
    let mut kept: BTreeMap<&Lineage, (&Ancestor, bool)> = BTreeMap::new();
    for ancestor in pasts.flat_map(|past| &past[1..]) {
        kept.entry(&ancestor.lineage)
            .and_modify(|(_, is_shared)| *is_shared = true)
            .or_insert((ancestor, false));
    }
    let mut all: Vec<_> = kept.into_values().collect();
    // A descendant's lineage has more dots than its ancestor's.
    let dots = |lineage: &Lineage| {
        lineage.dots.spans().iter().map(|span| u128::from(span.upto - span.after)).sum::<u128>()
    };
    all.sort_by_cached_key(|(ancestor, _)| Reverse(dots(&ancestor.lineage)));
    if let Some(shared @ ANCESTORS_MAX..) = all.iter().position(|(_, is_shared)| *is_shared) {
        all.swap(ANCESTORS_MAX - 1, shared);
    }
    all.into_iter().take(ANCESTORS_MAX).rev().map(|(ancestor, _)| ancestor).collect()
}
