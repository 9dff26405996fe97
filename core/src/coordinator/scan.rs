//! What a reader of many keys is shown.
//!
//! ```text
//!   request ─▶ checks ─▶ a range of storage keys ─▶ (scan) ─▶ states ─▶ views ────────────────────────▶ a page
//!                                                                └ replicas differ, or a plugin is to be asked ─▶ a get of that key
//! ```
//!
//! A page begins so many gets at most; it ends before the next key that would need one. Keys in which replicas differ are repaired
//! behind the page. In: a checked request, what was found, outcomes of gets. Out: one
//! page. Absent: which keys there are (`scan`).

use super::{Ask, Coordinator};
use crate::catalog::KeyspaceEntry;
use crate::id::{Millis, OpId};
use crate::key::{self, SortRange};
use crate::origin::Origin;
use crate::quorum::Need;
use crate::request::{
    Acks, Counts, GetReply, Item, KEY_BYTES_MAX, Level, LoneValues, Operation, Outcome, Piece, Presence,
    Problem, Request, SCAN_BYTES_MAX, SCAN_KEYS_MAX, SCAN_PAGE_BYTES_MAX, SCAN_SEGMENTS_MAX, Scan, ScanReply,
    Segment, Show, Sloppiness, Want,
};
use crate::ring::Slot;
use crate::scan::{Ended, Found, Held, Range, Wanted};
use crate::sight::Sight;
use crate::storage_key;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{BadToken, KeyState};
use crate::view::{self, Shown, View};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Gets that one page may begin.
const GETS_MAX: usize = 64;

/// A scan that was checked.
pub(super) struct Asked {
    pub(super) entry: Arc<KeyspaceEntry>,
    /// Empty: the whole keyspace.
    pub(super) partition: Bytes,
    pub(super) scan: Scan,
    pub(super) level: Level,
    pub(super) need: Need,
    pub(super) deadline: Millis,
}

/// Pages that are being made.
pub(crate) type ScanPages = BTreeMap<OpId, Page>;

/// One of them.
pub(crate) struct Page {
    origin: Origin,
    entry: Arc<KeyspaceEntry>,
    /// Where the partition key is; None: the whole keyspace is read.
    alone: Option<Bytes>,
    /// What was left of the scan when the page began.
    range: Range,
    is_bare: bool,
    level: Level,
    wall: Millis,
    deadline: Millis,
    /// What of the range comes after the page; None: nothing.
    rest: Option<Range>,
    /// Those that are being got say nothing yet.
    pieces: Vec<Piece>,
    /// Gets that were begun and have not ended, and one for the page itself.
    awaited: usize,
    counts: Counts,
}

impl Page {
    /// The page ends before this key.
    fn end_before(&mut self, storage_key: &Bytes) {
        let mut rest = self.range.clone();
        rest.go_to(if rest.backwards { storage_key::after(storage_key) } else { storage_key.clone() });
        self.rest = Some(rest);
    }
}

/// What can be judged of a scan alone.
pub(super) fn check(partition: &[u8], scan: &Scan) -> Result<(), Problem> {
    let invalid = |field, reason: String| Err(Problem::InvalidArgument { field, reason });
    if !(1..=SCAN_KEYS_MAX).contains(&scan.limit) {
        return invalid("limit", format!("must be 1 to {SCAN_KEYS_MAX}, is {}", scan.limit));
    }
    if let Show::Values { bytes_max } = scan.show
        && !(1..=SCAN_BYTES_MAX).contains(&bytes_max)
    {
        return invalid("values_bytes", format!("must be 1 to {SCAN_BYTES_MAX}, is {bytes_max}"));
    }
    let Segment { index, count } = scan.segment;
    if index >= count || count > SCAN_SEGMENTS_MAX {
        return invalid(
            "segment",
            format!("is {index} of {count}; they count from 0, {SCAN_SEGMENTS_MAX} at most"),
        );
    }
    if count > 1 && !partition.is_empty() {
        return invalid(
            "segments",
            "only a whole keyspace has segments; divide a partition by sort keys".into(),
        );
    }
    if scan.backwards && scan.show == Show::KeptCounts {
        return invalid("backwards", "kept counts have no order".into());
    }
    let is_whole = scan.sort == Default::default() && !scan.backwards;
    if partition.is_empty() && !is_whole {
        return invalid("key", "say which partition: only in one there are sort keys and a way back".into());
    }
    if !key::parts(partition).1.is_empty() {
        return invalid("key", "must be a partition key alone; say which sort keys beside it".into());
    }
    if scan.sort.is_empty() && scan.sort.from != scan.sort.to {
        return invalid("sort_to", "the range ends before it begins".into());
    }
    super::check::limit("sort key", scan.sort.from.len().max(scan.sort.to.len()), KEY_BYTES_MAX)
}

/// The storage keys of a checked segment: from, inclusive, and to, exclusive.
fn objects_of(entry: &KeyspaceEntry, Segment { index, count }: Segment) -> (Bytes, Bytes) {
    let edge = |index: u32| u64::from(index) * u64::from(SCAN_SEGMENTS_MAX) / u64::from(count);
    let objects = |slot: u64| storage_key::object_range(entry.id, Slot(slot as u16));
    (objects(edge(index)).0, objects(edge(index + 1) - 1).1)
}

impl Coordinator {
    /// A checked scan.
    pub(super) fn scan(&mut self, turn: &mut Turn, sight: &Sight, origin: Origin, asked: Asked) {
        let Asked { entry, partition, scan, level, need, deadline } = asked;
        if scan.sort.is_empty() {
            let reply = ScanReply { sort: scan.sort, ..ScanReply::default() };
            return self.answer(turn, sight, origin, Outcome::Scanned(reply));
        }
        let alone = (!partition.is_empty()).then(|| storage_key::object(entry.id, &partition));
        let (from, to) = match &alone {
            Some(alone) => scan.sort.storage_keys(alone),
            None => objects_of(&entry, scan.segment),
        };
        let mut range = Range { from, to, backwards: scan.backwards };
        if let Some(token) = &scan.page {
            match sight.keyspaces.sealer().open_place(entry.id, token) {
                Ok(place) if range.reaches(&place) => range.go_to(place),
                Err(BadToken::UnknownSeal) => return self.refuse(turn, sight, origin, Problem::UnknownSeal),
                Ok(_) | Err(_) => {
                    let reason = "is no page of this scan; give back what the page before it said".to_owned();
                    let problem = Problem::InvalidArgument { field: "page", reason };
                    return self.refuse(turn, sight, origin, problem);
                }
            }
        }
        let (wall, page) = (sight.membership.wall_time(turn.now), turn.op());
        let wanted = Wanted {
            entry: entry.clone(),
            range: range.clone(),
            limit: scan.limit as usize,
            show: scan.show,
            need,
            wall,
            deadline,
        };
        let (rest, pieces, counts) = (None, Vec::new(), Counts::default());
        let made = Page {
            origin,
            entry,
            alone,
            range,
            is_bare: scan.is_bare,
            level,
            wall,
            deadline,
            rest,
            pieces,
            awaited: 1,
            counts,
        };
        self.pages.insert(page, made);
        self.asks.push(Ask::Scan(page, wanted));
    }

    /// Which keys there are is known.
    pub(crate) fn page_found(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, ended: Ended) {
        let Some(mut page) = self.pages.remove(&op) else { return };
        let (found, differing) = match ended {
            Ended::Page { found, counts, differing, rest } => {
                (page.rest, page.counts) = (rest, counts);
                (found, differing)
            }
            Ended::Failed(problem) => return self.refuse(turn, sight, page.origin, problem),
        };
        let mut gets = Vec::new();
        page.pieces.reserve(found.len());
        for found in found {
            let (storage_key, held) = match found {
                Found::Key(storage_key, held) => (storage_key, held),
                Found::Values(rows) => {
                    let (keyspace, seal_key) = (page.entry.id, sight.keyspaces.sealer().key());
                    page.pieces.push(Piece::Values(LoneValues {
                        rows,
                        keyspace,
                        seal_key,
                        is_bare: page.is_bare,
                    }));
                    continue;
                }
            };
            let Some(key) = storage_key::into_key(storage_key) else { continue };
            let target = || Target::new(page.entry.clone(), &key);
            let reply = match &held {
                Held::State(state) => Self::shown_at_once(sight, &target(), state, page.wall),
                Held::Unsaid | Held::Apart => None,
            };
            if reply.is_none() && !matches!(held, Held::Unsaid) {
                if gets.len() >= GETS_MAX {
                    page.end_before(&target().storage_key);
                    break;
                }
                gets.push((page.pieces.len(), key.clone()));
            }
            page.pieces.push(Piece::Item(Item { key, got: reply.map(|reply| Ok(reply).into()) }));
        }
        page.awaited += gets.len();
        for (place, key) in &gets {
            self.get(
                &page,
                Origin::Scan { page: op, place: *place },
                key.clone(),
                page.level,
                Want::Resolved,
            );
        }
        self.asks.push(Ask::PageGoesOn(op));
        for target in
            differing.into_iter().filter_map(|storage_key| Target::at(page.entry.clone(), storage_key))
        {
            if gets.iter().all(|(_, key)| *key != target.key) {
                self.repair(turn, sight, &page, target);
            }
        }
        self.pages.insert(op, page);
    }

    /// A get at all replicas within reach repairs those that lag. The get is of no page, so nobody waits for it.
    fn repair(&mut self, turn: &mut Turn, sight: &Sight, page: &Page, target: Target) {
        let level = Level::Count(sight.count_reachable(sight.primaries(&target)).max(1));
        self.get(page, Origin::Scan { page: turn.op(), place: 0 }, target.key, level, Want::Siblings);
    }

    fn get(&mut self, page: &Page, origin: Origin, key: Bytes, level: Level, want: Want) {
        let request = Request {
            keyspace: page.entry.name.clone(),
            key,
            level,
            sloppiness: Sloppiness::Strict,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            operation: Operation::Get { want, at_least: Vec::new() },
        };
        self.asks.push(Ask::Get { origin, request, deadline: page.deadline });
    }

    /// What a get would answer whose replicas hold this; None: it would ask a plugin, or have more to do.
    fn shown_at_once(sight: &Sight, target: &Target, state: &KeyState, wall: Millis) -> Option<GetReply> {
        if matches!(state, KeyState::Lattice(fragments) if fragments.unjoined().next().is_some()) {
            return None;
        }
        let Shown::Now(View { presence, siblings, resolution }) =
            view::view(target, &state.live_at(wall), Want::Resolved)
        else {
            return None;
        };
        let context = sight.token_of_all(target, state);
        Some(GetReply { presence, siblings, context, resolution, acks: Acks::default() })
    }

    /// A get that a page has begun has ended.
    pub(super) fn item_got(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        op: OpId,
        place: usize,
        outcome: Outcome,
    ) {
        let Some(page) = self.pages.get_mut(&op) else { return };
        let Piece::Item(item) = &mut page.pieces[place] else { unreachable!("only items are got") };
        item.got = match outcome {
            Outcome::Got(reply) => Some(Ok(GetReply { acks: Acks::default(), ..reply }).into()),
            Outcome::Failed(problem) => Some(Err(problem).into()),
            // Nothing else answers a get.
            Outcome::Wrote(_) | Outcome::Queried(_) | Outcome::Scanned(_) | Outcome::LookedUp(_) => None,
        };
        self.page_goes_on(turn, sight, op);
    }

    /// Answers once nothing of the page is awaited.
    pub(crate) fn page_goes_on(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(page) = self.pages.get_mut(&op) else { return };
        page.awaited -= 1;
        if page.awaited > 0 {
            return;
        }
        let Some(mut page) = self.pages.remove(&op) else { return };
        let mut pieces = std::mem::take(&mut page.pieces);
        pieces.retain(|piece| match piece {
            Piece::Item(item) => {
                !matches!(item.got.as_deref(), Some(Ok(reply)) if reply.presence != Presence::Found)
            }
            Piece::Values(_) => true,
        });
        let (mut bytes, mut fitting) = (0, 0);
        for piece in &mut pieces {
            let size = piece.size_bytes();
            if fitting > 0 && bytes + size > SCAN_PAGE_BYTES_MAX {
                page.end_before(&storage_key::object(page.entry.id, piece.first_key()));
                break;
            }
            if size > SCAN_PAGE_BYTES_MAX
                && let Piece::Item(item) = piece
            {
                let (size_bytes, limit_bytes) = (size as u64, SCAN_PAGE_BYTES_MAX as u64);
                item.got = Some(Err(Problem::TooLarge { what: "item", size_bytes, limit_bytes }).into());
            }
            (bytes, fitting) = (bytes + piece.size_bytes(), fitting + 1);
        }
        pieces.truncate(fitting);
        let mut reply = ScanReply { pieces, counts: page.counts, ..ScanReply::default() };
        if let Some(alone) = &page.alone {
            let (first, end) =
                (page.range.beginning(), page.rest.as_ref().map_or(page.range.end(), Range::beginning));
            reply.sort = SortRange::of_storage_keys(alone, (first.min(end), first.max(end)));
        }
        reply.next =
            page.rest.map(|rest| sight.keyspaces.sealer().seal_place(page.entry.id, rest.beginning()));
        self.answer(turn, sight, page.origin, Outcome::Scanned(reply));
    }
}
