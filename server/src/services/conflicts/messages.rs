//! Converts conflicts to protobuf messages, and truncates their values to fit in one reply.

use crate::cluster::directory::Directory;
use crate::services::messages::convert;
use crate::services::sizes::REPLY_BYTES_MAX;
use bytes::Bytes;
use merganser_core::base::id::{ActorId, Dot};
use merganser_core::base::key;
use merganser_core::cluster::conflict::SUBMITTED;
use merganser_core::model::plugin::Base;
use merganser_core::model::request::{Inspection, OpenConflict, SiblingView};
use merganser_proto::v1::{self, common_ancestor::Kind};
use std::collections::{BTreeMap, BTreeSet};

/// The most versions of a key that are listed, and the most dots of each. They bound a reply's metadata.
pub(super) const VERSIONS_MAX: usize = 256;
pub(super) const DOTS_MAX: usize = 16;

/// The names of the nodes that issued dots.
#[derive(Default)]
pub(super) struct Writers(BTreeMap<ActorId, String>);

impl Writers {
    pub(super) fn of(found: &Inspection, directory: &Directory) -> Writers {
        Writers(found.writers.iter().map(|(actor, node)| (*actor, directory.name(*node))).collect())
    }

    pub(super) fn name(&self, dot: Dot) -> Option<String> {
        self.0.get(&dot.actor).cloned()
    }
}

/// Returns the partition key and the sort key.
pub(super) fn key_parts(key: &Bytes) -> (Bytes, Bytes) {
    let (partition, sort) = key::parts(key);
    (Bytes::copy_from_slice(partition), Bytes::copy_from_slice(sort))
}

/// Returns the index of the version that a request names.
pub(super) fn position(versions: &[SiblingView], dot: v1::Dot) -> Option<usize> {
    versions.iter().position(|version| version.dots.iter().any(|own| convert::dot(*own) == dot))
}

pub(super) fn open_conflict(conflict: &OpenConflict) -> v1::OpenConflict {
    let (key, sort_key) = key_parts(&conflict.key);
    let since_ms = conflict.since.map_or(0, |since| since.0);
    v1::OpenConflict {
        key,
        sort_key,
        versions: conflict.versions,
        value_bytes: conflict.value_bytes,
        since_ms,
    }
}

pub(super) fn content(value: &Bytes, content_type: &Option<Bytes>) -> v1::Content {
    let content_type = convert::content_type(content_type.clone());
    v1::Content { value: value.clone(), size_bytes: value.len() as u64, content_type }
}

pub(super) fn versions(all: &[SiblingView], writers: &Writers) -> Vec<v1::KeyVersion> {
    let version = |view: &SiblingView| {
        let v1::Sibling { mut dots, stamp, mut receipt, apart, expires_at_ms, .. } =
            convert::sibling(view.clone());
        dots.truncate(DOTS_MAX);
        receipt.iter_mut().for_each(|receipt| receipt.merged_from.truncate(DOTS_MAX));
        let writers: BTreeSet<_> =
            view.dots.iter().take(DOTS_MAX).filter_map(|dot| writers.name(*dot)).collect();
        v1::KeyVersion {
            content: view.content.as_ref().map(|value| content(value, &view.content_type)),
            dots,
            writers: writers.into_iter().collect(),
            stamp,
            expires_at_ms: expires_at_ms.unwrap_or(0),
            receipt,
            apart,
            submitted: view.dots == [SUBMITTED],
        }
    };
    all.iter().take(VERSIONS_MAX).map(version).collect()
}

pub(super) fn ancestors(bases: &[Base]) -> Vec<v1::CommonAncestor> {
    // The value before a single step is an ordinary common ancestor.
    if let [Base::Replay { bases: steps, .. }] = bases
        && steps.len() == 1
    {
        return ancestors(steps);
    }
    let ancestor = |base: &Base| {
        let (kind, contents) = match base {
            Base::Lost => (Kind::Lost, Vec::new()),
            Base::None => (Kind::None, Vec::new()),
            Base::Value { value, content_type } => (Kind::Value, vec![content(value, content_type)]),
            Base::Replay { bases, .. } => {
                (Kind::Replayed, ancestors(bases).into_iter().flat_map(|step| step.contents).collect())
            }
            Base::Merged { siblings, .. } => {
                let values =
                    siblings.iter().filter_map(|one| Some(content(one.content.as_ref()?, &one.content_type)));
                (Kind::Merged, values.collect())
            }
        };
        v1::CommonAncestor { kind: kind.into(), contents }
    };
    bases.iter().take(VERSIONS_MAX - 1).map(ancestor).collect()
}

/// Shortens a value without splitting a UTF-8 character. The rest is copied, so that the whole value is freed.
pub(super) fn truncate(content: &mut v1::Content, bytes_max: usize) {
    let is_boundary = |at: &usize| content.value.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = (bytes_max.saturating_sub(3)..=bytes_max).rfind(is_boundary).unwrap_or(bytes_max);
    content.value = Bytes::copy_from_slice(&content.value[..end.min(content.value.len())]);
}

/// Truncates the longest values of a reply of `reply_bytes` until it fits. The version at index `whole` is served
/// first, and the others share the remaining space equally.
pub(super) fn fit(
    reply_bytes: usize,
    versions: &mut [v1::KeyVersion],
    ancestors: &mut [v1::CommonAncestor],
    answer: &mut Option<v1::PolicyAnswer>,
    whole: Option<usize>,
) {
    let Some(excess) = reply_bytes.checked_sub(REPLY_BYTES_MAX) else { return };
    let versions = versions
        .iter_mut()
        .enumerate()
        .filter_map(|(index, one)| Some((Some(index) != whole, one.content.as_mut()?)));
    let others = ancestors
        .iter_mut()
        .flat_map(|one| &mut one.contents)
        .chain(answer.iter_mut().flat_map(|one| &mut one.content));
    let mut all: Vec<_> = versions.chain(others.map(|content| (true, content))).collect();
    all.sort_by_key(|(shares, content)| (*shares, content.value.len()));
    let mut space = all.iter().map(|(_, content)| content.value.len()).sum::<usize>().saturating_sub(excess);
    for (left, (shares, content)) in (1..=all.len()).rev().zip(all) {
        truncate(content, if shares { space / left } else { space });
        space -= content.value.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn sixty_four_large_siblings_fit_and_the_chosen_and_the_small_ones_stay_whole() {
        let large = Bytes::from("漢".repeat((1 << 20) / 3));
        let version = |value| v1::KeyVersion { content: Some(content(value, &None)), ..Default::default() };
        let (mut reply, small) = (v1::ExplainReply::default(), Bytes::from("small"));
        reply.versions = [&small].into_iter().chain([&large; 64]).map(version).collect();
        reply.ancestors = ancestors(&vec![Base::Value { value: large.clone(), content_type: None }; 64]);
        fit(reply.encoded_len(), &mut reply.versions, &mut reply.ancestors, &mut reply.answer, Some(7));
        assert!((REPLY_BYTES_MAX - 1_000..=REPLY_BYTES_MAX).contains(&reply.encoded_len()));
        for (index, content) in reply.versions.iter().flat_map(|version| &version.content).enumerate() {
            assert_eq!(content.value.len() as u64 == content.size_bytes, [0, 7].contains(&index));
            assert!(!std::str::from_utf8(&content.value).unwrap().is_empty());
        }
    }
}
