//! C29, conditions: a write that was carried out because nothing had come since its context covers every write that was acknowledged
//! before somebody asked for it, with R + W > N; one that was carried out because there was no value found none of those. And it covers
//! what its own coordinator had acknowledged before it, whatever R and W are: of two that meet there one is refused. Of two that both succeed
//! without having seen each other, at least one is told that it has a sibling.
//!
//! In: acknowledged writes that had a condition. Out: a violation. Only where stand-ins were counted for neither.

use super::{Check, broken, c8_freshness, c28_listings};
use crate::history::{Acknowledgement, DotFact, END, History, OpIndex};
use merganser_core::id::Dot;
use merganser_core::version::{Context, DotSet};

/// A write is acknowledged that replaced what `context` covers, and was to be refused if there was anything else. R is `needed`.
pub fn on_unchanged(history: &History, op: OpIndex, needed: u32, context: &Context) -> Check {
    let begun_us = history.ops[op].begun_us;
    c8_freshness::on_read_but(history, op, begun_us, needed, context, |dot| {
        is_replaced(history, op, dot, context)
    })
    .map_err(|missed| super::Violation {
        property: "C29",
        text: format!("a condition held, though: {}", missed.text),
    })
}

/// Whether another write has taken the place of this one. Of a put that found no value nobody is told which deletes it replaced: a context may cover
/// the put and not them.
fn is_replaced(history: &History, op: OpIndex, dot: Dot, context: &Context) -> bool {
    let Some(fact) = history.dots.get(&dot) else { return false };
    let covered = history.writes_within(history.ops[op].key, &context.seen);
    let begun_us = |fact: &DotFact| fact.op.map(|op| history.ops[op].begun_us);
    // Clocks differ: either will do.
    let is_later = |later: &DotFact| later.stamp > fact.stamp || begun_us(later) > begun_us(fact);
    let is_later = |later: &Dot| history.dots.get(later).is_some_and(is_later);
    history.superseders.contains_key(&dot) || fact.is_gone(END) && covered.iter().any(is_later)
}

/// A write is acknowledged that was to be refused if the key had a value.
pub fn on_absent(history: &History, op: OpIndex, needed: u32) -> Check {
    let facts = &history.ops[op];
    match c28_listings::must_hold(history, facts.key, needed, facts.begun_us).filter(|ack| ack.op != op) {
        Some(ack) => {
            broken("C29", format!("op {op} found no value, and {} was acknowledged", history.name(ack.dot)))
        }
        None => Ok(()),
    }
}

/// The same as [`on_unchanged`], of a keyspace that keeps siblings, where no copy is ever lost: what has this dot.
pub fn on_one_coordinator(history: &History, op: OpIndex, dot: Dot, context: &Context) -> Check {
    let key = history.ops[op].key;
    let earlier = history.acknowledgements.iter().filter(|ack| {
        history.ops[ack.op].key == key
            && ack.op != op
            && ack.dot.actor == dot.actor
            && ack.dot.counter < dot.counter
    });
    for ack in earlier {
        let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp).unwrap_or_default();
        let is_missed = !context.seen.contains(ack.dot) && !history.was_collected(key, ack.dot, stamp);
        if is_missed && !is_replaced(history, op, ack.dot, context) {
            let earlier = history.name(ack.dot);
            return broken("C29", format!("op {op} has {dot} on a condition and had not seen {earlier}"));
        }
    }
    Ok(())
}

/// The last acknowledgement, if it told a conditional write that it has no sibling: no concurrent one was told the same. R is `needed`.
pub fn on_sole_winner(history: &History, needed: u32) -> Check {
    let Some((last, earlier)) = history.acknowledgements.split_last() else { return Ok(()) };
    let Some(seen_by_last) = &last.sole_winner else { return Ok(()) };
    let key = history.ops[last.op].key;
    // Every later read at R finds such a write.
    let is_visible = |ack: &Acknowledgement| {
        let Some(fact) = history.dots.get(&ack.dot) else { return false };
        let is_blurred = history.losses.blur(&history.keys[key], history.ops[ack.op].begun_us, last.at_us);
        let is_live = !fact.is_gone(END) && !history.superseders.contains_key(&ack.dot);
        is_live
            && !ack.sloppy
            && ack.asked + needed > history.keys[key].n as u32
            && !is_blurred
            && !history.is_excused(ack)
    };
    for ack in earlier.iter().filter(|ack| ack.op != last.op && history.ops[ack.op].key == key) {
        let is_concurrent = |seen: &DotSet| !seen.contains(last.dot) && !seen_by_last.contains(ack.dot);
        if ack.sole_winner.as_ref().is_some_and(is_concurrent) && is_visible(ack) && is_visible(last) {
            let (one, other) = (history.name(ack.dot), history.name(last.dot));
            return broken(
                "C29",
                format!("{one} and {other} both met their conditions, and neither was told of the other"),
            );
        }
    }
    Ok(())
}
