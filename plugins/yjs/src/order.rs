//! Puts a document's items into the order in which Yjs shows them. Only the query `?json` needs that.

use std::collections::BTreeMap;
use std::iter;
use std::ops::Range;

use merganser_plugin_sdk::Rejection;

use crate::document::Document;
use crate::run::{Id, Parent, Place, Run};

/// These bound the memory and the fuel. Concurrent insertions at one place take quadratic time.
const ITEMS_MAX: usize = 400_000;
const COMPARISONS_MAX: usize = 2_000_000;

/// The sequence of a shared type, or the successive values of one of its keys.
type ListName<'a> = (Parent<'a>, Option<&'a str>);

/// A part of a run into which nothing was inserted, and which is deleted wholly or not at all.
pub(crate) struct Item<'a> {
    pub(crate) run: &'a Run<'a>,
    pub(crate) id: Id,
    pub(crate) is_deleted: bool,
    end: u32,
    progress: Progress,
    /// The item's neighbors when it was inserted.
    left: Option<usize>,
    right: Option<usize>,
    next: Option<usize>,
    /// The number of the latest comparison with a new item.
    compared: usize,
}

impl Item<'_> {
    /// Returns the item's part of its run's content.
    pub(crate) fn offsets(&self) -> Range<usize> {
        let start = self.run.clocks.start;
        (self.id.clock - start) as usize..(self.end - start) as usize
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Unvisited,
    /// An item stays so if one that it needs is missing, or needs it in turn.
    Waiting,
    Collected,
    InList(usize),
}

pub(crate) struct Order<'a> {
    /// Sorted by id.
    items: Vec<Item<'a>>,
    lists: BTreeMap<ListName<'a>, usize>,
    /// The first item of each list.
    heads: Vec<Option<usize>>,
    comparisons: usize,
}

impl<'a> Order<'a> {
    pub(crate) fn of(document: &'a Document<'a>) -> Result<Self, Rejection> {
        let items = cut_into_items(document)?;
        let mut order = Order { items, lists: BTreeMap::new(), heads: Vec::new(), comparisons: 0 };
        let mut stack = Vec::new();
        for first in 0..order.items.len() {
            if order.items[first].progress == Progress::Unvisited {
                stack.push(first);
            }
            while let Some(index) = stack.pop() {
                if let Some(needed) = order.visit(index)? {
                    stack.extend([index, needed]);
                }
            }
        }
        Ok(order)
    }

    /// Returns the names of the top-level types.
    pub(crate) fn roots(&self) -> Vec<&'a str> {
        let mut names = Vec::new();
        for (parent, _) in self.lists.keys() {
            if let Parent::Root(name) = parent {
                names.push(*name);
            }
        }
        names.dedup();
        names
    }

    /// Returns the items of a type's sequence that are not deleted.
    pub(crate) fn sequence(&self, parent: Parent<'a>) -> Vec<&Item<'a>> {
        let Some(&list) = self.lists.get(&(parent, None)) else { return Vec::new() };
        self.list(list).filter(|item| !item.is_deleted).collect()
    }

    /// Returns a type's keys, each with the item that ends in its value.
    pub(crate) fn entries(&self, parent: Parent<'a>) -> Vec<(&'a str, &Item<'a>)> {
        let mut entries = Vec::new();
        for (name, &list) in self.lists.range((parent, None)..).take_while(|(name, _)| name.0 == parent) {
            if let Some(key) = name.1
                && let Some(last) = self.list(list).last()
                && !last.is_deleted
            {
                entries.push((key, last));
            }
        }
        entries
    }

    fn list(&self, list: usize) -> impl Iterator<Item = &Item<'a>> {
        iter::successors(self.heads[list], |&index| self.items[index].next).map(|index| &self.items[index])
    }

    fn find(&self, id: Id) -> Option<usize> {
        let index = self.items.partition_point(|item| item.id <= id).checked_sub(1)?;
        let item = &self.items[index];
        (item.id.client == id.client && id.clock < item.end).then_some(index)
    }

    /// Inserts an item into its list if possible, or returns another that must be visited first.
    fn visit(&mut self, index: usize) -> Result<Option<usize>, Rejection> {
        let item = &mut self.items[index];
        item.progress = Progress::Waiting;
        let place = item.run.place_at(item.id.clock);
        let previous = (item.id.clock > 0).then(|| index - 1);
        let references = match place {
            Place::Between { left, right } => [left, right, None],
            Place::First { parent: Parent::Nested(parent), .. } => [None, None, Some(parent)],
            Place::First { .. } | Place::Unknown => [None; 3],
        };
        let found = references.map(|id| self.find(id?));
        if found.iter().flatten().count() < references.iter().flatten().count() {
            return Ok(None);
        }
        for needed in found.into_iter().flatten().chain(previous) {
            match self.items[needed].progress {
                Progress::Unvisited => return Ok(Some(needed)),
                Progress::Waiting => return Ok(None),
                Progress::Collected | Progress::InList(_) => {}
            }
        }

        let [left, right, _] = found;
        let is_orphan =
            found.iter().flatten().any(|&other| self.items[other].progress == Progress::Collected);
        let progress = match (place, left.or(right)) {
            _ if is_orphan => Progress::Collected,
            (Place::First { parent, key }, _) => {
                let list = *self.lists.entry((parent, key)).or_insert(self.heads.len());
                self.heads.resize(self.lists.len(), None);
                Progress::InList(list)
            }
            (_, Some(neighbor)) => self.items[neighbor].progress,
            (_, None) => Progress::Collected,
        };
        let item = &mut self.items[index];
        (item.progress, item.left, item.right) = (progress, left, right);
        if let Progress::InList(list) = progress {
            self.items[index].next = match self.predecessor(index, list)? {
                Some(predecessor) => self.items[predecessor].next.replace(index),
                None => self.heads[list].replace(index),
            };
        }
        Ok(None)
    }

    /// Returns the item that a new one follows. This is the rule of the algorithm YATA: items with the same left
    /// neighbor are ordered by their clients, and each stays together with what was inserted after it.
    fn predecessor(&mut self, index: usize, list: usize) -> Result<Option<usize>, Rejection> {
        let Item { id, left, right, .. } = self.items[index];
        let start = self.comparisons;
        // The items that were compared after `start`, up to this number, precede the new one.
        let mut passed = start;
        let mut predecessor = left;
        let mut candidate = left.map_or(self.heads[list], |left| self.items[left].next);
        while let Some(at) = candidate
            && candidate != right
        {
            self.comparisons += 1;
            check_effort(self.comparisons, COMPARISONS_MAX, "comparisons of concurrent insertions")?;
            self.items[at].compared = self.comparisons;
            let other = &self.items[at];
            let (precedes, ends_search) = if other.left == left {
                (other.id.client < id.client, other.right == right)
            } else {
                let neighbor = other.left.map_or(0, |left| self.items[left].compared);
                (start < neighbor && neighbor <= passed, neighbor <= start)
            };
            if precedes {
                (predecessor, passed) = (candidate, self.comparisons);
            } else if ends_search {
                break;
            }
            candidate = other.next;
        }
        Ok(predecessor)
    }
}

/// Leaves out the runs after a gap, which Yjs holds back.
fn cut_into_items<'a>(document: &'a Document<'a>) -> Result<Vec<Item<'a>>, Rejection> {
    let runs = document.clients.values().map(|client| client.runs.len()).sum();
    check_effort(runs, ITEMS_MAX, "items")?;
    let mut cuts = cuts(document).into_iter().peekable();
    let mut items = Vec::with_capacity(runs);
    for client in document.clients.values() {
        let complete = client.next_clock();
        let mut deleted = client.deleted.iter().peekable();
        for run in client.runs.iter().take_while(|run| run.clocks.end <= complete) {
            let mut id = Id { client: run.client, clock: run.clocks.start };
            while id.clock < run.clocks.end {
                while cuts.next_if(|cut| *cut <= id).is_some() {}
                while deleted.next_if(|range| range.end <= id.clock).is_some() {}
                let mut end = run.clocks.end;
                if let Some(cut) = cuts.peek().filter(|cut| cut.client == id.client) {
                    end = end.min(cut.clock);
                }
                let mut is_deleted = false;
                if let Some(range) = deleted.peek() {
                    is_deleted = range.start <= id.clock;
                    end = end.min(if is_deleted { range.end } else { range.start });
                }
                check_effort(items.len() + 1, ITEMS_MAX, "items")?;
                let progress = Progress::Unvisited;
                items.push(Item {
                    run,
                    id,
                    is_deleted,
                    end,
                    progress,
                    left: None,
                    right: None,
                    next: None,
                    compared: 0,
                });
                id.clock = end;
            }
        }
    }
    Ok(items)
}

/// Returns the sorted ids before which something was inserted.
fn cuts(document: &Document<'_>) -> Vec<Id> {
    let mut cuts = Vec::new();
    for run in document.clients.values().flat_map(|client| &client.runs) {
        if let Place::Between { left, right } = run.place {
            cuts.extend(left.map(|id| Id { clock: id.clock.saturating_add(1), ..id }));
            cuts.extend(right);
        }
    }
    cuts.sort_unstable();
    cuts
}

pub(crate) fn check_effort(count: usize, limit: usize, what: &str) -> Result<(), Rejection> {
    if count > limit {
        return Err(Rejection::too_large(format!(
            "`?json` is limited to {limit} {what}; load the document with Yjs"
        )));
    }
    Ok(())
}
