//! Tests documents and changes that other Automerge releases wrote; see `data/README.md`.

use automerge_plugin::AutomergePlugin;
use merganser_plugin_sdk::ReplicatedType;
use merganser_plugin_sdk::testing::{key, operation};
use serde_json::Value;

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/data/{name}", env!("CARGO_MANIFEST_DIR"))).expect(name)
}

fn query(state: &[u8], path: &str) -> String {
    String::from_utf8(AutomergePlugin::query(&key("k"), state, path.as_bytes()).unwrap()).unwrap()
}

fn fingerprint(state: &[u8]) -> Vec<u8> {
    AutomergePlugin::fingerprint(&key("k"), state).unwrap().unwrap()
}

fn apply(state: Option<&[u8]>, op: &[u8]) -> Vec<u8> {
    AutomergePlugin::apply(&key("k"), state, &operation(op, 1, 1)).unwrap()
}

/// Asserts that the state is the result of the edits in the README.
fn assert_edited(state: &[u8]) {
    let whole: Value = serde_json::from_str(&query(state, "")).unwrap();
    let expected = serde_json::json!({
        "title": "Ente B", "list": [1, 3, 9], "text": "truck", "seen": 7, "bytes": [0, 255, 1], "made": 1000,
        "half": 0.5, "big": 1_099_511_627_776u64, "none": null, "inner": { "a": { "b": { "c": [{ "d": "deep" }] } } },
        "long": "quack ".repeat(100),
    });
    assert_eq!(whole, expected);
    assert_eq!(query(state, "text"), "truck");
    assert_eq!(query(state, "inner/a/b/c/0/d"), "\"deep\"");
    assert_eq!(query(state, "?problems"), r#"{"aside":[],"waiting":[]}"#);
}

#[test]
fn documents_of_every_release_are_put_and_applied_and_read() {
    for name in ["js-2.0.0", "js-3.5.0", "rust-0.7.4"] {
        let document = file(&format!("{name}.automerge"));
        assert_eq!(AutomergePlugin::validate(&key("k"), &document), Ok(()), "{name}");
        assert_edited(&document);
        assert_edited(&apply(None, &document));
        assert_edited(&apply(Some(&file("base.automerge")), &document));
    }
}

#[test]
fn loose_changes_of_every_release_join_a_document() {
    let base = file("base.automerge");
    for (name, document) in [
        ("js-2.0.0", "js-2.0.0"),
        ("rust-0.3.0", "js-2.0.0"),
        ("js-3.5.0", "js-3.5.0"),
        ("rust-0.7.4", "rust-0.7.4"),
    ] {
        let changes = file(&format!("{name}-changes.automerge"));
        let joined = apply(Some(&base), &changes);
        assert_edited(&joined);
        assert_eq!(
            fingerprint(&joined),
            fingerprint(&file(&format!("{document}.automerge"))),
            "{name}: the same changes, by hash"
        );
        let early = apply(None, &changes);
        assert_eq!(AutomergePlugin::merge(&key("k"), &[early, base.clone()]).unwrap(), joined, "{name}");
    }
    // The state does not depend on whether a change was deflated, or by which release.
    let (plain, deflated) = (file("js-2.0.0-changes.automerge"), file("rust-0.3.0-changes.automerge"));
    assert_ne!(plain, deflated);
    assert_eq!(apply(Some(&base), &plain), apply(Some(&base), &deflated));
}

#[test]
fn what_other_releases_show_of_a_document_is_shown_here() {
    for name in ["js-2.0.0", "js-2.2.9", "js-3.0.0", "js-3.5.0"] {
        let document = file(&format!("{name}-wild.automerge"));
        let shown: Value = serde_json::from_slice(&file(&format!("{name}-wild.json"))).unwrap();
        assert_eq!(AutomergePlugin::validate(&key("k"), &document), Ok(()), "{name}");
        let (value, heads): (Value, Value) = (
            serde_json::from_str(&query(&document, "")).unwrap(),
            serde_json::from_str(&query(&document, "?heads")).unwrap(),
        );
        assert_eq!((&value, &heads), (&shown["value"], &shown["heads"]), "{name}");
        // Re-encoded by this release as loose changes, the document is the same.
        let anew = AutomergePlugin::query(&key("k"), &document, b"?since=").unwrap();
        assert_eq!(fingerprint(&anew), fingerprint(&document), "{name}");
    }
}

#[test]
fn text_with_marks_is_text() {
    assert_eq!(query(&file("marks.automerge"), "text"), "the quick brown duck");
}

/// Two releases encode one edit with different hashes. If both arrive, one is quarantined and the rest is readable.
#[test]
fn one_edit_encoded_by_two_releases_is_seen_as_two_changes_under_one_number() {
    let states = ["js-2.0.0.automerge", "js-3.5.0.automerge"].map(file);
    let both = AutomergePlugin::merge(&key("k"), &states).unwrap();
    let problems: Value = serde_json::from_str(&query(&both, "?problems")).unwrap();
    assert_eq!(
        (&problems["aside"][0]["actor"], &problems["aside"][0]["sequence"]),
        (&"bbbb".into(), &2.into())
    );
    assert_eq!(query(&both, "text"), "truck");
    assert_eq!(query(&both, "title"), "\"Ente B\"");
}
