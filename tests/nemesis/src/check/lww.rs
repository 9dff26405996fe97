//! Checks `lww` registers: no acknowledged write may be newer than the returned version.
//!
//! A write's timestamp is known once a read has returned it. Otherwise a write is provably newer than another
//! if its client had seen the other, or if it began later than the other's end by more than the maximum clock
//! skew.

use super::{CheckParams, Findings, causal::seconds};
use crate::history::{Holds, KeyHistory, Micros, Outcome, Read, Saw, Shown, Write, WriteKind};
use merganser_client::Dot;
use std::collections::{HashMap, HashSet};

struct Register<'a> {
    writes: &'a [Write],
    by_id: HashMap<u64, usize>,
    by_dot: HashMap<Dot, usize>,
    stamps: HashMap<usize, (u64, u32)>,
    clock_skew_max: Micros,
}

/// The acknowledged writes that constrain reads the most.
#[derive(Default)]
struct Acked<'a> {
    begun_last: Option<&'a Write>,
    highest: Option<(&'a Write, (u64, u32))>,
    beaten: HashSet<Dot>,
}

impl<'a> Register<'a> {
    fn new(history: &'a KeyHistory, end: &[Shown], rules: &CheckParams) -> Register<'a> {
        let writes = &history.writes;
        let mut register = Register {
            writes,
            by_id: writes.iter().enumerate().map(|(i, write)| (write.id, i)).collect(),
            by_dot: HashMap::new(),
            stamps: HashMap::new(),
            clock_skew_max: rules.clock_skew_max,
        };
        for (i, write) in writes.iter().enumerate() {
            register.by_dot.extend(write.outcome.dot().map(|dot| (dot, i)));
        }
        let shown = history.reads.iter().filter_map(|read| match &read.saw {
            Saw::Versions(shown) => Some(shown.as_slice()),
            Saw::Elements(_) | Saw::Count(_) => None,
        });
        for version in shown.chain([end]).flatten() {
            if let Some(i) = register.writer_of(version) {
                // Use only the acknowledged dot, because a retry's other dot has a different timestamp.
                if writes[i].outcome.dot().is_some_and(|dot| version.dots.contains(&dot)) {
                    register.stamps.insert(i, version.stamp);
                }
            }
        }
        register
    }

    fn writer_of(&self, version: &Shown) -> Option<usize> {
        match version.holds {
            Holds::Value(id) => self.by_id.get(&id).copied(),
            _ => version.dots.iter().find_map(|dot| self.by_dot.get(dot).copied()),
        }
    }

    fn acknowledge(&self, acked: &mut Acked<'a>, write: &'a Write) {
        acked.beaten.extend(&write.seen);
        if acked.begun_last.is_none_or(|last| last.begin < write.begin) {
            acked.begun_last = Some(write);
        }
        let stamp = self.by_id.get(&write.id).and_then(|i| self.stamps.get(i));
        if let Some(&stamp) = stamp
            && acked.highest.is_none_or(|(_, highest)| highest < stamp)
        {
            acked.highest = Some((write, stamp));
        }
    }

    /// Returns an acknowledged write that is newer than `shown`, and the evidence for that.
    fn above(&self, acked: &Acked<'a>, shown: &[Shown], until: Micros) -> Option<(u64, &'static str)> {
        let Some(version) = shown.first() else { return self.above_nothing(acked, until) };
        if let Some((write, _)) = acked.highest.filter(|(_, stamp)| version.stamp < *stamp) {
            return Some((write.id, "has a higher timestamp"));
        }
        if version.dots.iter().any(|dot| acked.beaten.contains(dot)) {
            let by = self.writes.iter().find(|write| {
                write.outcome.acked() && write.seen.iter().any(|seen| version.dots.contains(seen))
            });
            return Some((by.map_or(0, |write| write.id), "had seen it"));
        }
        let shown = &self.writes[self.writer_of(version)?];
        let late = |last: &&Write| shown.end + self.clock_skew_max < last.begin;
        let last = acked.begun_last.filter(late).filter(|_| shown.outcome.acked())?;
        Some((last.id, "began long after it was acknowledged"))
    }

    /// Checks an empty result, which is correct if no write is acknowledged or a delete may be the newest
    /// write.
    fn above_nothing(&self, acked: &Acked<'a>, until: Micros) -> Option<(u64, &'static str)> {
        let last = acked.begun_last?;
        let may_be_above = |write: &Write| {
            let surely_older = write.outcome.acked() && write.end + self.clock_skew_max < last.begin;
            write.act == WriteKind::Delete
                && write.outcome != Outcome::Refused
                && write.begin < until
                && !surely_older
        };
        let deleted = last.act == WriteKind::Delete || self.writes.iter().any(may_be_above);
        (!deleted).then_some((last.id, "was put, and no delete can be newer"))
    }
}

/// Returns whether `shown`, read from one replica, is not provably older than any of the acknowledged writes
/// in `due`.
pub(crate) fn accounts_for(
    history: &KeyHistory,
    due: &[&Write],
    shown: &[Shown],
    rules: &CheckParams,
) -> bool {
    let register = Register::new(history, shown, rules);
    let mut acked = Acked::default();
    for write in history.writes.iter().filter(|write| due.iter().any(|due| due.id == write.id)) {
        register.acknowledge(&mut acked, write);
    }
    register.above(&acked, shown, Micros::MAX).is_none()
}

/// Checks a register.
pub(super) fn check(findings: &mut Findings, at: &str, history: &KeyHistory, end: &Saw, rules: &CheckParams) {
    let Saw::Versions(end) = end else {
        return findings.violate("C9", at, "the final state is not a list of versions".into());
    };
    let register = Register::new(history, end, rules);
    let mut acknowledged: Vec<&Write> = history.writes.iter().filter(|write| write.outcome.acked()).collect();
    acknowledged.sort_by_key(|write| write.end);
    let mut reads: Vec<&Read> = history.reads.iter().collect();
    reads.sort_by_key(|read| read.begin);

    let mut acked = Acked::default();
    let mut later = acknowledged.iter().filter(|write| !write.sloppy).peekable();
    for read in reads {
        let Saw::Versions(saw) = &read.saw else { continue };
        phantoms(findings, at, &register, saw);
        while let Some(write) = later.next_if(|write| write.end < read.begin) {
            register.acknowledge(&mut acked, write);
        }
        if !rules.must_be_fresh(read.begin, read.end, read.sloppy) {
            continue;
        }
        findings.counts.reads_fresh += 1;
        if let Some((id, how)) = register.above(&acked, saw, read.end) {
            let what = format!(
                "a read at {} shows {}, but the acknowledged {id:016x} {how}",
                seconds(read.begin),
                describe(saw)
            );
            findings.violate("C8", at, what);
        }
    }

    phantoms(findings, at, &register, end);
    let mut acked = Acked::default();
    acknowledged.iter().for_each(|write| register.acknowledge(&mut acked, write));
    if let Some((id, how)) = register.above(&acked, end, Micros::MAX) {
        let deleted = history.writes.iter().any(|write| write.id == id && write.act == WriteKind::Delete);
        let property = if deleted { "C4" } else { "C1" };
        let what = format!("the final state has {}, but the acknowledged {id:016x} {how}", describe(end));
        findings.violate(property, at, what);
    }
}

fn phantoms(findings: &mut Findings, at: &str, register: &Register<'_>, shown: &[Shown]) {
    if shown.len() > 1 {
        findings.violate("C10", at, format!("a register shows {} versions", shown.len()));
    }
    for version in shown {
        match (version.holds, register.writer_of(version).map(|i| &register.writes[i])) {
            (Holds::Foreign, _) => findings.violate("C9", at, "bytes that no client put on this key".into()),
            (Holds::Value(id), None) => {
                findings.violate("C9", at, format!("{id:016x} is returned, but was never put"));
            }
            (Holds::Value(id), Some(write)) if write.outcome == Outcome::Refused => {
                findings.violate("C9", at, format!("{id:016x} is returned, but its write was rejected"));
            }
            _ => {}
        }
    }
}

fn describe(shown: &[Shown]) -> String {
    match shown.first().map(|version| (version.holds, version.stamp)) {
        None => "nothing".into(),
        Some((Holds::Value(id), (millis, logical))) => format!("{id:016x} of {millis}.{logical}"),
        Some((Holds::Tombstone, (millis, logical))) => format!("a tombstone of {millis}.{logical}"),
        Some((Holds::Foreign, _)) => "foreign bytes".into(),
    }
}
