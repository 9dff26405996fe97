//! Replicated types: a counter that keeps every increment under its dot, and its broken variants.

use std::collections::BTreeSet;

use super::Expected::{Lawful, Refused, Warned};
use super::{
    Corpus, Law, NOTHING, Native, Operation, Options, World, assert_all, search, text, with_checker,
};

/// Each increment, as its dot, its request id and its amount.
type Entries = BTreeSet<((u64, u64), Vec<u8>, u8)>;

fn decode(state: Option<&str>) -> Entries {
    state.map(|state| serde_json::from_str(state).unwrap()).unwrap_or_default()
}

fn encode(entries: &Entries) -> String {
    serde_json::to_string(entries).unwrap()
}

fn add(state: Option<&str>, operation: &Operation, is_retry: fn(&[u8], &[u8]) -> bool) -> Option<String> {
    let (mut entries, amount) = (decode(state), std::str::from_utf8(&operation.body).ok()?.parse().ok()?);
    if !entries.iter().any(|(_, id, _)| is_retry(id, &operation.op_id)) {
        entries.insert((operation.dot, operation.op_id.to_vec(), amount));
    }
    Some(encode(&entries))
}

fn increment(state: Option<&str>, operation: &Operation) -> Option<String> {
    add(state, operation, |known, id| !id.is_empty() && known == id)
}

fn total(state: &str) -> String {
    decode(Some(state)).iter().map(|(.., amount)| u64::from(*amount)).sum::<u64>().to_string()
}

const COUNTER: Native = Native {
    world: World::ReplicatedType,
    validate: |state| serde_json::from_str(state).is_ok_and(|entries| encode(&entries) == state),
    merge: |_, states| Some(encode(&states.iter().flat_map(|state| decode(Some(state))).collect())),
    apply: increment,
    query: |state, _| total(state),
    ..NOTHING
};

/// One number for all actors, so that concurrent increments overwrite each other. It ignores retries by
/// remembering the last id.
const SHARED_SLOT: Native = Native {
    validate: |state| {
        serde_json::from_str::<(u32, Vec<u8>)>(state)
            .is_ok_and(|slot| serde_json::to_string(&slot).unwrap() == state)
    },
    merge: |_, states| serde_json::to_string(&states.iter().map(|state| slot(Some(state))).max()?).ok(),
    apply: |state, operation| {
        let ((sum, last), id) = (slot(state), operation.op_id.to_vec());
        let amount = std::str::from_utf8(&operation.body).ok()?.parse().ok().filter(|amount| *amount > 0)?;
        serde_json::to_string(&(
            if !id.is_empty() && id == last { sum } else { sum.checked_add(amount)? },
            id,
        ))
        .ok()
    },
    query: |state, _| slot(Some(state)).0.to_string(),
    ..COUNTER
};

fn slot(state: Option<&str>) -> (u32, Vec<u8>) {
    state.map(|state| serde_json::from_str(state).unwrap()).unwrap_or_default()
}

#[test]
#[ignore = "long: runs whole law checks"]
fn a_lawful_counter_passes_without_a_generator_for_states() {
    assert_all(&[("counter", Lawful, COUNTER)]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn broken_operations_are_found() {
    assert_all(&[
        (
            "needs a state",
            Refused(Law::Resources),
            Native {
                apply: |state, operation| state.map(|state| increment(Some(state), operation)).unwrap(),
                ..COUNTER
            },
        ),
        (
            "counts retries",
            Refused(Law::Inflation),
            Native { apply: |state, operation| add(state, operation, |_, _| false), ..COUNTER },
        ),
        (
            "forgets the state",
            Refused(Law::Inflation),
            Native { apply: |_, operation| increment(None, operation), ..COUNTER },
        ),
        (
            "takes empty ids for retries",
            Warned(Law::Inflation),
            Native { apply: |state, operation| add(state, operation, |known, id| known == id), ..COUNTER },
        ),
        (
            "makes invalid states",
            Refused(Law::Canonical),
            Native { apply: |state, operation| Some(increment(state, operation)? + " "), ..COUNTER },
        ),
        (
            "traps on a malformed operation",
            Refused(Law::Resources),
            Native { apply: |state, operation| Some(increment(state, operation).unwrap()), ..COUNTER },
        ),
        ("loses concurrent increments", Warned(Law::Inflation), SHARED_SLOT),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn broken_queries_fingerprints_and_retirements_are_found() {
    let drops_actors = Native {
        retire: |state, actors| {
            encode(&decode(Some(state)).into_iter().filter(|(dot, ..)| !actors.contains(&dot.0)).collect())
        },
        ..COUNTER
    };
    let dots_only = Native {
        fingerprint: |state| {
            Some(format!("{:?}", decode(Some(state)).iter().map(|(dot, ..)| dot).collect::<BTreeSet<_>>()))
        },
        ..COUNTER
    };
    fn mean(state: &str) -> String {
        (total(state).parse::<usize>().unwrap() / decode(Some(state)).len()).to_string()
    }
    let named_mean = Native {
        query: |state, path| match path {
            b"" => total(state),
            b"typical" => mean(state),
            _ => "unknown path; use typical".into(),
        },
        ..COUNTER
    };
    assert_all(&[
        ("mean of nothing", Refused(Law::Resources), Native { query: |state, _| mean(state), ..COUNTER }),
        ("mean of nothing, at a path", Refused(Law::Resources), named_mean),
        (
            "path must be text",
            Refused(Law::Resources),
            Native { query: |state, path| total(state) + text(path), ..COUNTER },
        ),
        ("retire drops increments", Refused(Law::Inflation), drops_actors),
        ("fingerprint omits the amounts", Refused(Law::Canonical), dots_only),
    ]);
}

#[test]
fn a_second_format_needs_a_fingerprint() {
    // The other format has a leading space.
    let reads_both =
        Native { validate: |state| (COUNTER.validate)(state.strip_prefix(' ').unwrap_or(state)), ..COUNTER };
    let check = |plugin: &Native| {
        let corpus = Corpus { values: vec![" [[[9,1],[],5]]".into()], ..Corpus::default() };
        with_checker(plugin, |checker| search::run(checker, &corpus, Options::new(1, 50)))
    };
    let report = check(&reads_both).to_string();
    assert!(report.contains("as during an upgrade, implement `fingerprint`"), "{report}");
    let report = check(&Native { fingerprint: |state| Some(encode(&decode(Some(state)))), ..reads_both });
    assert!(!report.refused() && report.warnings().count() == 0, "{report}");
}
