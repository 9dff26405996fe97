//! Clients that scan: they go through whole keyspaces, or partitions either way, a page at a time, while faults happen, and once
//! more when all is well.
//!
//! In: options (how often), dice. Out: requests by core's door, and each page for C28. Absent: what must hold of a page
//! (`properties/c28_listings.rs`).

use super::dice::Dice;
use super::machine::Machine;
use super::workload::PARTITION;
use super::world::{Due, World};
use crate::history::{END, Key, KeyIndex, Op, Seen, What};
use crate::properties::c28_listings::{self, Page};
use crate::properties::{Check, Final, broken};
use bytes::Bytes;
use merganser_core::catalog::Protocol;
use merganser_core::event::Event;
use merganser_core::id::ClientTicket;
use merganser_core::request::{Acks, GetReply, Item, Level, Operation, Outcome, Scan, Show};
use merganser_core::storage_key;
use std::collections::BTreeSet;

/// Their tickets, apart from those of clients that want values.
const TICKETS: u64 = 1 << 61;
/// Keys of a page: few, for there are few.
const LIMIT_MAX: u64 = 3;
/// Pages of a keyspace: far more than there are keys.
const PAGES_MAX: usize = 100;

/// All pages that were asked for.
pub(super) struct Listers {
    asked: Vec<Asked>,
    dice: Dice,
}

/// A page that somebody wants.
struct Asked {
    wanted: Wanted,
    needed: u32,
    begun_us: u64,
    told: Option<Outcome>,
}

/// What somebody goes through.
#[derive(Clone)]
struct Wanted {
    /// Any key of the keyspace: what holds of all of them is known by it.
    of: KeyIndex,
    /// Empty: all of it.
    partition: Bytes,
    scan: Scan,
    /// What is left of it, as storage keys.
    left: (Bytes, Bytes),
}

impl Wanted {
    /// The page after the one that ended so.
    fn after(self, next: &Bytes) -> Wanted {
        let (from, to) = self.left;
        let left = if self.scan.backwards { (from, place_of(next)) } else { (place_of(next), to) };
        Wanted { scan: Scan { page: Some(next.clone()), ..self.scan }, left, ..self }
    }
}

/// The place that a page token names: between the number of its key and its seal.
fn place_of(token: &Bytes) -> Bytes {
    let number = token.iter().take_while(|byte| **byte >= 0x80).count() + 1;
    token.slice(number..token.len() - 16)
}

impl Listers {
    pub(super) fn new(dice: Dice) -> Listers {
        Listers { asked: Vec::new(), dice }
    }
}

/// Whether somebody who lists is told this.
pub(super) fn is_theirs(ticket: ClientTicket) -> bool {
    ticket.0 & TICKETS != 0
}

impl World {
    /// Somebody begins to go through a keyspace.
    pub(super) fn begin_listing(&mut self) -> Check {
        if !self.trouble {
            return Ok(());
        }
        let after = self.listers.dice.between(1, 2 * self.options.list_period_us);
        self.schedule(after, Due::Lister);
        let of = self.listers.dice.below(self.history.keys.len() as u64) as usize;
        let mut wanted = self.all_of(of);
        if self.listers.dice.chance(500) {
            wanted.scan.show = Show::Values { bytes_max: self.listers.dice.between(1, 4_000) as u32 };
        }
        if self.options.sorted != 0 && self.listers.dice.chance(700) {
            wanted.partition = Bytes::from_static(PARTITION);
            wanted.scan.backwards = self.listers.dice.chance(500);
            if self.listers.dice.chance(300) {
                wanted.scan.sort.from = Bytes::from_static(b"k1");
            }
            let alone = storage_key::object(self.history.keys[of].keyspace_id, PARTITION);
            wanted.left = wanted.scan.sort.storage_keys(&alone);
        }
        if !wanted.scan.backwards && self.listers.dice.chance(100) {
            wanted.scan.show = Show::KeptCounts;
        }
        self.ask_for_page(wanted).map(drop)
    }

    fn all_of(&self, of: KeyIndex) -> Wanted {
        let left = storage_key::objects(self.history.keys[of].keyspace_id);
        Wanted { of, partition: Bytes::new(), scan: Scan::default(), left }
    }

    /// Asks any node for a page; its number, if anybody listens.
    fn ask_for_page(&mut self, mut wanted: Wanted) -> Result<Option<usize>, crate::properties::Violation> {
        let node = self.listers.dice.below(self.machines.len() as u64) as usize;
        if self.machines[node].process.is_none() {
            return Ok(None);
        }
        let replicas = self.history.keys[wanted.of].n as u64;
        let needed = self.listers.dice.between(1, replicas) as u32;
        wanted.scan.limit = self.listers.dice.between(1, LIMIT_MAX) as u32;
        let timeout_ms = if self.trouble { self.listers.dice.between(20, 800) } else { 5_000 };
        let operation = Operation::Scan(wanted.scan.clone());
        let mut request = self.request(wanted.of, Level::Count(needed), timeout_ms, operation);
        request.key = wanted.partition.clone();
        let number = self.listers.asked.len();
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "l>", [number as u64, node as u64, needed.into()], || {
            format!("page {number} at {name}: {} {:?}, R={needed}", request.keyspace, wanted.scan)
        });
        self.listers.asked.push(Asked { wanted, needed, begun_us: self.now_us, told: None });
        let boot = self.boot_of(node);
        let event = Event::Client { ticket: ClientTicket(TICKETS | number as u64), request };
        self.schedule(1, Due::Tell { node, boot, event: Box::new(event) });
        Ok(Some(number))
    }

    /// A page has come, or none: whoever got one wants the next.
    pub(super) fn page_told(&mut self, ticket: ClientTicket, outcome: Outcome) -> Check {
        let number = (ticket.0 ^ TICKETS) as usize;
        self.trace.note(self.now_us, "<l", [number as u64, 0, 0], || format!("page {number}: {outcome:?}"));
        let Some(Asked { wanted, needed, begun_us, told: told @ None }) = self.listers.asked.get_mut(number)
        else {
            return broken("C14", format!("page {number} comes twice, or to nobody: {outcome:?}"));
        };
        *told = Some(outcome.clone());
        let (wanted, needed, begun_us) = (wanted.clone(), *needed, *begun_us);
        let reply = match outcome {
            Outcome::Scanned(reply) => reply,
            Outcome::Failed(_) => {
                self.count("scan ended early");
                return Ok(());
            }
            other => return broken("C14", format!("page {number} is answered by {other:?}")),
        };
        if wanted.scan.show == Show::KeptCounts {
            // Counts are approximate amid faults. What counting does to the leaves is judged at rest (`trees`).
            self.count("page of kept counts");
            return Ok(());
        }
        let has_values = wanted.scan.show != Show::Keys;
        self.count(if has_values { "page of values" } else { "page of keys" });
        let (keyspace, backwards) = (self.history.keys[wanted.of].keyspace_id, wanted.scan.backwards);
        let (mut from, mut to) = wanted.left.clone();
        if let Some(next) = &reply.next {
            *(if backwards { &mut from } else { &mut to }) = place_of(next);
        }
        let items = reply.items();
        let keys: Vec<Bytes> = items.iter().map(|item| item.key.clone()).collect();
        let page = Page { keyspace, from, to, keys: &keys, backwards, needed, begun_us };
        c28_listings::on_sort_keys(&self.history, &page, &wanted.partition, &reply.sort)?;
        c28_listings::on_page(&self.history, &page)?;
        items.iter().try_for_each(|item| self.judge_item(&wanted, item, needed, begun_us))?;
        match &reply.next.filter(|_| self.trouble) {
            Some(next) => self.ask_for_page(wanted.after(next)).map(drop),
            None => Ok(()),
        }
    }

    /// Whoever reads a key in a scan is shown what a get would show.
    fn judge_item(&mut self, wanted: &Wanted, item: &Item, needed: u32, begun_us: u64) -> Check {
        match item.got.as_deref() {
            None if wanted.scan.show == Show::Keys => Ok(()),
            Some(Ok(reply)) if wanted.scan.show != Show::Keys => {
                let is_it = |key: &Key| {
                    key.keyspace_id == self.history.keys[wanted.of].keyspace_id && key.key == item.key
                };
                let Some(key) = self.history.keys.iter().position(is_it) else {
                    return broken("C28", format!("nobody wrote {item:?}"));
                };
                let op = self.history.begin(Op {
                    client: usize::MAX,
                    key,
                    what: What::Get,
                    seen: Seen::default(),
                    begun_us,
                    attempts: 1,
                    refused: 0,
                    dots: Vec::new(),
                    acknowledged: false,
                    awaited_until_us: self.now_us,
                });
                let acks = Acks { needed, ..Acks::default() };
                self.count("item of a scan");
                self.on_got(op, begun_us, &GetReply { acks, ..reply.clone() }).map(drop)
            }
            Some(Err(_)) => {
                self.count("item that a get refuses");
                Ok(())
            }
            _ => broken("C28", format!("{:?} was asked for, and {item:?} came", wanted.scan.show)),
        }
    }

    /// C28, once replicas are equal: a scan names the keys that hold something, and no others.
    pub(super) fn judge_listings(&mut self, ends: &[Final]) -> Check {
        // Nodes of the earlier release know nothing of scans.
        let is_older = |machine: &Machine| machine.protocol() < Protocol::V4;
        if self.options.list_period_us == 0 || self.machines.iter().any(is_older) {
            return Ok(());
        }
        let mut keyspaces = BTreeSet::new();
        for of in 0..self.history.keys.len() {
            if keyspaces.insert(self.history.keys[of].keyspace_id) {
                let begun = self.machines[0].wall(self.now_us);
                let keys = self.list_all(of)?;
                // An owner may have stored a resolution meanwhile, and that may be a delete.
                let is_as_before =
                    |end: &&Final| self.end(end.key).joined.is_live(END) == end.joined.is_live(END);
                let ends = ends.iter().filter(is_as_before);
                c28_listings::at_end(&self.history, ends, self.history.keys[of].keyspace_id, &keys, begun)?;
            }
        }
        Ok(())
    }

    fn list_all(&mut self, of: KeyIndex) -> Result<Vec<Bytes>, crate::properties::Violation> {
        let (mut keys, mut wanted) = (Vec::new(), self.all_of(of));
        for _ in 0..PAGES_MAX {
            let number = self.ask_for_page(wanted.clone())?;
            let told = |world: &World| number.and_then(|number| world.listers.asked[number].told.clone());
            while number.is_some() && told(self).is_none() {
                self.step()?;
            }
            let reply = match told(self) {
                Some(Outcome::Scanned(reply)) => reply,
                other => {
                    return broken("C14", format!("no page is to be had though all is well: {other:?}"))
                        .map(|()| keys);
                }
            };
            keys.extend(reply.items().into_iter().map(|item| item.key));
            match reply.next {
                Some(next) => wanted = wanted.after(&next),
                None => return Ok(keys),
            }
        }
        broken("C28", format!("a scan has no end: {keys:?}")).map(|()| keys)
    }
}
