//! Simulated clients that scan. They list whole keyspaces, or partitions in either direction, page by page
//! during faults, and once more when the cluster is healthy.
//!
//! Each page is checked by `properties/c28_listings.rs`.

use super::levels::Entry;
use super::rng::SeededRng;
use super::workload::PARTITION;
use super::world::{Due, World};
use crate::history::{END, Key, KeyIndex, Op, Seen, What};
use crate::properties::c28_listings::{self, Page};
use crate::properties::{Check, Final, c36_conflict_listings, violated};
use crate::quorums::Quorum;
use bytes::Bytes;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::key::SortRange;
use merganser_core::model::request::{Acks, GetReply, Item, Level, Operation, Outcome, Scan, Show};
use merganser_core::model::storage_key;
use merganser_core::model::version::Siblings;
use merganser_core::protocol::event::Event;
use std::collections::BTreeSet;

/// The bit that distinguishes the tickets of scans from those of other clients.
const SCAN_TICKET_BIT: u64 = 1 << 61;
/// The maximum number of keys per page. It is small, because a run has few keys.
const LIMIT_MAX: u64 = 3;
/// The maximum number of pages per keyspace, far above the number of keys.
const PAGES_MAX: usize = 100;

/// All page requests of a run.
pub(super) struct Listers {
    requests: Vec<PageFetch>,
    rng: SeededRng,
}

/// A request for one page, and its outcome.
struct PageFetch {
    cursor: ScanCursor,
    level: Level,
    entry: Entry,
    outcome: Option<Outcome>,
    /// For a listing of conflicts, the keys on which all primaries agreed when it began.
    agreed: Vec<(KeyIndex, Siblings)>,
}

/// The position of a scan in progress.
#[derive(Clone)]
struct ScanCursor {
    /// Any key of the keyspace, used to look up the keyspace's settings.
    of: KeyIndex,
    /// The partition to scan; empty for the whole keyspace.
    partition: Bytes,
    scan: Scan,
    /// The remaining range, as storage keys.
    left: (Bytes, Bytes),
}

impl ScanCursor {
    /// Returns the cursor for the page that the page token `next` points to.
    fn after(self, next: &Bytes) -> ScanCursor {
        let (from, to) = self.left;
        let left =
            if self.scan.backwards { (from, storage_key_of(next)) } else { (storage_key_of(next), to) };
        ScanCursor { scan: Scan { page: Some(next.clone()), ..self.scan }, left, ..self }
    }
}

/// Returns the storage key in a page token, which lies between the id of the signing key and the signature.
fn storage_key_of(token: &Bytes) -> Bytes {
    let number = token.iter().take_while(|byte| **byte >= 0x80).count() + 1;
    token.slice(number..token.len() - 16)
}

impl Listers {
    pub(super) fn new(rng: SeededRng) -> Listers {
        Listers { requests: Vec::new(), rng }
    }
}

/// Returns whether a ticket belongs to a scan.
pub(super) fn is_scan_ticket(ticket: ClientTicket) -> bool {
    ticket.0 & SCAN_TICKET_BIT != 0
}

impl World {
    /// Starts a random scan, and schedules the next one.
    pub(super) fn begin_listing(&mut self) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        let after = self.listers.rng.between(1, 2 * self.options.list_period_us);
        self.schedule(after, Due::Lister);
        let of = self.listers.rng.below(self.history.keys.len() as u64) as usize;
        let mut cursor = self.all_of(of);
        if self.listers.rng.chance(500) {
            cursor.scan.show = Show::Values { bytes_max: self.listers.rng.between(1, 4_000) as u32 };
        }
        if self.options.sorted != 0 && self.listers.rng.chance(700) {
            cursor.partition = Bytes::from_static(PARTITION);
            cursor.scan.backwards = self.listers.rng.chance(500);
            if self.listers.rng.chance(300) {
                cursor.scan.sort.from = Bytes::from_static(b"k1");
            }
            let alone = storage_key::object(self.history.keys[of].keyspace_id, PARTITION);
            cursor.left = storage_key::of_sort_range(&cursor.scan.sort, &alone);
        }
        if !cursor.scan.backwards && self.listers.rng.chance(100) {
            cursor.scan.show = Show::KeptCounts;
        }
        if self.options.conflict_log != 0 && self.listers.rng.chance(500) {
            cursor.scan.show = Show::Conflicts;
        }
        self.request_page(cursor).map(drop)
    }

    fn all_of(&self, of: KeyIndex) -> ScanCursor {
        let left = storage_key::objects(self.history.keys[of].keyspace_id);
        ScanCursor { of, partition: Bytes::new(), scan: Scan::default(), left }
    }

    /// Requests a page from a random node. Returns the request's number, or `None` if that node is not
    /// running.
    fn request_page(
        &mut self,
        mut cursor: ScanCursor,
    ) -> Result<Option<usize>, crate::properties::Violation> {
        let node = self.listers.rng.below(self.machines.len() as u64) as usize;
        if self.machines[node].process.is_none() {
            return Ok(None);
        }
        let needed =
            self.listers.rng.between(1, self.moves.replicas[cursor.of].factor().total().into()) as u32;
        let level = match needed % 3 {
            _ if self.options.datacenters == 0 => Level::Count(needed),
            // A datacenter without copies refuses a local level, and the final scans must succeed.
            1 if self.faults_enabled => Level::LocalQuorum,
            2 => Level::EachQuorum,
            _ => Level::Quorum,
        };
        cursor.scan.limit = self.listers.rng.between(1, LIMIT_MAX) as u32;
        let timeout_ms = if self.faults_enabled { self.listers.rng.between(20, 800) } else { 5_000 };
        let operation = Operation::Scan(cursor.scan.clone());
        let mut request = self.request(cursor.of, level, timeout_ms, operation);
        request.key = cursor.partition.clone();
        let number = self.listers.requests.len();
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "l>", [number as u64, node as u64, needed.into()], || {
            format!("page {number} at {name}: {} {:?}, {level:?}", request.keyspace, cursor.scan)
        });
        let agreed =
            if cursor.scan.show == Show::Conflicts { self.agreed_siblings(cursor.of) } else { Vec::new() };
        let entry = self.entry(node, cursor.of);
        self.listers.requests.push(PageFetch { cursor, agreed, level, entry, outcome: None });
        let boot = self.boot_of(node);
        let event = Event::Client { ticket: ClientTicket(SCAN_TICKET_BIT | number as u64), request };
        self.schedule(1, Due::NodeEvent { node, boot, event: Box::new(event) });
        Ok(Some(number))
    }

    /// Checks the reply to a page request, and requests the next page.
    pub(super) fn on_page_reply(&mut self, ticket: ClientTicket, outcome: Outcome) -> Check {
        let number = (ticket.0 ^ SCAN_TICKET_BIT) as usize;
        self.trace.note(self.now_us, "<l", [number as u64, 0, 0], || format!("page {number}: {outcome:?}"));
        let Some(PageFetch { cursor, level, entry, agreed, outcome: told @ None }) =
            self.listers.requests.get_mut(number)
        else {
            return violated(
                "C14",
                format!("page {number} is answered twice or was never requested: {outcome:?}"),
            );
        };
        *told = Some(outcome.clone());
        let agreed = std::mem::take(agreed);
        let (cursor, level, entry) = (cursor.clone(), *level, *entry);
        let (read, begun_us) = (entry.quorum(level, false), entry.begun_us);
        let reply = match outcome {
            Outcome::Scanned(reply) => reply,
            Outcome::Failed(_) => {
                self.count("scan ended early");
                return Ok(());
            }
            other => return violated("C14", format!("page {number} is answered by {other:?}")),
        };
        if cursor.scan.show == Show::KeptCounts {
            // Counts are approximate during faults. The leaves' counts are checked when the cluster is idle
            // (`trees`).
            self.count("page of kept counts");
            return Ok(());
        }
        let has_values = cursor.scan.show != Show::Keys;
        self.count(if has_values { "page of values" } else { "page of keys" });
        let (keyspace, backwards) = (self.history.keys[cursor.of].keyspace_id, cursor.scan.backwards);
        let (mut from, mut to) = cursor.left.clone();
        if let Some(next) = &reply.next {
            *(if backwards { &mut from } else { &mut to }) = storage_key_of(next);
        }
        if cursor.scan.show == Show::Conflicts {
            for (key, siblings) in
                self.agreed_siblings(cursor.of).into_iter().filter(|it| agreed.contains(it))
            {
                let Key { key, storage_key, .. } = &self.history.keys[key];
                if (&from..&to).contains(&storage_key) {
                    c36_conflict_listings::on_page(key, &siblings, &reply.conflicts)?;
                    self.count("key checked in a listing of conflicts");
                }
            }
        } else {
            let items = reply.items();
            let keys: Vec<Bytes> = items.iter().map(|item| item.key.clone()).collect();
            let page = Page { keyspace, from, to, keys: &keys, backwards, read, begun_us };
            c28_listings::on_sort_keys(&self.history, &page, &cursor.partition, &reply.sort)?;
            c28_listings::on_page(&self.history, &page)?;
            items.iter().try_for_each(|item| self.check_item(cursor.of, has_values, item, read, begun_us))?;
        }
        match &reply.next.filter(|_| self.faults_enabled) {
            Some(next) => self.request_page(cursor.after(next)).map(drop),
            None => Ok(()),
        }
    }

    /// Checks a scanned item like the reply to a get.
    pub(super) fn check_item(
        &mut self,
        of: KeyIndex,
        has_values: bool,
        item: &Item,
        read: Quorum,
        begun_us: u64,
    ) -> Check {
        match item.got.as_deref() {
            None if !has_values => Ok(()),
            Some(Ok(reply)) if has_values => {
                let is_it =
                    |key: &Key| key.keyspace_id == self.history.keys[of].keyspace_id && key.key == item.key;
                let Some(key) = self.history.keys.iter().position(is_it) else {
                    return violated("C28", format!("a scan returns a key that was never written: {item:?}"));
                };
                let op = self.history.begin(Op {
                    attempts: 1,
                    awaited_until_us: self.now_us,
                    ..Op::new(usize::MAX, key, What::Get, Seen::default(), begun_us)
                });
                self.count("item of a scan");
                self.on_got(op, begun_us, read, &GetReply { acks: Acks::default(), ..reply.clone() })
                    .map(drop)
            }
            Some(Err(_)) => {
                self.count("item that a get refuses");
                Ok(())
            }
            _ => violated("C28", format!("a scan (with values: {has_values}) returned {item:?}")),
        }
    }

    /// Checks C28 once the replicas are equal: a scan lists exactly the keys that have a value.
    pub(super) fn check_listings(&mut self, ends: &[Final]) -> Check {
        if self.options.list_period_us == 0 {
            return Ok(());
        }
        let mut keyspaces = BTreeSet::new();
        for of in 0..self.history.keys.len() {
            if keyspaces.insert(self.history.keys[of].keyspace_id) {
                let begun = self.machines[0].wall(self.now_us);
                let keys: Vec<Bytes> =
                    self.list_all(self.all_of(of))?.into_iter().map(|item| item.key).collect();
                // An owner may have stored a resolution meanwhile, and that may be a delete.
                let is_as_before =
                    |end: &&Final| self.final_state(end.key).joined.is_live(END) == end.joined.is_live(END);
                let ends = ends.iter().filter(is_as_before);
                c28_listings::at_end(&self.history, ends, self.history.keys[of].keyspace_id, &keys, begun)?;
                if self.options.conflict_log != 0 {
                    self.list_all(ScanCursor {
                        scan: Scan { show: Show::Conflicts, ..Scan::default() },
                        ..self.all_of(of)
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Scans some sort keys of a partition with their values, in a healthy cluster.
    pub(super) fn scan_partition(
        &mut self,
        of: KeyIndex,
        partition: Bytes,
        sort: SortRange,
    ) -> Result<Vec<Item>, crate::properties::Violation> {
        let left = storage_key::of_sort_range(
            &sort,
            &storage_key::object(self.history.keys[of].keyspace_id, &partition),
        );
        self.list_all(ScanCursor {
            of,
            partition,
            left,
            scan: Scan { sort, show: Show::Values { bytes_max: 4_000 }, ..Scan::default() },
        })
    }

    fn list_all(&mut self, mut cursor: ScanCursor) -> Result<Vec<Item>, crate::properties::Violation> {
        let mut keys = Vec::new();
        for _ in 0..PAGES_MAX {
            let number = self.request_page(cursor.clone())?;
            let outcome =
                |world: &World| number.and_then(|number| world.listers.requests[number].outcome.clone());
            while number.is_some() && outcome(self).is_none() {
                self.step()?;
            }
            let reply = match outcome(self) {
                Some(Outcome::Scanned(reply)) => reply,
                other => {
                    return violated("C14", format!("a scan fails in a healthy cluster: {other:?}"))
                        .map(|()| keys);
                }
            };
            keys.extend(reply.items());
            match reply.next {
                Some(next) => cursor = cursor.after(&next),
                None => return Ok(keys),
            }
        }
        violated("C28", format!("a scan does not terminate: {keys:?}")).map(|()| keys)
    }
}
