//! Fuzzes the parser and the join of the `yjs` plugin, compiled natively, and panics if an invariant is violated.

use merganser_plugin_sdk::testing::{key, operation};
use merganser_plugin_sdk::{KeyInfo, RejectionKind, ReplicatedType};
use yjs::Yjs;

/// Separates the updates in one input.
pub const SEPARATOR: &[u8] = b"\xfe\xfe\xfe";

/// Reads up to three updates from the input, and checks the laws on those that are accepted.
pub fn any_updates(input: &[u8]) {
    let parts = split(input);
    for config in ["", r#"{"keep_deleted":true}"#] {
        let key = KeyInfo { config: config.into(), ..key("fuzz") };
        let valid: Vec<&[u8]> =
            parts.iter().copied().filter(|part| Yjs::validate(&key, part).is_ok()).collect();
        if let (Some(first), Some(last)) = (valid.first(), valid.last()) {
            check_laws(&key, first, valid[valid.len() / 2], last);
            // Any state vector may be refused, but none may panic.
            let hex: String = parts[parts.len() - 1].iter().map(|byte| format!("{byte:02x}")).collect();
            if let Ok(difference) = Yjs::query(&key, first, format!("?since={hex}").as_bytes()) {
                assert!(Yjs::fingerprint(&key, &difference).is_ok(), "a difference must be an update");
            }
        }
    }
}

fn split(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while parts.len() < 2
        && let Some(at) = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR)
    {
        parts.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

fn check_laws(key: &KeyInfo, a: &[u8], b: &[u8], c: &[u8]) {
    let merge = |states: &[&[u8]]| {
        let states: Vec<Vec<u8>> = states.iter().map(|state| state.to_vec()).collect();
        Yjs::merge(key, &states).expect("small valid states must merge")
    };
    let all = merge(&[a, b, c]);
    assert_eq!(merge(&[&merge(&[a, b]), c]), all, "merged from the left");
    assert_eq!(merge(&[a, &merge(&[c, b])]), all, "merged from the right");
    assert_eq!(merge(&[&all, b]), all, "merged with an input again");
    assert_eq!(Yjs::fingerprint(key, &all).unwrap().as_ref(), Some(&all), "a merge must be canonical");

    if let Ok(applied) = Yjs::apply(key, Some(a), &operation(b, 1, 1)) {
        assert_eq!(applied, merge(&[a, b]), "an operation must be a merge");
        assert_eq!(Yjs::apply(key, Some(&applied), &operation(b, 1, 2)).ok(), Some(applied), "a retry");
    }
    if let Err(rejection) = Yjs::query(key, &all, b"?json") {
        assert_eq!(
            rejection.kind,
            RejectionKind::TooLarge,
            "only a limit may keep the content from being shown"
        );
    }
    let vector = Yjs::query(key, a, b"?state-vector").unwrap();
    let hex: String = vector.iter().map(|byte| format!("{byte:02x}")).collect();
    let difference = Yjs::query(key, &merge(&[a]), format!("?since={hex}").as_bytes()).unwrap();
    assert_eq!(merge(&[a, &difference]), merge(&[a]), "a state lacks nothing of itself");
}
