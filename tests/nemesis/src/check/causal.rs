//! Checks C1, C4, C8 and C9 for one key with siblings, in one pass over its history.
//!
//! A version is identified by its dot, because a retry may give one value two dots. A write that has seen either
//! may replace both (`docs/decisions/retries.md`). The versions *reached* from a version are all that its writer
//! had seen, transitively; they are correctly superseded. A tombstone may have been garbage-collected, so a
//! delete that was not rejected accounts for what it had seen even if no read returns it.

use super::{CheckParams, Findings};
use crate::history::{Holds, KeyHistory, Micros, Outcome, Read, Saw, Shown, Write, WriteKind};
use merganser_client::Dot;
use std::collections::{HashMap, HashSet};

/// The origin of a dot, which determines what it supersedes.
enum Origin {
    /// A write of a client, by index.
    Write(usize),
    /// A resolution of these dots that a node stored.
    Resolution(Vec<Dot>),
}

/// The versions of a key, linked by what their writers had seen.
pub(crate) struct Graph<'a> {
    writes: &'a [Write],
    origins: HashMap<Dot, Origin>,
    by_id: HashMap<u64, usize>,
    /// Deletes whose dot is unknown. A tombstone with an unknown dot belongs to one of them.
    nameless_deletes: Vec<usize>,
    clock_skew_max: Micros,
}

/// The result of a graph search.
#[derive(Default)]
struct Reached {
    dots: HashSet<Dot>,
    /// The ids of the writes that have an attempt among `dots`.
    writes: HashSet<u64>,
    /// Whether the search met a version of unknown origin, so that more dots may be reachable.
    unknown: bool,
}

impl<'a> Graph<'a> {
    /// Builds the graph from a history and the additional versions in `extra`.
    ///
    /// Byte-equal versions are returned as one, with all their dots but only the first one's receipt. If
    /// nodes store resolutions (`resolves`), each of the other dots may be a resolution of unknown inputs.
    pub(crate) fn new(
        history: &'a KeyHistory,
        extra: &[Shown],
        clock_skew_max: Micros,
        resolves: bool,
    ) -> Graph<'a> {
        let writes = history.writes.as_slice();
        let shown = history.reads.iter().flat_map(|read| shown(&read.saw)).chain(extra);
        let mut graph = Graph {
            writes,
            origins: HashMap::new(),
            by_id: writes.iter().enumerate().map(|(i, write)| (write.id, i)).collect(),
            nameless_deletes: Vec::new(),
            clock_skew_max,
        };
        for (i, write) in writes.iter().enumerate() {
            match (write.outcome.dot(), &write.act, write.outcome) {
                (Some(dot), ..) => {
                    graph.origins.insert(dot, Origin::Write(i));
                }
                (None, WriteKind::Delete, Outcome::Uncertain(_) | Outcome::Acked(_)) => {
                    graph.nameless_deletes.push(i);
                }
                _ => {}
            }
        }
        for version in shown {
            for (place, dot) in version.dots.iter().enumerate() {
                if place > 0 && resolves {
                    break;
                }
                if !version.merged_from.is_empty() {
                    let of = || Origin::Resolution(version.merged_from.clone());
                    graph.origins.entry(*dot).or_insert_with(of);
                } else if let Holds::Value(id) = version.holds
                    && let Some(&i) = graph.by_id.get(&id)
                {
                    graph.origins.entry(*dot).or_insert(Origin::Write(i));
                }
            }
        }
        graph
    }

    /// Returns `roots` and all dots reached from them. The search stops at writes that began before `since`,
    /// which cannot have seen anything begun later.
    fn reach(&self, roots: impl IntoIterator<Item = Dot>, since: Micros) -> Reached {
        let mut reached = Reached::default();
        let mut stack: Vec<Dot> = roots.into_iter().collect();
        while let Some(dot) = stack.pop() {
            if !reached.dots.insert(dot) {
                continue;
            }
            match self.origins.get(&dot) {
                Some(Origin::Write(i)) if self.writes[*i].begin < since => {}
                Some(Origin::Write(i)) => {
                    reached.writes.insert(self.writes[*i].id);
                    stack.extend(&self.writes[*i].seen);
                }
                Some(Origin::Resolution(of)) => stack.extend(of),
                None => reached.unknown = true,
            }
        }
        reached
    }

    /// Returns the dots from which everything that a read accounts for is reached.
    fn roots(&self, shown: &[Shown]) -> Vec<Dot> {
        let mut roots: Vec<Dot> = shown.iter().flat_map(|version| version.dots.iter().copied()).collect();
        let nameless = |version: &&Shown| version.dots.iter().any(|dot| !self.origins.contains_key(dot));
        if shown.iter().filter(|version| version.holds == Holds::Tombstone).any(|v| nameless(&v)) {
            roots.extend(self.nameless_deletes.iter().flat_map(|&i| self.writes[i].seen.iter().copied()));
        }
        roots
    }

    /// Returns the dots seen by deletes and expired values that may have taken effect before `until`.
    fn deleted(&self, until: Micros) -> impl Iterator<Item = Dot> {
        let deletes = self.writes.iter().filter(move |write| {
            write.outcome != Outcome::Refused
                && write.begin < until
                && (write.act == WriteKind::Delete || write.may_have_expired(until, self.clock_skew_max))
        });
        deletes.flat_map(|write| write.seen.iter().copied())
    }

    /// Returns the acknowledged `puts` that neither `shown` nor a delete accounts for. Those that a version
    /// of unknown origin may cover are added to `undecided` instead.
    fn missing<'w>(
        &self,
        puts: &[&'w Write],
        shown: &[Shown],
        until: Micros,
        undecided: &mut u64,
    ) -> Vec<&'w Write> {
        let since = puts.iter().map(|put| put.begin).min().unwrap_or_default();
        let reached = self.reach(self.roots(shown), since);
        let live = |id: u64| shown.iter().any(|version| version.holds == Holds::Value(id));
        let is_in = |write: &Write, reached: &Reached| {
            write.outcome.dot().is_none()
                || reached.writes.contains(&write.id)
                || live(write.id)
                || write.may_have_expired(until, self.clock_skew_max)
        };
        let mut missing: Vec<&Write> = puts.iter().copied().filter(|put| !is_in(put, &reached)).collect();
        if missing.is_empty() {
            return missing;
        }
        let deleted = self.reach(self.deleted(until), since);
        missing.retain(|put| !is_in(put, &deleted));
        // A resolution that no client read may cover anything, even if only a delete had seen its result.
        if reached.unknown || deleted.unknown {
            *undecided += missing.len() as u64;
            missing.clear();
        }
        missing
    }

    /// Returns whether `shown` accounts for all `puts`.
    pub(crate) fn accounts_for(&self, puts: &[&Write], shown: &[Shown], now: Micros) -> bool {
        self.missing(puts, shown, now, &mut 0).is_empty()
    }
}

/// The constraints that the writes acknowledged so far place on reads.
struct Frontier<'a> {
    /// Acknowledged puts that no acknowledged write has superseded yet.
    puts: Vec<&'a Write>,
    /// Versions that an acknowledged write had seen, with the id of that write.
    dead: HashMap<Dot, u64>,
}

impl<'a> Frontier<'a> {
    fn acknowledge(&mut self, graph: &Graph<'_>, write: &'a Write) {
        let mut stack = write.seen.clone();
        while let Some(dot) = stack.pop() {
            if self.dead.contains_key(&dot) {
                continue;
            }
            self.dead.insert(dot, write.id);
            match graph.origins.get(&dot) {
                Some(Origin::Write(i)) => stack.extend(&graph.writes[*i].seen),
                Some(Origin::Resolution(of)) => stack.extend(of),
                None => {}
            }
        }
        if write.act == WriteKind::Put {
            self.puts.push(write);
        }
        let dead = &self.dead;
        self.puts.retain(|put| put.outcome.dot().is_some_and(|dot| !dead.contains_key(&dot)));
    }
}

/// Checks a key with siblings.
pub(super) fn check(
    findings: &mut Findings,
    at: &str,
    history: &KeyHistory,
    end: &Saw,
    rules: &CheckParams,
    resolves: bool,
) {
    let Saw::Versions(end) = end else {
        return findings.violate("C9", at, "the final state is not a list of versions".into());
    };
    let graph = Graph::new(history, end, rules.clock_skew_max, resolves);
    let mut acked: Vec<&Write> = history.writes.iter().filter(|write| write.outcome.acked()).collect();
    acked.sort_by_key(|write| write.end);
    let mut reads: Vec<&Read> = history.reads.iter().collect();
    reads.sort_by_key(|read| read.begin);

    let mut frontier = Frontier { puts: Vec::new(), dead: HashMap::new() };
    let mut later = acked.iter().filter(|write| !write.sloppy).peekable();
    for read in reads {
        let Saw::Versions(saw) = &read.saw else { continue };
        phantoms(findings, at, &graph, saw, read.begin, read.end);
        while let Some(write) = later.next_if(|write| write.end < read.begin) {
            frontier.acknowledge(&graph, write);
        }
        if !rules.must_be_fresh(read.begin, read.end, read.sloppy) {
            continue;
        }
        findings.counts.reads_fresh += 1;
        let missing = graph.missing(&frontier.puts, saw, read.end, &mut findings.counts.undecided);
        for put in &missing {
            let what = format!(
                "a read from {} to {} does not show {:016x}, acknowledged at {}",
                seconds(read.begin),
                seconds(read.end),
                put.id,
                seconds(put.end)
            );
            findings.violate("C8", at, what);
        }
        // If a write is missing, the whole read is stale, so old versions in it are not reported separately.
        let resurrected = if missing.is_empty() { resurrected(saw, &frontier.dead) } else { Vec::new() };
        for (version, by) in resurrected {
            let what = format!(
                "a read at {} shows {version}, which the acknowledged {by:016x} had seen",
                seconds(read.begin)
            );
            findings.violate("C4", at, what);
        }
    }

    phantoms(findings, at, &graph, end, rules.end, Micros::MAX);
    let mut frontier = Frontier { puts: Vec::new(), dead: HashMap::new() };
    for write in &acked {
        frontier.acknowledge(&graph, write);
    }
    for (version, by) in resurrected(end, &frontier.dead) {
        let what = format!("the final state has {version}, which the acknowledged {by:016x} had seen");
        findings.violate("C4", at, what);
    }
    let puts: Vec<&Write> = acked.iter().copied().filter(|write| write.act == WriteKind::Put).collect();
    for put in graph.missing(&puts, end, Micros::MAX, &mut findings.counts.undecided) {
        let what = format!(
            "{:016x} as {}, acknowledged at {}, is neither in the final state nor superseded by it",
            put.id,
            put.outcome.dot().map(|dot| dot.to_string()).unwrap_or_default(),
            seconds(put.end)
        );
        findings.violate("C1", at, what);
    }
}

/// Returns the versions in `shown` that an acknowledged write had seen, each with the id of that write.
fn resurrected(shown: &[Shown], dead: &HashMap<Dot, u64>) -> Vec<(String, u64)> {
    let resurrected = shown.iter().filter_map(|version| {
        let (dot, by) = version.dots.iter().find_map(|dot| Some((dot, *dead.get(dot)?)))?;
        let what = match version.holds {
            Holds::Value(id) => format!("{id:016x} as {dot}"),
            Holds::Tombstone => format!("the tombstone {dot}"),
            Holds::Foreign => format!("unknown bytes as {dot}"),
        };
        Some((what, by))
    });
    resurrected.collect()
}

/// Checks that every returned value was put, was not rejected (C9), and has not expired (C4).
fn phantoms(
    findings: &mut Findings,
    at: &str,
    graph: &Graph<'_>,
    shown: &[Shown],
    since: Micros,
    until: Micros,
) {
    for version in shown {
        let Holds::Value(id) = version.holds else {
            if version.holds == Holds::Foreign {
                findings.violate(
                    "C9",
                    at,
                    format!("bytes that no client put on this key, as {:?}", version.dots),
                );
            }
            continue;
        };
        match graph.by_id.get(&id).map(|&i| &graph.writes[i]) {
            None => findings.violate("C9", at, format!("{id:016x} is returned, but was never put")),
            Some(write) if write.outcome == Outcome::Refused => {
                findings.violate("C9", at, format!("{id:016x} is returned, but its write was rejected"));
            }
            Some(write) if write.begin > until => {
                findings.violate("C9", at, format!("{id:016x} is returned before it was put"));
            }
            Some(write) if write.has_expired(since, graph.clock_skew_max) => {
                let end = seconds(write.end + write.ttl.unwrap_or_default());
                findings.violate(
                    "C4",
                    at,
                    format!("{id:016x} is returned at {}, but expired at {end}", seconds(since)),
                );
            }
            Some(_) => {}
        }
    }
}

fn shown(saw: &Saw) -> &[Shown] {
    match saw {
        Saw::Versions(shown) => shown,
        Saw::Elements(_) | Saw::Count(_) => &[],
    }
}

/// Formats a time in seconds.
pub(super) fn seconds(at: Micros) -> String {
    format!("{:.3} s", at as f64 / 1e6)
}
