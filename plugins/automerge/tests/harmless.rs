//! Checks that accepted input is harmless. Changes and documents are mutated at random and given valid
//! checksums. Whatever a put still accepts is joined, read, written and joined again, and nothing may panic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, Automerge, Change, ObjId, ObjType, ROOT, ReadDoc, ScalarValue};
use automerge_plugin::AutomergePlugin;
use merganser_plugin_sdk::ReplicatedType;
use merganser_plugin_sdk::testing::{Choices, key, operation};
use sha2::{Digest, Sha256};

/// Builds a chunk with these contents and a valid checksum.
fn chunk(kind: u8, contents: &[u8]) -> Vec<u8> {
    let mut chunk = vec![kind];
    let mut length = contents.len();
    while length >= 0x80 {
        chunk.push(length as u8 | 0x80);
        length >>= 7;
    }
    chunk.push(length as u8);
    chunk.extend(contents);
    let checksum = Sha256::digest(&chunk);
    [&[0x85, 0x6f, 0x4a, 0x83], &checksum[..4], &chunk].concat()
}

/// The contents of a chunk that is not deflated.
fn contents(chunk: &[u8]) -> &[u8] {
    let length = chunk[9..].iter().take_while(|byte| **byte >= 0x80).count() + 1;
    &chunk[9 + length..]
}

/// Returns a document that three actors edited at random, merging occasionally.
fn edited(choices: &mut Choices, steps: u32) -> Automerge {
    let mut document = Automerge::new().with_actor(ActorId::from(b"aa"));
    let mut transaction = document.transaction();
    let text = transaction.put_object(ROOT, "text", ObjType::Text).unwrap();
    let list = transaction.put_object(ROOT, "list", ObjType::List).unwrap();
    transaction.put(ROOT, "seen", ScalarValue::counter(1)).unwrap();
    transaction.commit_with(CommitOptions::default().with_time(0));
    let mut all = [&b"aa"[..], b"bb", b"cc"].map(|actor| document.fork().with_actor(ActorId::from(actor)));
    for _ in 0..steps {
        let (one, other) = (choices.below(3) as usize, choices.below(3) as usize);
        if choices.below(4) == 0 && one != other {
            let mut other = all[other].clone();
            all[one].merge(&mut other).unwrap();
        }
        edit(&mut all[one], &text, &list, choices);
    }
    let [mut document, mut bb, mut cc] = all;
    document.merge(&mut bb).unwrap();
    document.merge(&mut cc).unwrap();
    document
}

fn edit(document: &mut Automerge, text: &ObjId, list: &ObjId, choices: &mut Choices) {
    let mut transaction = document.transaction();
    for _ in 0..=choices.below(3) {
        let (letters, items) = (transaction.length(text), transaction.length(list));
        let letter = choices.below(letters as u64 + 1) as usize;
        let item = choices.below(items as u64 + 1) as usize;
        match choices.below(8) {
            0 if letter < letters => transaction.splice_text(text, letter, 1, "").unwrap(),
            0..3 => transaction.splice_text(text, letter, 0, choices.pick::<&str>(&["a", "quack"])).unwrap(),
            3 if item < items => transaction.put(list, item, choices.below(9)).unwrap(),
            4 if item < items => transaction.delete(list, item).unwrap(),
            3..5 => transaction.insert(list, item, choices.below(9)).unwrap(),
            5 => transaction.increment(ROOT, "seen", 1).unwrap(),
            6 => drop(transaction.put_object(ROOT, *choices.pick(&["a", "b"]), ObjType::Map).unwrap()),
            _ => transaction.put(ROOT, *choices.pick(&["a", "b", "c"]), choices.below(9)).unwrap(),
        }
    }
    transaction.commit_with(CommitOptions::default().with_time(0));
}

fn changed(bytes: &[u8], choices: &mut Choices) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..=choices.below(2) {
        let at = choices.below(bytes.len() as u64) as usize;
        bytes[at] = match choices.below(4) {
            0 => choices.next() as u8,
            1 => bytes[at].wrapping_add(1),
            2 => bytes[at].wrapping_sub(1),
            _ => bytes[choices.below(bytes.len() as u64) as usize],
        };
    }
    bytes
}

/// Returns whether a put is accepted. A panic in `validate` fails only that call, like a rejection.
fn is_accepted(value: &[u8]) -> bool {
    catch_unwind(|| AutomergePlugin::validate(&key("k"), value).is_ok()).unwrap_or(false)
}

fn merge(states: &[&[u8]]) -> Vec<u8> {
    let states: Vec<Vec<u8>> = states.iter().map(|state| state.to_vec()).collect();
    AutomergePlugin::merge(&key("k"), &states).unwrap()
}

fn query(state: &[u8], path: &str) -> Vec<u8> {
    AutomergePlugin::query(&key("k"), state, path.as_bytes()).unwrap()
}

/// Asserts that a forged value, joined with a valid document, causes no panic and blocks no write, and that
/// reads do not depend on how the document was folded.
fn assert_harmless(forged: &[u8], mut document: Automerge, seed: u64) {
    let before = document.save();
    let heads = document.get_heads();
    let mut transaction = document.transaction();
    transaction.put(ROOT, "later", seed).unwrap();
    transaction.commit_with(CommitOptions::default().with_time(0));
    let later = document.save_after(&heads);
    let joined = merge(&[&before, forged]);
    let written = AutomergePlugin::apply(&key("k"), Some(&joined), &operation(&later, 1, 1)).unwrap();
    let all = merge(&[&later, forged, &before]);
    assert_eq!(query(&written, ""), query(&all, ""), "seed {seed}");
    assert_eq!(query(&all, "later"), seed.to_string().into_bytes(), "seed {seed}");
    // A client that fetches all changes sees the same document.
    let anew = Automerge::load(&query(&all, "?since=")).unwrap().save();
    assert_eq!(query(&anew, ""), query(&all, ""), "seed {seed}");
    // The padding forces a fold. Only a change that is not in the document stays loose, and copies of small ones.
    let folded = AutomergePlugin::apply(&key("k"), Some(&all), &operation(&*PADDING, 1, 1)).unwrap();
    let (base, loose) = split(&folded);
    let base = Automerge::load(base).unwrap();
    assert!(base.get(ROOT, "padding").unwrap().is_some(), "seed {seed}");
    let is_outside = |change: &&Change| base.get_change_by_hash(&change.hash()).is_none();
    assert!(loose.iter().filter(is_outside).count() <= 1, "seed {seed}");
    assert!(is_accepted(&folded), "seed {seed}");
    assert_eq!(query(&folded, "later"), seed.to_string().into_bytes(), "seed {seed}");
}

/// A change by another actor, large enough to force a fold.
static PADDING: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut choices = Choices::new(b"padding");
    let mut document = Automerge::new().with_actor(ActorId::from(b"ee"));
    let mut transaction = document.transaction();
    let letters: String = (0..300_000).map(|_| char::from(b'a' + choices.below(26) as u8)).collect();
    transaction.put(ROOT, "padding", letters).unwrap();
    transaction.commit_with(CommitOptions::default().with_time(0));
    document.save_after(&[])
});

/// Splits a folded state into its document and its loose changes.
fn split(mut state: &[u8]) -> (&[u8], Vec<Change>) {
    let mut chunks = Vec::new();
    while !state.is_empty() {
        let (mut length, mut at) = (0, 9);
        while state[at] >= 0x80 {
            length |= usize::from(state[at] & 0x7f) << (7 * (at - 9));
            at += 1;
        }
        length |= usize::from(state[at]) << (7 * (at - 9));
        chunks.push(state.split_off(..at + 1 + length).unwrap());
    }
    (chunks[0], chunks[1..].iter().map(|&chunk| Change::try_from(chunk).unwrap()).collect())
}

/// Returns the document without the change `last`, which must have no dependents.
fn without(document: &Automerge, last: &Change) -> Automerge {
    let mut without = Automerge::new().with_actor(ActorId::from(b"dd"));
    let changes = document.get_changes(&[]).into_iter();
    without.apply_changes(changes.filter(|change| change.hash() != last.hash()).collect::<Vec<_>>()).unwrap();
    without
}

const SEEDS: u64 = 40;

fn seeds() -> u64 {
    std::env::var("SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("a number"))
}

#[test]
fn accepted_changes_are_harmless() {
    let mut taken = 0;
    for seed in 0..seeds() {
        let mut choices = Choices::new(&seed.to_le_bytes());
        let document = edited(&mut choices, 6);
        let changes = document.get_changes(&[]);
        let last = changes.last().unwrap();
        let forged = chunk(1, &changed(contents(last.raw_bytes()), &mut choices));
        if is_accepted(&forged) {
            taken += 1;
            assert_harmless(&forged, without(&document, last), seed);
        }
    }
    println!("{taken} of {} taken", seeds());
    assert!(taken > 0);
}

#[test]
fn a_document_that_misplaces_its_head_is_refused() {
    let saved = edited(&mut Choices::new(b"head"), 6).save_nocompress();
    let mut forged = contents(&saved).to_vec();
    *forged.last_mut().unwrap() = 0;
    assert!(is_accepted(&saved) && !is_accepted(&chunk(0, &forged)));
}

#[test]
fn accepted_documents_are_harmless() {
    let mut taken = 0;
    for seed in 0..seeds() {
        let mut choices = Choices::new(&seed.to_le_bytes());
        let document = edited(&mut choices, 6);
        let forged = chunk(0, &changed(contents(&document.save_nocompress()), &mut choices));
        // Loading without verifying the heads, then saving, makes the heads correct.
        let forged = catch_unwind(AssertUnwindSafe(|| {
            Automerge::load_unverified_heads(&forged).map(|forged| forged.save())
        }));
        let Ok(Ok(forged)) = forged else { continue };
        if is_accepted(&forged) {
            taken += 1;
            assert_harmless(&forged, without(&document, document.get_changes(&[]).last().unwrap()), seed);
        }
    }
    println!("{taken} of {} taken", seeds());
    assert!(taken > 0);
}

/// Nothing that Automerge writes is mistaken for a forgery.
#[test]
fn valid_documents_and_changes_are_accepted() {
    for seed in 0..seeds() {
        let mut choices = Choices::new(&seed.to_le_bytes());
        let document = edited(&mut choices, 20);
        let (saved, changes) = (document.save(), document.save_after(&[]));
        assert_eq!(AutomergePlugin::validate(&key("k"), &saved), Ok(()), "seed {seed}");
        assert_eq!(AutomergePlugin::validate(&key("k"), &changes), Ok(()), "seed {seed}");
        assert_eq!(query(&changes, "?problems"), br#"{"aside":[],"waiting":[]}"#, "seed {seed}");
        let mut state = Vec::new();
        for change in document.get_changes(&[]) {
            state = AutomergePlugin::apply(&key("k"), Some(&state), &operation(change.raw_bytes(), 1, 1))
                .unwrap();
        }
        assert_eq!(query(&state, ""), query(&saved, ""), "seed {seed}");
    }
}
