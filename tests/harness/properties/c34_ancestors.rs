//! C34: the base of a three-way merge is the true common ancestor, or `lost`.
//!
//! The checker keeps its own record of descent, as plain sets of dots built from the versions that each client
//! was given. Only the deletes, expired values and redundant versions of a read, which replies omit, are taken from
//! its token.
//! `on_version` checks each new lineage and each kept ancestor against that record, and `on_bases` each base.

use super::{Check, violated};
use crate::history::{END, History, KeyIndex};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::model::plugin::{Base, PluginSibling};
use merganser_core::model::request::Basis;
use merganser_core::model::version::{DotSet, Era, Lineage, Past, Siblings, Version};
use std::collections::{BTreeMap, BTreeSet};

/// The writes that a value descends from, since its era began.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Descent {
    era: Option<Era>,
    dots: BTreeSet<Dot>,
}

/// The true descent of all versions and of all values that clients were given.
#[derive(Debug, Default)]
pub struct Descents {
    of_dot: BTreeMap<Dot, Descent>,
    of_token: BTreeMap<Bytes, Descent>,
    /// The values of each descent. Reads of the same siblings differ once one of them has expired.
    values: BTreeMap<(KeyIndex, Descent), BTreeSet<Option<Bytes>>>,
    /// The versions in proposals, each with its state's context.
    proposed: BTreeMap<Dot, (Version, DotSet)>,
}

impl Descents {
    /// Returns the descent of a merge of these versions, or `None` if their eras differ.
    fn of(&self, dots: &[Dot]) -> Option<Descent> {
        let all: Vec<&Descent> = dots.iter().map(|dot| self.of_dot.get(dot)).collect::<Option<_>>()?;
        let era = all.first().and_then(|first| first.era);
        let dots = all.iter().flat_map(|descent| descent.dots.iter().copied()).collect();
        all.iter().all(|descent| descent.era == era).then_some(Descent { era, dots })
    }

    /// Returns the descent of a read that returned `shown`, and whose token has this lineage and has `seen` these dots.
    fn of_read(
        &self,
        history: &History,
        key: KeyIndex,
        shown: &[Dot],
        (lineage, seen): (&Lineage, &DotSet),
    ) -> Descent {
        let mut read = history.deletes_within(key, &lineage.dots, END);
        read.extend(history.redundant_within(key, &lineage.dots));
        // A retry that was deleted before the key was created again is not in the lineage, but still hides its attempt.
        let attempts = history.writes_within(key, &lineage.dots).into_iter();
        read.extend(attempts.filter(|dot| history.retries_of(*dot).any(|retry| seen.contains(*retry))));
        read.extend(shown);
        let descent = self.of(&read).filter(|descent| descent.era == lineage.era);
        descent.unwrap_or(Descent { era: lineage.era, dots: BTreeSet::new() })
    }

    /// Records a context token, the dots that came with it, and the value if there was at most one.
    pub fn on_reply(
        &mut self,
        history: &History,
        (key, token, lineage, seen): (KeyIndex, &Bytes, &Lineage, &DotSet),
        shown: &[Dot],
        value: Option<Option<Bytes>>,
    ) {
        let descent = self.of_read(history, key, shown, (lineage, seen));
        self.values.entry((key, descent.clone())).or_default().extend(value);
        self.of_token.insert(token.clone(), descent);
    }

    /// Returns the descent of what a client has read, unless the node reads the key for it.
    fn of_basis(&self, basis: Option<&Basis>) -> Option<Descent> {
        match basis {
            Some(Basis::Context(token) | Basis::Unchanged(token)) => self.of_token.get(token).cloned(),
            Some(Basis::Blind) => Some(Descent::default()),
            _ => None,
        }
    }

    /// Keeps the versions of a proposal, which the next round may replace before any node commits them.
    pub fn on_proposed(&mut self, proposal: &Siblings) {
        for (dot, version) in proposal.iter().filter(|(_, version)| version.ancestry.is_some()) {
            self.proposed.entry(*dot).or_insert_with(|| (version.clone(), proposal.seen().clone()));
        }
    }

    /// Checks a checked write that was replaced before any node committed it. If its own round replaced it, there is no
    /// version, and if its client had also read nothing, only the `lineage` of its reply tells its descent.
    pub fn on_replaced(
        &mut self,
        history: &History,
        dot: Dot,
        basis: Option<&Basis>,
        lineage: Option<&Lineage>,
    ) -> Check {
        let fact = &history.dots[&dot];
        if let Some((version, context)) = self.proposed.remove(&dot) {
            return self.on_version(history, fact.key, &(dot, version), &context, basis);
        }
        let descent = self.of_basis(basis).or_else(|| Some(known_dots(history, fact.key, lineage?)));
        if let Some(mut descent) = descent.filter(|_| !self.of_dot.contains_key(&dot)) {
            descent.dots.insert(dot);
            self.values.entry((fact.key, descent.clone())).or_default().insert(fact.value.clone());
            self.of_dot.insert(dot, descent);
        }
        Ok(())
    }

    /// Checks a version of a state with this `context`. `basis` is that of the client's request, if a client wrote it.
    pub fn on_version(
        &mut self,
        history: &History,
        key: KeyIndex,
        (dot, version): &(Dot, Version),
        context: &DotSet,
        basis: Option<&Basis>,
    ) -> Check {
        let Some(ancestry) = version.ancestry.as_ref().filter(|_| !self.of_dot.contains_key(dot)) else {
            return Ok(());
        };
        let value = version.content.value().cloned();
        let mut descent = match self.of_basis(basis) {
            Some(descent) => descent,
            // A write-back or a put on the condition of absence reads the key itself.
            None => {
                let mut read = ancestry.lineage.clone();
                read.dots = read.dots.minus(&DotSet::single(*dot, dot.counter - 1));
                let descent = self.of_read(history, key, &history.dots[dot].merged_from, (&read, context));
                let seen = if version.receipt.is_some() { value.clone() } else { None };
                self.values.entry((key, descent.clone())).or_default().insert(seen);
                descent
            }
        };
        descent.dots.insert(*dot);
        let claimed = known_dots(history, key, &ancestry.lineage);
        if claimed != descent {
            return violated(
                "C34",
                format!("{dot} descends from {descent:?}, but its lineage is {claimed:?}"),
            );
        }
        self.values.entry((key, descent.clone())).or_default().insert(value);
        self.of_dot.insert(*dot, descent);

        let mut past = Past::of(*dot, version);
        for index in 1..past.ancestors().len() {
            let (value, lineage) = (past.value(index), &past.ancestors()[index].lineage);
            let descent = known_dots(history, key, lineage);
            if !descent.dots.is_subset(&claimed.dots) || !self.had(key, &descent, &value) {
                return violated(
                    "C34",
                    format!("{dot} keeps {value:?}, which never had the descent {descent:?}"),
                );
            }
        }
        Ok(())
    }

    fn had(&self, key: KeyIndex, descent: &Descent, value: &Option<Bytes>) -> bool {
        self.values.get(&(key, descent.clone())).is_some_and(|values| values.contains(value))
    }

    /// Checks the bases that a plugin gets for these siblings.
    pub fn on_bases(&self, history: &History, siblings: &[PluginSibling], bases: &[Base]) -> Check {
        let mut merged = siblings[0].dots.clone();
        let key = history.dots[&merged[0]].key;
        for (right, base) in siblings[1..].iter().zip(bases) {
            let sides =
                self.of(&merged).zip(self.of(&right.dots)).filter(|(left, right)| left.era == right.era);
            let common = sides.map_or(Vec::new(), |(left, right)| shared(history, &left, &right));
            if *base != Base::Lost && !common.iter().any(|common| self.is_base(key, common, base)) {
                return violated(
                    "C34",
                    format!("{merged:?} and {:?} share {common:?}, but get {base:?}", right.dots),
                );
            }
            merged.extend(&right.dots);
        }
        Ok(())
    }

    fn is_base(&self, key: KeyIndex, common: &Descent, base: &Base) -> bool {
        // Whether each of `values` lies within `common`, and together they cover it.
        let cover = |values: &[Option<Bytes>]| {
            let within = self.values.iter().filter(|((of, descent), _)| {
                *of == key && descent.era == common.era && descent.dots.is_subset(&common.dots)
            });
            let parts: Vec<_> =
                within.filter(|(_, had)| values.iter().any(|value| had.contains(value))).collect();
            let covered: BTreeSet<Dot> =
                parts.iter().flat_map(|((_, part), _)| part.dots.iter().copied()).collect();
            covered == common.dots
                && values.iter().all(|value| parts.iter().any(|(_, had)| had.contains(value)))
        };
        match base {
            Base::Value { value, .. } => self.had(key, common, &Some(value.clone())),
            Base::Merged { siblings, .. } => {
                cover(&siblings.iter().map(|sibling| sibling.content.clone()).collect::<Vec<_>>())
            }
            Base::None => *common == Descent::default() || cover(&[None]),
            Base::Lost => true,
            // Only keyspaces that merge at write replay steps, and C46 checks those.
            Base::Replay { .. } => false,
        }
    }
}

/// Returns the writes that two values share: as they are, and with each side's attempts of the requests that both have.
fn shared(history: &History, left: &Descent, right: &Descent) -> Vec<Descent> {
    let common = Descent { era: left.era, dots: &left.dots & &right.dots };
    let (mut of_left, mut of_right) = (common.clone(), common.clone());
    for attempts in history.attempts_with_ancestors.values().filter(|attempts| attempts.len() > 1) {
        let has_one = |descent: &Descent| attempts.iter().any(|dot| descent.dots.contains(dot));
        if has_one(left) && has_one(right) && !has_one(&common) {
            of_left.dots.extend(attempts.iter().filter(|dot| left.dots.contains(dot)));
            of_right.dots.extend(attempts.iter().filter(|dot| right.dots.contains(dot)));
        }
    }
    vec![common, of_left, of_right]
}

/// Returns the writes of a key that a lineage covers.
fn known_dots(history: &History, key: KeyIndex, lineage: &Lineage) -> Descent {
    Descent { era: lineage.era, dots: history.writes_within(key, &lineage.dots).into_iter().collect() }
}
