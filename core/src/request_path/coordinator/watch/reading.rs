//! Reads the keys of one watch reply: some changed keys and, during a listing, its next page. Changes are
//! delivered between pages, so that a long listing does not overflow the backlog.

use super::cursor::Cursor;
use super::subscriptions::{Subscription, Watched};
use super::{Poll, Stage};
use crate::base::id::{Millis, OpId};
use crate::base::key::{self, SortRange};
use crate::base::mutant::mutant;
use crate::model::catalog::Policy;
use crate::model::request::{
    Item, Level, Operation, Outcome, Request, SCAN_PAGE_BYTES_MAX, Scan, Show, WatchReply,
};
use crate::model::storage_key;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::scan::read_of_item;
use crate::request_path::coordinator::{Action, Coordinator, items};
use crate::request_path::origin::Origin;
use crate::runtime::step::{Actions, StepContext};
use bytes::Bytes;

/// The maximum number of changed keys in a reply, and separately of listed keys.
const KEYS_MAX: usize = 64;

/// A reply in progress.
pub(super) struct Reading {
    op: OpId,
    keyspace: String,
    level: Level,
    query: Option<Bytes>,
    deadline: Millis,
    /// What the watcher had been sent before this reply.
    cursor: Cursor,
    reset: bool,
    /// The number of the latest change when the reply began. Later ones do not count as backlog, or the watcher of a
    /// busy key would never catch up.
    backlog_end: u64,
    /// The changed keys with their numbers, followed by the listed keys.
    items: Vec<(Option<u64>, Item)>,
    /// Where the listing continues after all of `items`.
    rest: Option<Bytes>,
    awaited: usize,
    /// The most keys that this reply may read.
    pub(super) reserved: usize,
}

impl Reading {
    pub(super) fn start(
        ctx: &StepContext,
        actions: &mut Actions<Action>,
        (op, poll): (OpId, &Poll),
        subscription: &Subscription,
        (cursor, reset): (Cursor, bool),
    ) -> Reading {
        let (target, listing) = (&poll.admitted.target, cursor.listing.clone());
        let changes = subscription.changes.range(cursor.delivered + 1..).take(KEYS_MAX);
        let mut reading = Reading {
            op,
            keyspace: target.entry.name.clone(),
            level: poll.level,
            query: poll.watch.query.clone(),
            deadline: ctx.now.after(poll.timeout_ms),
            cursor,
            reset,
            backlog_end: subscription.latest,
            items: Vec::new(),
            rest: None,
            awaited: 0,
            reserved: 0,
        };
        let key_of = |storage_key: &Bytes| storage_key::into_key(storage_key.clone()).unwrap_or_default();
        changes.for_each(|(number, storage_key)| reading.add(Some(*number), key_of(storage_key)));
        match (listing, &poll.watched) {
            (None, _) => {}
            (Some(_), Watched::Key(storage_key)) => reading.add(None, key_of(storage_key)),
            (Some(from), Watched::Range(..)) => {
                let sort = SortRange { from, to: poll.watch.sort.to.clone() };
                let scan = Scan { sort, limit: KEYS_MAX as u32, show: Show::Keys, ..Scan::default() };
                reading.request(actions, None, target.key.clone(), Operation::Scan(scan));
                reading.reserved = KEYS_MAX;
            }
        }
        reading.reserved += reading.items.len();
        reading.read_more(actions);
        reading
    }

    /// Adds a key, unless this reply has it already. Two reads of it could complete in either order.
    fn add(&mut self, number: Option<u64>, key: Bytes) {
        if self.items.iter().all(|(_, item)| item.key != key) {
            self.items.push((number, Item { key, got: None }));
        }
    }

    /// Starts reading as many further keys as are likely to fit in the reply.
    fn read_more(&mut self, actions: &mut Actions<Action>) {
        let read = self.items.iter().take_while(|(_, item)| item.got.is_some()).count();
        let count = items::next_reads(self.items[..read].iter().map(|(_, item)| item));
        for place in read..self.items.len().min(read + count) {
            let operation = read_of_item(self.query.as_ref());
            self.request(actions, Some(place as u32), self.items[place].1.key.clone(), operation);
        }
    }

    fn request(
        &mut self,
        actions: &mut Actions<Action>,
        place: Option<u32>,
        key: Bytes,
        operation: Operation,
    ) {
        self.awaited += 1;
        let request = Request::strict(self.keyspace.clone(), key, self.level, operation);
        actions.push(Action::Coordinate {
            origin: Origin::Watch { poll: self.op, place },
            request,
            deadline: self.deadline,
        });
    }

    /// Takes the items that fit in a reply, at least one, and advances the cursor past them.
    fn take_items(&mut self) -> Vec<Item> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for (number, item) in std::mem::take(&mut self.items) {
            if number.is_none() {
                self.cursor.listing = Some(item.key.slice_ref(key::parts(&item.key).1));
                if item.got.is_some() && item.is_gone() {
                    continue;
                }
            }
            bytes += item.size_bytes();
            if item.got.is_none() || (bytes > SCAN_PAGE_BYTES_MAX && !items.is_empty()) {
                return items;
            }
            self.cursor.delivered = number.unwrap_or(self.cursor.delivered);
            items.push(item);
        }
        self.cursor.listing = self.rest.take();
        items
    }
}

impl Coordinator {
    /// Handles the outcome of a get or scan for a watch, and replies after the last.
    pub(in crate::request_path::coordinator) fn on_watch_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        place: Option<u32>,
        outcome: Outcome,
    ) {
        self.watches.note_clock(ctx, cluster_view);
        let Some(poll) = self.watches.polls.get_mut(&op) else { return };
        let Stage::Reading(reading) = &mut poll.stage else { return };
        match (outcome, place) {
            (outcome, Some(place)) => {
                let (entry, item) = (&poll.admitted.target.entry, &mut reading.items[place as usize].1);
                // Another node may have read an atomic key, so only the reply tells when to look again.
                if let Outcome::Got(reply) = &outcome
                    && entry.settings.policy == Policy::Atomic
                    && let Some(at) = reply.siblings.first().and_then(|value| value.expires_at)
                {
                    self.watches.subscriptions.recheck(&storage_key::object(entry.id, &item.key), at);
                }
                if let Err(problem) = items::fill(item, outcome) {
                    return self.end_poll(ctx, cluster_view, op, Outcome::Failed(problem));
                }
            }
            (Outcome::Scanned(page), None) => {
                page.items().into_iter().for_each(|item| reading.add(None, item.key));
                reading.rest = page.next.map(|_| page.sort.to.max(page.sort.from));
            }
            // The watcher repeats its request with the same cursor.
            (failure, None) => return self.end_poll(ctx, cluster_view, op, failure),
        }
        reading.awaited -= 1;
        if reading.awaited == 0 {
            reading.read_more(&mut self.actions);
        }
        if reading.awaited > 0 {
            return;
        }
        let was_listing = reading.cursor.listing.is_some();
        let items = reading.take_items();
        let skips_changes = !was_listing && mutant!(ctx, WatchClearsAfterRead);
        if skips_changes && let Some(subscription) = self.watches.subscriptions.all.get(&poll.watched) {
            reading.cursor.delivered = subscription.latest;
        }
        reading.cursor.more =
            reading.cursor.listing.is_some() || reading.cursor.delivered < reading.backlog_end;
        let reply = WatchReply {
            items,
            cursor: reading
                .cursor
                .sign(cluster_view.metadata_service.token_signer(), poll.admitted.target.entry.id),
            reset: reading.reset,
            listing_done: was_listing && reading.cursor.listing.is_none(),
            more: reading.cursor.more,
        };
        self.end_poll(ctx, cluster_view, op, Outcome::Watched(reply));
    }
}
