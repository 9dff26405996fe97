use super::*;
use PatchFormat::{JsonPatch, MergePatch};
use merganser_json_edit::CONFLICT;

/// Returns the patched document, or the kind of failure.
fn patched(format: PatchFormat, document: &str, patch: &str) -> String {
    let document = (!document.is_empty()).then(|| Bytes::from(document.to_owned()));
    match answer(format, document.as_ref(), &CurrentValue::Known(document.clone()), &patch.to_owned().into())
    {
        PluginAnswer::Value(value) => String::from_utf8(value.into()).unwrap(),
        PluginAnswer::Rejected { kind, .. } => kind,
        other => format!("{other:?}"),
    }
}

#[test]
fn merge_patches() {
    for (document, patch, expected) in [
        (
            r#"{"z":1.10,"\u0061":1e400,"m":0}"#,
            r#"{"y":2.0,"m":1,"b":3}"#,
            r#"{"z":1.10,"\u0061":1e400,"m":1,"y":2.0,"b":3}"#,
        ),
        (r#" { "a" : { "x" : 1 , "y" : [ 2 ] } } "#, r#"{"a":{"x":null}}"#, r#" { "a" : { "y" : [ 2 ] } } "#),
        ("", r#"{"a":{"x":null},"b":[null]}"#, r#"{"a":{},"b":[null]}"#),
        ("[1]", "{ }", "{}"),
        ("{}", "[ ]", "[ ]"),
        ("{\n  \"a\": 1\n}\n", r#"{"b":2}"#, "{\n  \"a\": 1,\n  \"b\": 2\n}\n"),
        (
            r#"{"a":1,"b":2,"c":3}"#,
            r#"{"a":null,"d":4,"e":5,"f":6,"c":0,"b":null}"#,
            r#"{"c":0,"d":4,"e":5,"f":6}"#,
        ),
        ("{}", r#"{"a":1,"a":2}"#, "malformed"),
        ("{}", "{", "malformed"),
        ("text", "{}", "conflict"),
    ] {
        assert_eq!(patched(MergePatch, document, patch), expected, "{patch}");
    }
}

#[test]
fn json_patches() {
    for (operation, expected) in [
        (r#""op":"add","path":"/z/-","value":3.0"#, r#"{"z":[1.0,2,3.0],"a/~":0}"#),
        (r#""op":"add","path":"/z/0","value":null"#, r#"{"z":[null,1.0,2],"a/~":0}"#),
        (r#""op":"remove","path":"/a~1~0""#, r#"{"z":[1.0,2]}"#),
        (r#""op":"replace","path":"/z","value":1"#, r#"{"z":1,"a/~":0}"#),
        (r#""op":"move","from":"/z/0","path":"/z/1""#, r#"{"z":[2,1.0],"a/~":0}"#),
        (r#""op":"copy","from":"/z","path":"""#, "[1.0,2]"),
        (r#""op":"add","path":"/z/3","value":1"#, "conflict"),
        (r#""op":"remove","path":"/z/01""#, "conflict"),
        (r#""op":"replace","path":"/y","value":1"#, "conflict"),
        (r#""op":"move","from":"/z","path":"/z/0""#, "malformed"),
        (r#""op":"remove","path":"z""#, "malformed"),
        (r#""op":"remove","path":"/~2""#, "malformed"),
        (r#""op":"add","path":"/y""#, "malformed"),
    ] {
        let patch = format!("[{{{operation}}}]");
        assert_eq!(patched(JsonPatch, r#"{"z":[1.0,2],"a/~":0}"#, &patch), expected, "{patch}");
    }
    assert_eq!(patched(JsonPatch, "", "[]"), "conflict");
    let there_and_back = r#"[{"op":"move","from":"/a","path":"/c"},{"op":"move","from":"/c","path":"/a"}]"#;
    assert_eq!(patched(JsonPatch, r#"{"a": 1.0, "b": 2}"#, there_and_back), r#"{"b": 2, "a": 1.0}"#);
}

#[test]
fn test_compares_exact_values() {
    for (stored, tested, holds) in [
        ("100", "1.00e+2", true),
        ("0.05", "5E-2", true),
        ("-0.0", "0", true),
        (r#"{"a":"\u0062","c":[1]}"#, r#"{"c":[1.0],"a":"b"}"#, true),
        ("9007199254740993", "9007199254740992", false),
        ("-1", "1", false),
        ("10", "1", false),
        ("1", r#""1""#, false),
        ("true", "false", false),
        ("[1]", "[1,1]", false),
    ] {
        let result = patched(JsonPatch, stored, &format!(r#"[{{"op":"test","path":"","value":{tested}}}]"#));
        assert_eq!(result != "conflict", holds, "{stored} {tested}");
    }
}

#[test]
fn growth_is_bounded() {
    let doublings = |count| format!("[{}]", vec![r#"{"op":"copy","from":"","path":"/-"}"#; count].join(","));
    assert!(patched(JsonPatch, "[0]", &doublings(19)).starts_with("TooLarge"));
    assert_eq!(patched(JsonPatch, "[0]", &doublings(100)), "too-large");
    let tests = vec![r#"{"op":"test","path":"/0","value":1}"#; 2_000].join(",");
    assert_eq!(
        patched(JsonPatch, &format!("[1.{}]", "0".repeat(200_000)), &format!("[{tests}]")),
        "too-large"
    );
}

#[test]
fn depth_is_bounded() {
    let deep = format!("{}0{}", r#"{"a":"#.repeat(1_000), "}".repeat(1_000));
    assert_eq!(patched(MergePatch, &deep, "{}"), "conflict");
    let path = |depth| "/0".repeat(depth);
    let copy = |depth| format!(r#"{{"op":"copy","from":"","path":"{}"}}"#, path(depth));
    let doublings = Vec::from_iter((0..10).map(|power| copy(1 << power))).join(",");
    assert_eq!(patched(JsonPatch, "[0]", &format!("[{doublings}]")), "too-large");
    assert_eq!(patched(MergePatch, "{}", &deep), "too-large");
    assert_eq!(
        patched(JsonPatch, &deep, &format!(r#"[{{"op":"test","path":"","value":{deep}}}]"#)),
        "too-large"
    );
    let remove = format!(r#"[{{"op":"remove","path":"{}"}}]"#, "/a".repeat(1_000));
    assert_eq!(patched(JsonPatch, &deep, &remove), "too-large");
}

#[test]
fn tests_must_hold_for_the_current_value() {
    let job = r#"[{"id":1,"by":null}]"#;
    let claim = r#"[{"op":"test","path":"/0/by","value":null},{"op":"replace","path":"/0/by","value":"b"}]"#;
    let take = r#"[{"op":"test","path":"/0","value":"t"},{"op":"remove","path":"/0"}]"#;
    let after_add = r#"[{"op":"add","path":"/0","value":0},{"op":"test","path":"/1/by","value":null}]"#;
    let after_copy = r#"[{"op":"copy","from":"/0/by","path":""},{"op":"test","path":"","value":null}]"#;
    let before_remove = r#"[{"op":"test","path":"/v","value":1},{"op":"remove","path":"/z/1"}]"#;
    let shifted = r#"[{"id":2,"by":null},{"id":1,"by":"a"}]"#;
    for (base, current, patch, holds) in [
        (job, r#"[{"id":1,"by":null,"note":"x"},{"id":2}]"#, claim, true),
        (job, r#"[{"id":1,"by":"a"}]"#, claim, false),
        (job, shifted, claim, false),
        (job, "[]", claim, false),
        (job, "text", claim, false),
        (r#"[{"n":1,"by":null}]"#, r#"[{"by":null, "n":1},{"n":2}]"#, claim, true),
        (r#"[{"n":1,"by":null}]"#, r#"[{"n":2,"by":null}]"#, claim, false),
        (r#"["t","t"]"#, r#"["t","t","u"]"#, take, true),
        (r#"["t","t"]"#, r#"["t","u"]"#, take, false),
        (job, r#"[{"id":1,"by":null},2]"#, after_add, true),
        (job, r#"[{"id":1,"by":"a"}]"#, after_add, false),
        (job, shifted, after_copy, false),
        (r#"{"v":1,"z":[1,2]}"#, r#"{"v":1,"z":[2]}"#, before_remove, true),
    ] {
        let known = CurrentValue::Known(Some(current.into()));
        match answer(JsonPatch, Some(&base.into()), &known, &patch.into()) {
            PluginAnswer::Value(value) if holds => assert_eq!(value, patched(JsonPatch, base, patch)),
            PluginAnswer::Rejected { kind, .. } if !holds => assert_eq!(kind, CONFLICT),
            other => panic!("{patch} on {current}: {other:?}"),
        }
    }
}

#[test]
fn only_tests_need_a_current_value() {
    let run = |current, patch: &'static str| answer(JsonPatch, Some(&"1".into()), &current, &patch.into());
    let test = r#"[{"op":"test","path":"","value":1}]"#;
    assert!(
        matches!(run(CurrentValue::Known(None), test), PluginAnswer::Rejected { kind, .. } if kind == CONFLICT)
    );
    assert!(matches!(run(CurrentValue::Unknown, test), PluginAnswer::Unresolved(_)));
    for current in [CurrentValue::Known(None), CurrentValue::Unknown] {
        assert_eq!(
            run(current, r#"[{"op":"replace","path":"","value":2}]"#),
            PluginAnswer::Value("2".into())
        );
    }
}
