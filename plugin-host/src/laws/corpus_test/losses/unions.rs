//! Resolvers and lattices that unite their inputs.

use std::collections::{BTreeMap, BTreeSet};

use super::super::Expected::{Lawful, Warned};
use super::super::three_way::keep;
use super::super::{Answer, Expected, KeyInfo, Law, NOTHING, Native, Sibling, World, assert_all, text};
use super::chosen;

const LOSES: Expected = Warned(Law::Lossless);

type Scores = BTreeMap<String, u64>;

/// Keeps the highest score of each name, after `read` has changed them.
fn highest(siblings: &[Sibling], read: fn(Scores) -> Scores) -> Answer {
    let mut all = Scores::new();
    for value in siblings.iter().filter_map(|sibling| sibling.content.as_deref()) {
        for (name, score) in read(serde_json::from_str(text(value)).unwrap()) {
            all.entry(name).and_modify(|known| *known = score.max(*known)).or_insert(score);
        }
    }
    keep(serde_json::to_string(&all).unwrap())
}

fn scores(resolve: fn(&KeyInfo, &[Sibling]) -> Answer) -> Native {
    Native {
        world: World::Resolver,
        validate: |value| serde_json::from_str::<Scores>(value).is_ok(),
        generate: |seed| {
            serde_json::to_string(&BTreeMap::from_iter(["ada", "ben", "cy"].into_iter().zip(seed))).ok()
        },
        resolve,
        ..NOTHING
    }
}

fn words<'a>(states: &[&'a str]) -> BTreeSet<&'a str> {
    states.iter().flat_map(|state| state.split_terminator('\n')).collect()
}

fn lines<'a>(words: impl IntoIterator<Item = &'a str>) -> Option<String> {
    Some(words.into_iter().flat_map(|word| [word, "\n"]).collect())
}

const TAGS: Native = Native {
    validate: |state| lines(words(&[state])).as_deref() == Some(state),
    generate: |seed| lines(chosen(*seed.first()?, ["black", "blue", "green", "red", "white"])),
    merge: |_, states| lines(words(states)),
    ..NOTHING
};

#[test]
#[ignore = "long: runs whole law checks"]
fn sensible_merges_pass() {
    let first_five = Native {
        validate: |state| (TAGS.validate)(state) && words(&[state]).len() <= 5,
        merge: |_, states| lines(words(states).into_iter().take(5)),
        ..TAGS
    };
    let common = Native {
        merge: |_, states| lines(states.iter().map(|state| words(&[state])).reduce(|a, b| &a & &b)?),
        ..TAGS
    };
    assert_all(&[
        ("highest scores", Lawful, scores(|_, all| highest(all, |scores| scores))),
        (
            "highest scores above zero",
            Lawful,
            scores(|_, all| highest(all, |all| all.into_iter().filter(|(_, score)| *score > 0).collect())),
        ),
        ("the first five tags", Lawful, first_five),
        ("the tags that all have", Lawful, common),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn lost_large_and_unusual_data_is_found() {
    let skips_large = scores(|_, all| highest(all, |all| if all.len() > 500 { Scores::new() } else { all }));
    let ascii_only =
        scores(|_, all| highest(all, |all| all.into_iter().filter(|(name, _)| name.is_ascii()).collect()));
    let doubles = scores(|_, all| {
        highest(all, |all| all.into_iter().map(|(name, n)| (name, n as f64 as u64)).collect())
    });
    // Of two spellings the first stays, unless both are ASCII.
    let folds_accents = Native {
        merge: |_, states| {
            let mut all = BTreeMap::new();
            for word in states.iter().flat_map(|state| state.split_terminator('\n')) {
                all.entry(if word.is_ascii() { word.into() } else { word.to_lowercase() }).or_insert(word);
            }
            lines(all.into_values().collect::<BTreeSet<_>>())
        },
        validate: |state| (TAGS.validate)(state) && !state.bytes().any(|byte| byte.is_ascii_uppercase()),
        ..TAGS
    };
    let checksum =
        Native { fingerprint: |state| Some(state.bytes().map(u32::from).sum::<u32>().to_string()), ..TAGS };
    let prefix = Native { fingerprint: |state| Some(state.chars().take(256).collect()), ..TAGS };
    assert_all(&[
        ("skips large values", LOSES, skips_large),
        ("drops names that are not ASCII", LOSES, ascii_only),
        ("scores are doubles", LOSES, doubles),
        ("folds the case of accents", LOSES, folds_accents),
        ("fingerprint is a sum of bytes", Expected::Flagged, checksum),
        ("fingerprint is a prefix", Expected::Flagged, prefix),
    ]);
}
