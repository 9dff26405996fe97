//! Realistic merges that lose data, and sensible ones that resemble them.
//!
//! Every three-way merge here opens with "if one side equals the base, return the other", which satisfies L2 and L10
//! whatever follows. So only L11 can find most of them.

mod applications;
mod documents;
mod formats;
mod unions;

use serde_json::Value;

use super::three_way::{changed, keep, values};
use super::{Answer, Base, KeyInfo, NOTHING, Native, Sibling, World};

type ThreeWay = fn(&KeyInfo, &Base, &Sibling, &Sibling) -> Answer;

/// Leaves only real conflicts to `merge`, which gets `empty` for no base.
fn opening(base: &Base, sides: [&Sibling; 2], empty: &str, merge: impl Fn([&str; 3]) -> Answer) -> Answer {
    values(base, sides, empty, |texts| changed(texts.map(keep), |_, _| merge(texts)))
}

fn three_way(validate: fn(&str) -> bool, generate: fn(&[u8]) -> Option<String>, merge: ThreeWay) -> Native {
    Native { world: World::ThreeWay, validate, generate, three_way: merge, ..NOTHING }
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Returns the names that the bits of `byte` choose.
fn chosen<const N: usize>(byte: u8, names: [&str; N]) -> Vec<&str> {
    (0..).zip(names).filter(|(bit, _)| byte >> bit & 1 == 1).map(|(_, name)| name).collect()
}
