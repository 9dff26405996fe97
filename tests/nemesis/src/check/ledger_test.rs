//! Plants each kind of wrong result, and requires the ledger's checker to name it.

use super::{
    Findings,
    ledger::{LOST, PHANTOM, RETURNED, REVERTED, TWICE, UNRESOLVED},
};
use crate::{
    history::Outcome::{self, Refused},
    ledger::{
        Change::{self, Increment, Remove, Set},
        Edit, FinalValue, Part,
    },
};

const ACKED: Outcome = Outcome::Acked(None);
const UNCERTAIN: Outcome = Outcome::Uncertain(None);
const TITLE: Part = Part::Field(1);
const MILK: Part = Part::Item(7);
const NOTHING: [&str; 0] = [];

fn one_after_another(changes: &[(Change, Outcome)]) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (begin, &(change, outcome)) in (0..).step_by(10).zip(changes) {
        edits.push(Edit { changes: vec![change], begin, end: begin + 5, outcome, details: String::new() });
    }
    edits
}

fn check(edits: &[Edit], end: FinalValue) -> Vec<String> {
    let mut findings = Findings::default();
    findings.check_ledger("key", edits, &end);
    findings.violations.into_iter().map(|violation| violation.property).collect()
}

fn check_parts(edits: &[Edit], parts: &[(Part, u64)]) -> Vec<String> {
    check(edits, FinalValue::Parts(parts.to_vec()))
}

#[test]
fn an_item_occurs_once() {
    let edits = one_after_another(&[(Change::add(7), ACKED)]);
    assert_eq!(check_parts(&edits, &[(MILK, 7)]), NOTHING);
    assert_eq!(check_parts(&edits, &[]), [LOST]);
    assert_eq!(check_parts(&edits, &[(MILK, 7), (MILK, 7)]), [TWICE]);
    assert_eq!(check_parts(&edits, &[(MILK, 7), (Part::Item(8), 8)]), [PHANTOM]);
}

#[test]
fn a_removed_item_stays_removed() {
    for addition in [ACKED, UNCERTAIN] {
        let edits = one_after_another(&[(Change::add(7), addition), (Remove(MILK), ACKED)]);
        assert_eq!(check_parts(&edits, &[]), NOTHING);
        assert_eq!(check_parts(&edits, &[(MILK, 7)]), [RETURNED]);
    }
}

#[test]
fn a_deleted_document_stays_out_of_its_successor() {
    let mut edits =
        one_after_another(&[(Set(TITLE, 1), ACKED), (Remove(TITLE), ACKED), (Set(TITLE, 2), ACKED)]);
    edits[0].changes.push(Change::add(7));
    edits[1].changes.push(Remove(MILK));
    assert_eq!(check_parts(&edits, &[(TITLE, 2)]), NOTHING);
    assert_eq!(check_parts(&edits, &[(TITLE, 1), (MILK, 7)]), [REVERTED, RETURNED]);
    assert_eq!(check_parts(&edits, &[]), [LOST]);
}

#[test]
fn an_uncertain_edit_excuses_only_itself() {
    let edits =
        one_after_another(&[(Set(TITLE, 1), ACKED), (Set(TITLE, 2), ACKED), (Set(TITLE, 3), UNCERTAIN)]);
    assert_eq!(check_parts(&edits, &[(TITLE, 2)]), NOTHING);
    assert_eq!(check_parts(&edits, &[(TITLE, 3)]), NOTHING);
    assert_eq!(check_parts(&edits, &[(TITLE, 1)]), [REVERTED]);
    assert_eq!(check_parts(&edits, &[]), [LOST]);
    assert_eq!(check_parts(&edits[2..], &[]), NOTHING);
}

#[test]
fn a_refused_edit_has_no_effect() {
    let edits =
        one_after_another(&[(Set(TITLE, 1), ACKED), (Set(TITLE, 2), Refused), (Remove(TITLE), Refused)]);
    assert_eq!(check_parts(&edits, &[(TITLE, 1)]), NOTHING);
    assert_eq!(check_parts(&edits, &[(TITLE, 2)]), [PHANTOM]);
    assert_eq!(check_parts(&edits, &[]), [LOST]);
}

#[test]
fn either_racing_edit_wins_until_both_are_replaced() {
    let mut edits =
        one_after_another(&[(Set(TITLE, 1), ACKED), (Set(TITLE, 2), ACKED), (Set(TITLE, 3), ACKED)]);
    edits[0].end = edits[1].end;
    for winner in [1, 2] {
        assert_eq!(check_parts(&edits[..2], &[(TITLE, winner)]), NOTHING);
        assert_eq!(check_parts(&edits, &[(TITLE, winner)]), [REVERTED]);
    }
}

#[test]
fn an_increment_counts_once() {
    let edits = one_after_another(&[ACKED, ACKED, UNCERTAIN, Refused].map(|outcome| (Increment, outcome)));
    assert_eq!(check(&edits, FinalValue::Count(1)), [LOST]);
    assert_eq!(check(&edits, FinalValue::Count(2)), NOTHING);
    assert_eq!(check(&edits, FinalValue::Count(3)), NOTHING);
    assert_eq!(check(&edits, FinalValue::Count(4)), [TWICE]);
}

#[test]
fn siblings_must_not_remain() {
    assert_eq!(check(&[], FinalValue::Unresolved("the common ancestor is lost".into())), [UNRESOLVED]);
}
