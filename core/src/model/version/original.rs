//! Recognizes an edit whose original document is missing, beside a document that may be its successor (R23).
//!
//! Ada saves a copy whose writes her coordinator has never seen, and the key holds an unrelated document. Her original
//! may be on the other side of a network partition, and the two were then created concurrently. Or it was deleted and
//! garbage collected, and only her own change belongs in the successor. The versions are not joined until the original
//! arrives, or a write-back has found that no node has it. See `docs/decisions/merging-at-write.md`.

use super::{DotSet, Era, KeyState, Lineage, Past, Siblings, Stamp, Version};
use crate::base::id::Dot;

/// A document that versions descend from, and of which the state has no edit.
pub(crate) struct MissingOriginal {
    pub(crate) writes: DotSet,
    /// Those of them whose content does not belong in the successor.
    pub(crate) left_out: DotSet,
    /// A version of the document that may have replaced it.
    pub(crate) successor: Option<Dot>,
}

/// A version whose original is missing.
struct OrphanedEdit {
    dot: Dot,
    past: Past,
    /// The writes of that original.
    missing: DotSet,
}

impl Siblings {
    /// Returns the original that some of several versions lack, if there is one.
    pub(crate) fn missing_original(&self) -> Option<MissingOriginal> {
        if self.len() < 2 || self.values().all(|(_, version)| version.unreceived().is_none()) {
            return None;
        }
        let received = self.received_by_versions();
        let all =
            Vec::from_iter(self.iter().chain(self.hidden()).map(|(dot, version)| Past::of(*dot, version)));
        let (mut edits, mut complete, mut creations) = (Vec::new(), Vec::new(), Vec::new());
        let mut writes = DotSet::new();
        // If the editor has changed nodes, only its earlier version keeps the original.
        let built_on = self.hidden().filter(|(hidden, version)| {
            version.content.value().is_some()
                && self.values().any(|(dot, later)| Lineage::of_version(*dot, later).dots.contains(*hidden))
        });
        for (dot, version) in self.values().chain(built_on) {
            let past = Past::of(*dot, version);
            let missing = original_of(version, &past, &received, &all).minus(&received);
            writes.join(&missing);
            if missing.is_empty() {
                complete.push((*dot, past));
            } else if precedes_creation(&missing, &past) {
                creations.push((*dot, past.clone()));
                complete.push((*dot, past));
            } else {
                edits.push(OrphanedEdit { dot: *dot, past, missing });
            }
        }
        if writes.is_empty() {
            return None;
        }
        // An ancestor that is hidden takes no part in the join.
        let visible = Vec::from_iter(self.visible().map(|(dot, _)| *dot));
        complete.retain(|(dot, _)| visible.contains(dot));
        if complete.is_empty()
            && let Some(survivor) = oldest_survivor(&edits, &visible)
        {
            let left_out = writes.minus(&survivor.missing);
            return Some(MissingOriginal { writes, left_out, successor: Some(survivor.dot) });
        }
        let successor = successor_among(&complete, &creations, &edits, &visible);
        Some(MissingOriginal { left_out: writes.clone(), writes, successor })
    }

    /// Returns whether the versions must not be joined until it is known what became of an original.
    pub(crate) fn awaits_original(&self) -> bool {
        self.missing_original().is_some_and(|original| original.successor.is_some())
    }

    /// Returns the writes on which a version builds, and that the key's context shows to be deleted and collected.
    pub(super) fn collected_original(&self, version: &Version) -> DotSet {
        match version.unreceived() {
            Some(writes) => writes.intersection(self.seen()).minus(&self.received_by_versions()),
            None => DotSet::new(),
        }
    }

    /// Returns the state that a join would have had if the tombstone of the original had not been collected.
    pub(crate) fn with_deleted(&self, original: &MissingOriginal) -> Siblings {
        let mut versions = Vec::from_iter(self.iter().cloned());
        let mut lineages = self.values().map(|(dot, version)| Lineage::of_version(*dot, version));
        let edit = lineages
            .find(|it| it.hashed_era().is_some() && !it.dots.intersection(&original.writes).is_empty());
        for (dot, version) in &mut versions {
            let Some(ancestry) = &mut version.ancestry else { continue };
            if original.successor == Some(*dot) {
                ancestry.lineage.dots.join(&original.writes);
                // As in any join, the era that follows a merge ends once the lineage has that merge.
                ancestry.lineage = Lineage::union(vec![ancestry.lineage.clone()]);
                // A tombstone would have passed on the original's era too.
                ancestry.lineage.era = ancestry.lineage.era.or(edit.as_ref().and_then(|edit| edit.era));
            }
            if let Some(requests) = &mut ancestry.requests {
                requests.unreceived = requests.unreceived.minus(&original.writes);
            }
        }
        self.with_versions(versions)
    }
}

impl KeyState {
    /// Returns the time from which the delay of a write-back counts. Further writes do not postpone one for which
    /// readers wait.
    pub(crate) fn in_conflict_since(&self) -> Stamp {
        match self {
            KeyState::Causal(siblings) if siblings.awaits_original() => Stamp::default(),
            _ => self.stamp(),
        }
    }
}

/// Returns a `complete` version that may have replaced an original. The `creations` are complete too, but follow a
/// delete that lacks its own original.
fn successor_among(
    complete: &[(Dot, Past)],
    creations: &[(Dot, Past)],
    edits: &[OrphanedEdit],
    visible: &[Dot],
) -> Option<Dot> {
    for (dot, other) in complete {
        // Creations after one delete can be joined with each other. A document without an era needs their merge.
        let needs_merge = other.ancestors()[0].lineage.era.is_none();
        if edits.iter().any(|edit| may_succeed(other, &edit.past))
            || (needs_merge && creations.iter().any(|(_, creation)| may_succeed(other, creation)))
        {
            return Some(*dot);
        }
    }
    for (dot, creation) in creations {
        if visible.contains(dot) && edits.iter().any(|edit| needs_merge_to_join(creation, &edit.past)) {
            return Some(*dot);
        }
    }
    None
}

/// Returns the oldest edit that has survived a delete. If no version is complete, it is the key's document for the
/// edits of all other originals. Of two with the same time, the first by dot counts.
fn oldest_survivor<'a>(edits: &'a [OrphanedEdit], visible: &[Dot]) -> Option<&'a OrphanedEdit> {
    edits.iter().find(|survivor| {
        let others =
            Vec::from_iter(edits.iter().filter(|it| survivor.missing.intersection(&it.missing).is_empty()));
        let precedes = |other: &&OrphanedEdit| {
            let (survivor, other) = (&survivor.past, &other.past);
            is_unrelated(survivor, other) && (is_older(survivor, other) || !is_older(other, survivor))
        };
        !others.is_empty() && others.iter().all(precedes) && visible.contains(&survivor.dot)
    })
}

/// Returns the writes of the values that a version builds on, and whose document is missing from `all` versions.
fn original_of(version: &Version, past: &Past, received: &DotSet, all: &[Past]) -> DotSet {
    let Some(unreceived) = version.unreceived() else { return DotSet::new() };
    let own = &past.ancestors()[0].lineage;
    if let Some(Era::Submitted { merge, .. }) = own.era
        && unreceived.contains(merge)
        && !received.contains(merge)
        && is_document_missing(unreceived, received, all)
    {
        // The editor's base can list other writes too, and replay finds it only if the successor has them all.
        let mut original = own.dots.intersection(unreceived);
        original.join(&DotSet::only(merge));
        return original;
    }
    let follows_delete = past.ancestors().iter().any(|kept| !kept.has_value);
    let mut original = DotSet::new();
    for kept in past.ancestors().iter().filter(|kept| kept.has_value) {
        let mut lineage = kept.lineage.clone();
        // A put whose base is not kept still tells which writes that had.
        if let (Some(dot), Some(edit), false) = (kept.dot, kept.edit, follows_delete)
            && edit.previous < dot.counter
            && received.contains(dot)
        {
            lineage.dots = lineage.dots.minus(&DotSet::single(dot, edit.previous));
        }
        let lists_content = lineage.era.is_none()
            || all.iter().any(|other| shares_delete_of_era(other, &lineage))
            || is_era_missing(&lineage, received, all);
        if lists_content && is_document_missing(&lineage.dots, received, all) {
            original.join(&lineage.dots);
        }
    }
    original
}

/// Returns whether a lineage has a hashed era, and all versions of that era build on writes that were not `received`.
fn is_era_missing(lineage: &Lineage, received: &DotSet, all: &[Past]) -> bool {
    let mut versions = all.iter().map(|past| &past.ancestors()[0].lineage);
    lineage.hashed_era().is_some() && !versions.any(|own| own.era == lineage.era && own.dots.within(received))
}

/// Returns whether a document was created after a delete that follows a merge, and lacks no write since that delete.
fn precedes_creation(missing: &DotSet, past: &Past) -> bool {
    let Some(delete) = past.deleted() else { return false };
    let Some(Era::Submitted { merge, .. }) = delete.era else { return false };
    missing.minus(&delete.dots).within(&DotSet::only(merge))
}

/// Returns whether `other` may have replaced the original of `edit`. A document that was created after the edit is
/// concurrent with it instead, but an edit that follows a merge can be joined as a creation only at a
/// shared delete.
fn may_succeed(other: &Past, edit: &Past) -> bool {
    let lineage = &edit.ancestors()[0].lineage;
    is_unrelated(other, edit)
        && (is_older(other, edit) || (lineage.follows_merge() && !shares_delete_of_era(other, lineage)))
}

/// Returns whether `other` is known to have no content of the original of `edit`.
fn is_unrelated(other: &Past, edit: &Past) -> bool {
    let lineage = &edit.ancestors()[0].lineage;
    (other.ancestors()[0].lineage.era.is_none() || shares_delete_of_era(other, lineage))
        && !other.may_contain(&lineage.dots)
}

/// Returns whether the first known edit of `other` may precede that of `edit`.
fn is_older(other: &Past, edit: &Past) -> bool {
    edit.edits.iter().next().is_some_and(|first| {
        other.edits.iter().next().is_none_or(|creation| creation.at < first.at)
            || other.edits.may_have_evicted(first.at)
    })
}

/// Returns whether a document that was created after a delete, which follows a missing merge, has no base with `edit`
/// until that merge arrives. If it never does, the document is the successor, whichever of the two is older.
fn needs_merge_to_join(creation: &Past, edit: &Past) -> bool {
    let lineage = &edit.ancestors()[0].lineage;
    creation.ancestors()[0].lineage.intersection(lineage).is_none() && !creation.may_contain(&lineage.dots)
}

/// Returns whether `other` was created after a delete in an era, and `lineage` has that delete too. The era then
/// stands for no shared content, so the writes since it tell whether the two are related.
fn shares_delete_of_era(other: &Past, lineage: &Lineage) -> bool {
    other.deleted().is_some_and(|delete| delete.era.is_some() && delete.within(lineage))
}

/// Returns whether some of a document's `writes` have not been `received`, and the others add nothing to these versions.
pub(crate) fn is_document_missing(writes: &DotSet, received: &DotSet, versions: &[Past]) -> bool {
    if writes.within(received) {
        return false;
    }
    let shared = writes.intersection(received);
    !versions.iter().any(|version| version.may_contain(&shared))
}
