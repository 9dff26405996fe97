//! Compares what is answered without loading with what Automerge itself says.

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, Automerge, ObjType, ROOT};
use merganser_plugin_sdk::testing::{Choices, key, operation};
use merganser_plugin_sdk::{RejectionKind, ReplicatedType};

use super::*;
use crate::{AutomergePlugin, fold};

fn apply(state: &[u8], body: &[u8]) -> Result<Vec<u8>, Rejection> {
    AutomergePlugin::apply(&key("k"), Some(state), &operation(body, 1, 1))
}

fn merge(left: &[u8], right: &[u8]) -> Vec<u8> {
    AutomergePlugin::merge(&key("k"), &[left.to_vec(), right.to_vec()]).unwrap()
}

fn chunks(state: &[u8]) -> Chunks<'_> {
    Chunks::of(&[state]).unwrap()
}

fn folded(state: &[u8]) -> Vec<u8> {
    fold::folded(&chunks(state)).unwrap()
}

fn is_fold_due(state: &[u8]) -> bool {
    let status = AutomergePlugin::query(&key("k"), state, b"?status").unwrap();
    serde_json::from_slice::<serde_json::Value>(&status).unwrap()["fold"] == true
}

fn device(document: &Automerge, actor: &str) -> Automerge {
    document.fork().with_actor(ActorId::from(actor.as_bytes()))
}

/// Makes `count` changes, and returns them.
fn edit(document: &mut Automerge, field: &str, count: u64) -> Vec<u8> {
    let heads = document.get_heads();
    for _ in 0..count {
        let number =
            document.get_heads().first().map_or(0, |head| u64::from_le_bytes(head.0.as_chunks().0[0]));
        let mut transaction = document.transaction();
        transaction.put(ROOT, field, number).unwrap();
        transaction.commit_with(CommitOptions::default().with_time(0));
    }
    document.save_after(&heads)
}

/// Returns a document with a text of this many letters.
fn with_text(letters: usize) -> Automerge {
    let mut document = device(&Automerge::new(), "first");
    let mut transaction = document.transaction();
    let text = transaction.put_object(ROOT, "text", ObjType::Text).unwrap();
    transaction.splice_text(&text, 0, 0, &"a".repeat(letters)).unwrap();
    transaction.commit();
    document
}

/// Loads a state from its single changes, so that no document and no index takes part.
fn from_single_changes(state: &[u8]) -> Loaded {
    let state = chunks(state);
    let mut changes: Vec<u8> = state.loose().flatten().copied().collect();
    for (document, _) in state.documents() {
        changes.extend(Automerge::load(document).unwrap().save_after(&[]));
    }
    load(&chunks(&changes)).unwrap()
}

/// Three devices, two of which share an actor in half of the runs, write to two replicas. Those fold and merge at
/// random, and some changes get lost.
#[test]
fn answers_equal_those_of_a_full_load() {
    let (mut unloaded, mut with_problems) = (0, 0);
    for seed in 0..24u8 {
        let mut choices = Choices::new(&[seed]);
        let first = with_text(3);
        let mut devices =
            ["aa", "bb", if seed % 2 == 0 { "cc" } else { "bb" }].map(|actor| device(&first, actor));
        let mut replicas = [first.save(), first.save_after(&[])];
        for step in 0..30 {
            let (who, at) = (choices.below(3) as usize, choices.below(2) as usize);
            match choices.below(12) {
                0 | 1 => replicas[at] = folded(&replicas[at]),
                2 | 3 => replicas[at] = merge(&replicas[0], &replicas[1]),
                4 => replicas[at] = merge(&replicas[at], &devices[who].save()),
                5 => drop(edit(&mut devices[who], "lost", 1)),
                _ => {
                    let changes = edit(&mut devices[who], &who.to_string(), 1 + choices.below(3));
                    replicas[at] = merge(&replicas[at], &changes);
                }
            }
            let (state, name) = (chunks(&replicas[at]), format!("seed {seed}, step {step}"));
            let (found, expected) = (summary(&state).unwrap(), from_single_changes(&replicas[at]));
            assert!(found.heads.iter().eq(&expected.document.get_heads()), "{name}");
            assert!(found.problems.aside.keys().eq(expected.problems.aside.keys()), "{name}");
            assert!(found.problems.waiting.keys().eq(expected.problems.waiting.keys()), "{name}");
            unloaded += u32::from(!found.was_loaded && !state.base().is_empty());
            with_problems += u32::from(!found.problems.aside.is_empty());

            let heads = devices[who].get_heads();
            let answer = since(&state, &heads).unwrap();
            assert_eq!(chunks(&answer), chunks(&expected.document.save_after(&heads)), "{name}");
            if seed % 2 == 0 {
                devices[who].load_incremental(&answer).unwrap();
            }
        }
    }
    assert!(unloaded > 100 && with_problems > 20, "{unloaded}, {with_problems}");
}

#[test]
fn recent_devices_get_changes_and_others_the_document() {
    let mut document = with_text(PICKED_COST_MAX as usize);
    let (distant, mut state) = (device(&document, "distant"), document.save());
    state.extend(edit(&mut document, "a", 500));
    let mut recent = device(&document, "recent");
    let missed = edit(&mut document, "a", 20);
    let state = folded(&[state, missed.clone()].concat());
    let state = apply(&state, &edit(&mut recent, "b", 1)).unwrap();
    document.merge(&mut recent.clone()).unwrap();

    let answer = |heads: &[ChangeHash]| since_without_loading(&chunks(&state), heads).unwrap().unwrap();
    assert_eq!(answer(&recent.get_heads()), missed);
    assert_eq!(answer(&document.get_heads()), b"");
    for mut other in [distant, Automerge::new()] {
        let answer = answer(&other.get_heads());
        assert!(answer.len() < 10_000, "{} bytes", answer.len());
        other.load_incremental(&answer).unwrap();
        assert_eq!(other.get_heads(), document.get_heads());
    }
}

#[test]
fn a_merge_drops_what_a_fold_absorbed() {
    let mut document = with_text(3);
    let mut before = document.save();
    before.extend(edit(&mut document, "a", 1_000));
    let concurrent = edit(&mut device(&document, "other"), "b", 1);
    let after = folded(&before);
    let merged = merge(&after, &apply(&before, &concurrent).unwrap());
    assert_eq!(merged, merge(&after, &concurrent));
    assert!(merged.len() < before.len() / 2);
    assert!(!summary(&chunks(&merged)).unwrap().was_loaded);
}

#[test]
fn a_distant_edit_folds_a_large_document_only_on_request() {
    for (letters, is_large) in [(3, false), (fold::QUICK_COST_MAX as usize, true)] {
        let mut document = with_text(letters);
        let distant = edit(&mut device(&document, "distant"), "b", 1);
        edit(&mut document, "a", 1);
        let state = apply(&document.save(), &distant).unwrap();
        assert_eq!(is_fold_due(&state), is_large);

        let state = apply(&state, b"fold").unwrap();
        assert!(!is_fold_due(&state));
        assert_eq!(apply(&state, b"fold").unwrap(), state);
        document.load_incremental(&distant).unwrap();
        assert!(summary(&chunks(&state)).unwrap().heads.iter().eq(&document.get_heads()));
    }
}

#[test]
fn a_folded_change_may_be_resent_but_not_replaced() {
    let mut document = with_text(3);
    let mut clone = device(&document, "first");
    let sent = edit(&mut document, "a", 1);
    edit(&mut document, "a", 1);
    let state = document.save();
    assert_eq!(apply(&state, &sent).unwrap(), state);
    assert_eq!(apply(&state, &edit(&mut clone, "b", 1)).unwrap_err().kind, RejectionKind::Forbidden);
}

/// Otherwise a fold could be due for ever, and yield a document above the limit each time.
#[test]
fn the_cost_foresees_the_actors_that_a_fold_adds() {
    let mut document = with_text(3);
    edit(&mut document, "a", 1_000);
    let mut state = document.save();
    for actor in 0..100 {
        state.extend(edit(&mut device(&Automerge::new(), &actor.to_string()), "b", 1));
    }
    let foreseen = crate::limits::Size::of(&chunks(&state)).unwrap().cost();
    let cost = chunks(&folded(&state)).document_weights().next().unwrap().cost();
    // The columns of a document take somewhat more or fewer bytes than those of its changes.
    assert!(cost <= foreseen + 50, "{cost}, foreseen {foreseen}");
}
