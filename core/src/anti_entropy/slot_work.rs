//! The asking side of a stretch of slots: their keys page by page, and what the pages that differ lead to.
//!
//! ```text
//!   own heads of a range ─▶ Keys ─▶ Differing ─▶ who lacks what? ─▶ runs ─┬▶ read own states ─▶ Take ─▶ Taken
//!        ▲                                                               └▶ AskStates ─▶ States ─▶ taken in
//!        └────────────────────────── the next range ◀──────────────────────┘
//! ```
//!
//! A run is a stretch of keys that lie close together, so that it is read by one scan and no value in between is read in
//! vain. All own heads of a slot are read on the way or known by their `twigs`, so a leaf that differs where no key does is found out here.
//!
//! In: pages, answers. Out: questions, states. Absent: which slots, see `round`; the other side, see `answer`; ranges that a
//! disk cannot read, which are written anew by `scrub::refill` and by nobody else.

use super::compare::lack;
use super::round::About;
use super::schedule::weight;
use super::take::Whom;
use super::twigs::{PageNumber, Shares};
use super::{AntiEntropy, Task};
use crate::event::{Record, ScanPage, StorageFailure};
use crate::id::OpId;
use crate::leaf::{Share, Tally, Total};
use crate::message::exchange::{BYTES_MAX, Exchange, KEYS_MAX};
use crate::placement::Placement;
use crate::ring::Slot;
use crate::storage_key;
use crate::stretch::Stretch;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::{Digest, codec};
use bytes::Bytes;
use std::collections::VecDeque;

/// Keys of a run: each is read, sent and taken in at once, and a client's request waits for it at both ends.
const RUN_KEYS_MAX: usize = 16;
/// Own keys between two of one run that are read in vain.
const RUN_GAP_MAX: usize = 8;

/// Slots whose leaves differ.
pub(crate) struct SlotWork {
    slots: Stretch,
    /// The range that is being compared, and the end of the slots.
    from: Bytes,
    to: Bytes,
    end: Bytes,
    own: Vec<Own>,
    /// The page that `own` is of; None: something in that page could not be read.
    page: Option<PageNumber>,
    runs: VecDeque<Run>,
    /// What the keys of a single slot add up to so far, and when that began; None: it does not count.
    sum: Option<(Slot, u64, Total)>,
}

struct Own {
    storage_key: Bytes,
    key: Bytes,
    digest: Digest,
    share: Share,
    head: Bytes,
}

/// Keys (with their storage keys, in that order) that one side lacks.
struct Run {
    is_own: bool,
    keys: VecDeque<(Bytes, Bytes)>,
}

/// A page of which scan has come.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WorkScan {
    /// Own heads.
    Heads(PageNumber),
    /// Own states.
    States,
}

impl AntiEntropy {
    pub(super) fn begin_work(&mut self, turn: &mut Turn, slots: Stretch) {
        let id = turn.op();
        let Some(pass) = self.round.as_mut().and_then(|round| round.pass.as_mut()) else {
            return;
        };
        let (from, end) = slots.objects(pass.keyspace);
        let sum = self.trees.get(&pass.keyspace).and_then(|tree| {
            let slot = slots.only()?;
            Some((slot, tree.begin_rescan(slot)?, Total::default()))
        });
        let to = end.clone();
        let work = SlotWork { slots, from, to, end, own: Vec::new(), page: None, runs: VecDeque::new(), sum };
        pass.works.insert(id, work);
        self.read_heads(turn, id);
    }

    fn read_heads(&mut self, turn: &mut Turn, id: OpId) {
        let peer = self.round.as_ref().map(|round| round.peer);
        let Some((work, _)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        let (number, range) = self.twigs.next_page((&work.from, &work.end), peer, |_, known| {
            work.sum.iter_mut().for_each(|(.., sum)| sum.join(known));
        });
        (work.from, work.to) = range.clone();
        let page = PageSize::heads(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(turn, Task::Work { id, scan: WorkScan::Heads(number) }, range, page);
    }

    /// A page for a slot's work has come.
    pub(crate) fn work_scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        id: OpId,
        scan: WorkScan,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match (result, scan) {
            (Ok(page), WorkScan::Heads(number)) => self.heads_scanned(turn, id, number, page),
            (Err(_), WorkScan::Heads(number)) => {
                self.twigs.read(number, None);
                self.end_work(id);
            }
            (Ok(page), WorkScan::States) => self.states_scanned(turn, id, page),
            (Err(_), WorkScan::States) => self.end_work(id),
        }
        self.advance_round(turn, place);
    }

    fn heads_scanned(&mut self, turn: &mut Turn, id: OpId, number: PageNumber, page: ScanPage) {
        let Some((work, keyspace)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return self.twigs.read(number, None);
        };
        let is_cut = page.next.is_some();
        work.to = page.next.unwrap_or_else(|| work.to.clone());
        work.page = page.damaged.is_empty().then_some(number);
        work.own.clear();
        for (storage_key, record) in page.entries {
            let Some((_, key)) = storage_key::parse_object(&storage_key) else { continue };
            match codec::weighed(&record.head) {
                Ok((state, value_bytes)) if !state.is_empty() => {
                    let digest = state.digest();
                    let share = Share::new(&key, digest, Tally::of(&state, value_bytes));
                    work.own.push(Own { storage_key, key, digest, share, head: record.head });
                }
                Ok(_) => {}
                // As if it were not there: the peer sends what it has. Its own notice tells of it.
                Err(_) => work.page = None,
            }
        }
        work.sum = work.page.and(work.sum);
        let keys = work.own.iter().map(|own| (own.storage_key.clone(), own.share)).collect();
        self.twigs.read(number, work.page.map(|_| Shares { keys, to: work.to.clone(), is_cut }));
        let (slots, from, to) = (work.slots, work.from.clone(), work.to.clone());
        let keys = work.own.iter().map(|own| (own.key.clone(), own.digest)).collect();
        // Taken in there, a state would stay hidden and be sent with each round: the refill brings it.
        let mut unread = page.damaged;
        unread.truncate(KEYS_MAX);
        let question = |op| Exchange::Keys { op, keyspace, slots, from, to, keys, unread };
        self.ask_peer(turn, About::Work(id), question);
    }

    /// The peer has answered a question about a slot.
    pub(super) fn slot_answered(&mut self, turn: &mut Turn, place: &Placement, id: OpId, answer: Exchange) {
        match answer {
            Exchange::Differing { upto, heads, .. } => {
                self.keys_answered(turn, place, id, upto, heads);
                self.next_run(turn, id);
            }
            Exchange::States { looked_at, states, .. } => {
                self.states_answered(turn, place, id, looked_at, states);
            }
            Exchange::Taken { stored, .. } => {
                self.count_repaired(u64::from(stored));
                self.next_run(turn, id);
            }
            _ => self.end_work(id),
        }
    }

    /// Judges every key of a range that differs: the one place on this side.
    fn keys_answered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        id: OpId,
        upto: Option<Bytes>,
        heads: Vec<(Bytes, Bytes)>,
    ) {
        let Some(peer) = self.round.as_ref().map(|round| round.peer) else { return };
        let Some((work, keyspace)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        let upto = upto.filter(|upto| *upto > work.from && *upto <= work.to).unwrap_or(work.to.clone());
        let from = std::mem::replace(&mut work.from, upto.clone());
        if let Some(page) = work.page.filter(|_| heads.is_empty()) {
            self.twigs.found_equal(page, (&from, &upto), peer);
        }
        let own = std::mem::take(&mut work.own);
        let Some(entry) = place.keyspaces.by_id(keyspace) else { return };
        let kind = entry.settings.policy.kind();
        let (mut here, mut there) = (Vec::new(), Vec::new());
        let mut differing = 0;
        let mut too_large = Vec::new();
        for (key, theirs) in heads {
            if key.is_empty() {
                continue;
            }
            let storage_key = storage_key::object(keyspace, &key);
            if storage_key < from || storage_key >= upto {
                continue;
            }
            let place = own.partition_point(|own| own.storage_key < storage_key);
            let mine = own.get(place).filter(|own| own.storage_key == storage_key);
            let mine = mine.map(|own| own.head.clone()).unwrap_or_default();
            let Ok(lack) = lack(kind, &mine, &theirs) else { continue };
            differing += u64::from(lack.here || lack.there || lack.too_large.is_some());
            if let Some(size_bytes) = lack.too_large {
                too_large.push((Target::new(entry.clone(), &key), size_bytes as usize));
            }
            if lack.here {
                here.push((place, storage_key.clone(), key.clone()));
            }
            if lack.there {
                there.push((place, storage_key, key));
            }
        }
        turn.counters.exchange_differences += differing;
        for (target, size_bytes) in too_large {
            turn.key_too_large(&target, size_bytes);
        }
        let Some((work, _)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        if differing > 0 {
            work.sum = None;
        }
        if let Some((_, _, sum)) = &mut work.sum {
            let compared = own.iter().take_while(|own| own.storage_key < upto);
            compared.for_each(|own| sum.add(own.share));
        }
        work.runs.extend(runs(here, false));
        work.runs.extend(runs(there, true));
    }

    /// Goes on with the slots: the next run, the next range, or the end.
    pub(super) fn next_run(&mut self, turn: &mut Turn, id: OpId) {
        let Some((work, keyspace)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        while work.runs.front().is_some_and(|run| run.keys.is_empty()) {
            work.runs.pop_front();
        }
        match work.runs.front() {
            Some(run) if run.is_own => {
                let from = run.keys.front().map(|(storage_key, _)| storage_key.clone()).unwrap_or_default();
                let to = run
                    .keys
                    .back()
                    .map(|(storage_key, _)| storage_key::after(storage_key))
                    .unwrap_or_default();
                let page = PageSize::records(KEYS_MAX, BYTES_MAX);
                self.tasks.scan(turn, Task::Work { id, scan: WorkScan::States }, (from, to), page);
            }
            Some(run) => {
                let keys = run.keys.iter().map(|(_, key)| key.clone()).collect();
                let question = |op| Exchange::AskStates { op, keyspace, keys };
                self.ask_peer(turn, About::Work(id), question);
            }
            None if work.from < work.end => self.read_heads(turn, id),
            None => {
                let sum = work.sum.take();
                self.end_work(id);
                if let Some((slot, begun, sum)) = sum {
                    self.settle_leaf(turn, keyspace, slot, begun, sum);
                }
            }
        }
    }

    /// Own states of a run have been read: they go to the peer.
    fn states_scanned(&mut self, turn: &mut Turn, id: OpId, page: ScanPage) {
        let Some((work, keyspace)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        let Some(run) = work.runs.front_mut() else { return };
        let mut states = Vec::new();
        let mut entries = page.entries.into_iter().peekable();
        while let Some((storage_key, key)) = run.keys.pop_front() {
            if page.next.as_ref().is_some_and(|next| storage_key >= *next) {
                run.keys.push_front((storage_key, key));
                break;
            }
            while entries.next_if(|(other, _)| *other < storage_key).is_some() {}
            if let Some((_, record)) = entries.next_if(|(other, _)| *other == storage_key) {
                states.push((key, record));
            }
        }
        if states.is_empty() {
            return self.next_run(turn, id);
        }
        let Some(peer) = self.round.as_ref().map(|round| round.peer) else { return };
        let (keys, bytes) = weight(&states);
        self.count_sent(turn.counters, peer, keyspace, keys, bytes);
        let question = |op| Exchange::Take { op, keyspace, states };
        self.ask_peer_paced(turn, About::Work(id), question);
    }

    /// The peer's states of a run have come.
    fn states_answered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        id: OpId,
        looked_at: u32,
        states: Vec<(Bytes, Record)>,
    ) {
        let Some((work, keyspace)) = self.round.as_mut().and_then(|round| round.work(id)) else {
            return;
        };
        let Some(run) = work.runs.front_mut() else { return };
        let looked_at = (looked_at as usize).min(run.keys.len());
        if looked_at == 0 {
            run.keys.clear();
            return self.next_run(turn, id);
        }
        let asked: Vec<(Bytes, Bytes)> = run.keys.drain(..looked_at).collect();
        let states =
            states.into_iter().filter(|(key, _)| asked.iter().any(|(_, asked)| asked == key)).collect();
        self.take_states(turn, place, Whom::Work(id), keyspace, states);
    }

    fn count_repaired(&mut self, keys: u64) {
        if let Some(pass) = self.round.as_mut().and_then(|round| round.pass.as_mut()) {
            pass.repaired += keys;
        }
    }

    /// States that this node lacked are durable, as far as they could be stored.
    pub(super) fn work_taken(&mut self, turn: &mut Turn, place: &Placement, id: OpId, stored: u32) {
        self.count_repaired(u64::from(stored));
        self.next_run(turn, id);
        self.advance_round(turn, place);
    }

    pub(super) fn end_work(&mut self, id: OpId) {
        if let Some(pass) = self.round.as_mut().and_then(|round| round.pass.as_mut()) {
            pass.works.remove(&id);
        }
    }
}

/// Keys at their places among own keys, in stretches that are read at once.
fn runs(mut keys: Vec<(usize, Bytes, Bytes)>, is_own: bool) -> Vec<Run> {
    keys.sort_by(|a, b| a.1.cmp(&b.1));
    let mut runs: Vec<Run> = Vec::new();
    let mut last = 0;
    for (place, storage_key, key) in keys {
        match runs.last_mut() {
            Some(run) if run.keys.len() < RUN_KEYS_MAX && place - last <= RUN_GAP_MAX => {
                run.keys.push_back((storage_key, key));
            }
            _ => runs.push(Run { is_own, keys: VecDeque::from([(storage_key, key)]) }),
        }
        last = place;
    }
    runs
}
