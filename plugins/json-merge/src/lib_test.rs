use merganser_json::DEPTH_MAX;
use merganser_plugin_sdk::testing::{Choices, base, key, sibling, tombstone};
use merganser_plugin_sdk::{RejectionKind, laws};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::*;

fn configured(config: &str) -> KeyInfo {
    KeyInfo { config: config.into(), ..key("k") }
}

/// Merges in both orders, and returns the answer as text. An empty side is a delete.
pub(crate) fn merge(config: &str, base: Base, earlier: &str, later: &str) -> String {
    let side = |n, value: &str| if value.is_empty() { tombstone(n, n) } else { sibling(n, n, value) };
    let (key, earlier, later) = (configured(config), side(1, earlier), side(2, later));
    let verdict = JsonMerge::merge(&key, &base, &earlier, &later);
    assert_eq!(verdict, JsonMerge::merge(&key, &base, &later, &earlier));
    match verdict {
        Verdict::Keep(kept) => String::from_utf8(kept.value).unwrap(),
        Verdict::Delete => String::new(),
        Verdict::Unresolved(reason) => reason,
    }
}

/// Checks rows of the form `base | earlier | later | result`, with `'` for `"`. A fifth column is the
/// report, with `!` before each discarded path and `=` before each coincided one.
pub(crate) fn check(rules: &str, rows: &str) {
    let config = format!(r#"{{"rules":{{{}}}}}"#, rules.replace('\'', "\""));
    for row in rows.replace('\'', "\"").trim().lines() {
        let columns: Vec<_> = row.split('|').map(str::trim).collect();
        let [old, earlier, later, result, ..] = columns[..] else { panic!("{row}") };
        let old = if old == "none" { Base::None } else { base(old) };
        assert_eq!(merge(&config, old, earlier, later), result, "{row}");
        if let Some(expected) = columns.get(4) {
            assert_eq!(reported(), *expected, "{row}");
        }
    }
}

pub(crate) fn reported() -> String {
    let Report { discarded, coincided } = Report::take().unwrap();
    let discarded = discarded.iter().map(|path| format!("!{path}"));
    discarded.chain(coincided.iter().map(|path| format!("={path}"))).collect::<Vec<_>>().join(" ")
}

fn rejection(value: impl AsRef<[u8]>) -> Rejection {
    JsonMerge::validate(&key("k"), value.as_ref()).unwrap_err()
}

#[test]
fn changes_to_different_fields_all_apply() {
    check(
        "",
        "{'name':'A','city':'Rome','fax':1} | {'name':'A','city':'Oslo'} | {'name':'B','city':'Rome','fax':1} | {'name':'B','city':'Oslo'}
         {'a':{'x':1,'y':1}} | {'a':{'x':2,'y':1}} | {'a':{'x':1}}     | {'a':{'x':2}}
         {'a':1}             | {'a':{'x':1}}       | {'a':{'y':2}}     | {'a':{'x':1,'y':2}}
         {'a':1,'b':1}       | {'b':1}             | {'a':1}           | {}
         {'a':1,'b':1}       | {'a':null,'b':1}    | {'a':1}           | {'a':null}
         none                | {'a':1,'c':1}       | {'b':2,'c':2}     | {'a':1,'b':2,'c':2}
         none                | [1]                 | {}                | [1]",
    );
}

#[test]
fn by_default_the_later_edit_wins_and_an_edit_beats_a_removal() {
    check(
        "",
        "{'a':1}       | {'a':3}       | {'a':2}     | {'a':2}
         {'a':[1,1]}   | {'a':[2,1]}   | {'a':[1,3]} | {'a':[1,3]}
         {'a':{'x':1}} | {'a':{'x':2}} | {}          | {'a':{'x':2}}
         {'a':{'x':1}} | {'a':{'x':2}} | {'a':5}     | {'a':5}
         1             | 'x'           | [2]         | [2]",
    );
}

#[test]
fn another_spelling_is_no_change_and_values_stay_as_written() {
    check(
        "",
        r"{'a':1.0,'b':0}       | {'a':2.50,'b':0}         | {'a':1,'b':1E400}         | {'a':2.50,'b':1E400}
          {'a':100,'b':-0}      | {}                       | {'a':0.1e+3,'b':0.0}      | {}
          {'a':9007199254740992} | {'a':9007199254740993}  | {'a': 9007199254740992}   | {'a':9007199254740993}
          {'é':1,'😀':1}        | {'é':2}                  | {'\u00E9':1,'\ud83d\ude00':1} | {'é':2}
          {'a':'/\n'}           | {'a':'new'}              | {'a':'\/\u000a'}          | {'a':'new'}
          {'a':'\ud800'}        | {'a':'\ud801'}           | {'a':'\uD800'}            | {'a':'\ud801'}
          {'a':[{'x':1,'y':2}]} | {}                       | {'a':[ {'y':2, 'x':1} ]}  | {}
          {'a':1}               | {'a':1,'b':[ 1, 'x y' ]} | { 'a' : { 'c' : { } } }   | {'a':{'c':{}},'b':[1,'x y']}",
    );
    let saved = "\u{feff}{\r\n\t\"a\": 2\r\n}\r\n";
    assert_eq!(merge("", base(r#"{"a":1}"#), saved, r#"{"a":1}"#), saved);
    assert_eq!(merge("", base(r#"{"a":1}"#), saved, r#"{"a":1,"b":1}"#), r#"{"a":2,"b":1}"#);
}

#[test]
fn the_order_of_members_and_elements_is_kept() {
    check(
        "'':'set'",
        "{'z':0,'a':0} | {'y':1,'z':0,'m':1,'a':0} | {'z':0,'a':0,'b':2} | {'y':1,'z':0,'m':1,'a':0,'b':2}
         [1]           | [1,3]                     | [1,2]               | [1,3,2]
         [1,2,3]       | [3,2,1]                   | [0,1,2]             | [0,2,1]
         [1,2,3]       | [3,2,1]                   | [2,1,3]             | [2,1,3]",
    );
}

#[test]
fn rules_decide_what_both_sides_changed() {
    check(
        "'/hi':'max', '/lo':'min', '/u':'unresolved', '/u/ok':'latest', '/r':'removal-wins', '/q':'removal-unresolved',
         '/w/*':'max', '/w/a~1b':'min', '/*/low':'min'",
        "none | {'hi':10,'lo':-10}      | {'hi':9.5,'lo':-9}        | {'hi':10,'lo':-10}
         none | {'hi':0,'lo':0}         | {'hi':-1e-9,'lo':1e-9}    | {'hi':0,'lo':0}
         none | {'hi':1,'lo':2}         | {'hi':2,'lo':1}           | {'hi':2,'lo':1}
         none | {'hi':'2026-02'}        | {'hi':'2026-01'}          | {'hi':'2026-02'}
         none | {'hi':5}                | {'hi':null}               | {'hi':null}
         none | {'w':{'x':2,'a/b':1,'low':2}} | {'w':{'x':1,'a/b':2,'low':1}} | {'w':{'x':2,'a/b':1,'low':2}}
         none | {'u':{'ok':1}}          | {'u':{'ok':2}}            | {'u':{'ok':2}}
         none | {'u':{'a/b':1}}         | {'u':{'a/b':2}}           | conflict at '/u/a~1b': both sides changed the value
         {'r':{'x':1}} | {'r':{}}       | {'r':{'x':2}}             | {'r':{}}
         {'q':1} | {}                   | {'q':2} | conflict at '/q': one side changed the value, and the other removed it",
    );
}

#[test]
fn sets_and_keyed_lists_merge_by_element() {
    check("'':'set'", "[1,2,2] | [2,3,3.0] | [1,2,{'a':1},3] | [2,{'a':1},3]\n none | [1] | [2] | [1,2]");
    let invalid = "conflict at '': the rule by-key:id needs a different 'id' in every element";
    check(
        "'':'by-key:id', '/*/n':'max'",
        &format!(
            "[{{'id':1,'n':1}},{{'id':2}}] | [{{'id':1,'n':3}}] | [{{'id':1,'n':2,'m':0}},{{'id':2}},{{'id':'2'}}] | [{{'id':1,'n':3,'m':0}},{{'id':'2'}}]
             [{{'id':1}}] | [{{'id':1,'n':1}}]     | []             | [{{'id':1,'n':1}}]
             []           | [{{'id':1}},{{'id':1}}] | [{{'id':2}}]  | {invalid}
             []           | [{{'n':1}}]             | [{{'id':2}}]  | {invalid}
             [[1]]        | [{{'id':1}}]            | [ [1] ]       | [{{'id':1}}]"
        ),
    );
}

#[test]
fn a_delete_is_a_removal_of_the_whole_document() {
    check("", "{'a':1} | | {'a':2} | {'a':2}\n {'a':1} | | { 'a':1 } |\n none | {} | | {}\n 1 | | |");
    check("'':'removal-wins'", "{'a':1} | {'a':2} | |");
}

#[test]
fn a_lost_base_is_unresolved_unless_the_sides_agree_or_a_union_is_configured() {
    for lost in [Base::Lost, base("not JSON")] {
        assert!(merge("", lost.clone(), r#"{"a":1}"#, r#"{"b":1}"#).contains("ancestor is lost"));
        assert!(merge("", lost.clone(), r#"{"a":1}"#, "").contains("ancestor is lost"));
        assert_eq!(merge("", lost.clone(), r#"{"a":1}"#, r#"{"a": 1}"#), r#"{"a":1}"#);
        assert_eq!(merge(r#"{"lost":"union"}"#, lost, r#"{"a":1}"#, r#"{"b":1}"#), r#"{"a":1,"b":1}"#);
    }
}

#[test]
fn invalid_documents_are_rejected_with_their_position() {
    for (text, message) in [
        ("", "not JSON: expected a value at line 1, column 1"),
        ("{\n \"é\": 1,\n \"é\" 2}", "not JSON: expected `:` at line 3, column 6"),
        (r#"[{"é":1,"b":2,"\u00e9":3}]"#, r#"duplicate name "\u00e9" at line 1, column 15"#),
    ] {
        assert_eq!(rejection(text), Rejection::malformed(message));
    }
    assert!(rejection(b"\xff\xfe{\0}\0").message.contains("expected UTF-8"));
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert_eq!(JsonMerge::validate(&key("k"), nested(DEPTH_MAX).as_bytes()), Ok(()));
    assert_eq!(rejection(nested(DEPTH_MAX + 1)).kind, RejectionKind::TooLarge);
    assert_eq!(rejection(r#"{"a":"#.repeat(100_000)).kind, RejectionKind::TooLarge);
    assert!(merge("", base("1"), "1", "{").starts_with("a sibling is invalid: not JSON"));
}

#[test]
fn a_result_that_no_keyspace_could_store_is_unresolved() {
    let half = |name: &str| format!(r#"{{"{name}":"{}"}}"#, "x".repeat(VALUE_BYTES_MAX / 2));
    assert!(merge("", Base::None, &half("a"), &half("b")).ends_with("the limit is 1048576"));
}

#[test]
fn a_bad_configuration_is_named_by_puts_and_merges() {
    for (config, problem) in [
        ("lost=union", "not JSON: expected a value at line 1, column 1"),
        ("[]", "expected an object"),
        (r#"{"/a":"max"}"#, r#"unknown member "/a""#),
        (r#"{"lost":true}"#, r#""lost" must be"#),
        (r#"{"rules":[]}"#, r#""rules" must be"#),
        (r#"{"rules":{"a":"max"}}"#, r#"at "a": a path begins with `/`"#),
        (r#"{"rules":{"/~":"max"}}"#, "write `~` as `~0`"),
        (r#"{"rules":{"/a":"sum"}}"#, r#"at "/a": unknown rule "sum"; expected latest, "#),
        (r#"{"rules":{"/a":"by-key:"}}"#, "unknown rule"),
        (r#"{"rules":{"/a":["max","min"]}}"#, r#""min" and an earlier rule"#),
    ] {
        let rejection = JsonMerge::validate(&configured(config), b"{}").unwrap_err();
        assert!(rejection.message.contains(problem), "{rejection:?}");
        assert_eq!(merge(config, Base::None, "1", "2"), rejection.message);
    }
}

#[test]
fn the_parser_accepts_what_serde_json_accepts() {
    let mut accepted = 0;
    let mut choices = Choices::new(&[]);
    for _ in 0..4000 {
        let mut text = generate::document(&choices.next().to_le_bytes()).into_bytes();
        let at = choices.below(text.len() as u64) as usize;
        let byte = *choices.pick(b"{}[]\",:\\ \n\x00\x1f\x7f\xff-+.01eEu/");
        match choices.below(4) {
            0 => text.truncate(at),
            1 => text.insert(at, byte),
            2 => text[at] = byte,
            _ => drop(text.remove(at)),
        }
        let is_json =
            str::from_utf8(&text).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
        let error = parse(&text).err();
        if !error.as_ref().is_some_and(|rejection| rejection.message.starts_with("duplicate")) {
            assert_eq!(error.is_none(), is_json, "{}", text.escape_ascii());
        }
        accepted += u32::from(is_json);
    }
    assert!((200..3800).contains(&accepted), "{accepted}");
}

/// The default rules with arrays as whole values, for values that are spelled alike.
fn model(base: Option<&Json>, earlier: Option<&Json>, later: Option<&Json>) -> Option<Json> {
    match (earlier, later) {
        _ if earlier == base => later.cloned(),
        _ if later == base => earlier.cloned(),
        (Some(Json::Object(one)), Some(Json::Object(other))) => {
            let member = |name: &String| {
                Some((
                    name.clone(),
                    model(base.and_then(|base| base.get(name)), one.get(name), other.get(name))?,
                ))
            };
            Some(Json::Object(one.keys().chain(other.keys()).filter_map(member).collect()))
        }
        _ => later.or(earlier).cloned(),
    }
}

#[test]
fn random_documents_merge_as_a_plain_model_does() {
    let read = |text: &str| serde_json::from_str::<Json>(text).unwrap();
    let rules: Vec<_> = (1..5).map(|depth| format!(r#""{}":"value""#, "/*".repeat(depth))).collect();
    let config = format!(r#"{{"rules":{{{}}}}}"#, rules.join(","));
    let mut choices = Choices::new(&[]);
    for _ in 0..300 {
        let texts = [0, 1, 2].map(|_| {
            // Enough shuffled members that matching them needs the sorted index.
            let mut members = vec![format!(r#""doc":{}"#, generate::document(&choices.next().to_le_bytes()))];
            for name in 0..40 {
                if choices.below(4) > 0 {
                    let at = choices.below(members.len() as u64) as usize;
                    members.insert(at, format!(r#""{name}":{}"#, json!({ "n": choices.below(2) })));
                }
            }
            format!("{{{}}}", members.join(",")).replace("1.0", "1")
        });
        let [old, earlier, later] = texts.each_ref().map(|text| read(text));
        let merged = merge(&config, base(&texts[0]), &texts[1], &texts[2]);
        assert!(parse(merged.as_bytes()).is_ok(), "{merged}");
        assert_eq!(Some(read(&merged)), model(Some(&old), Some(&earlier), Some(&later)), "{texts:?}");
    }
}

#[test]
fn laws_hold_for_generated_documents() {
    let documents: Vec<_> = (0..10).map(|seed| generate::document(&[seed])).collect();
    let documents: Vec<_> = documents.iter().map(String::as_bytes).collect();
    assert_eq!(laws::three_way::<JsonMerge>(&documents), Ok(()));
}

#[test]
fn overlapping_members_are_reported() {
    check(
        "'/hi':'max'",
        "{'a':5,'b':5} | {'a':6,'b':5} | {'a':5,'b':6} | {'a':6,'b':6} |
         {'a':5} | {'a':6} | {'a':6} | {'a':6} | =
         {'a':5} | {'a':6.0} | {'a':6,'b':1} | {'a':6,'b':1} | =/a
         {'a':5} | {'a':5.0} | {'a':5.0,'b':1} | {'a':5.0,'b':1} |
         {'a':5} | {} | {'b':1} | {'b':1} | =/a
         none | {'a':{'x':1}} | {'a':{'x':1},'b':1} | {'a':{'x':1},'b':1} | =/a
         {'a/~':5} | {'a/~':7} | {'a/~':6} | {'a/~':6} | !/a~1~0
         {'hi':5} | {'hi':7} | {'hi':6} | {'hi':7} | !/hi
         {'a':5} | {'a':6} | {} | {'a':6} | !/a
         {'a':5} | {'a':6} | | {'a':6} | !",
    );
    check("'':'set'", "[1,2] | [2,3] | [2,3,4] | [2,3,4] | =/1 =");
}

#[test]
fn concurrent_appends_all_stay() {
    check(
        "",
        "['milk'] | ['milk','a'] | ['milk','b'] | ['milk','a','b'] |
         [1] | [1,2] | [1,3] | [1,2,3] |
         [] | [1] | [2] | [1,2] |
         none | [1] | [2] | [1,2] |
         {} | {'a':[1]} | {'a':[2]} | {'a':[1,2]} |
         [0,1,0] | [0,1,0,1] | [0,1,0,0] | [0,1,0,1,0] |
         [] | [{'w':1,'n':1}] | [{'w':2,'n':1}] | [{'w':1,'n':1},{'w':2,'n':1}] |
         [] | [{'id':null,'n':1}] | [{'id':null,'n':2}] | [{'id':null,'n':1},{'id':null,'n':2}] |
         [] | [{'name':'a','n':1}] | [{'name':'a','n':2}] | [{'name':'a','n':1},{'name':'a','n':2}] | =",
    );
}

#[test]
fn equal_additions_count_once() {
    check(
        "",
        "[] | ['a','b','c'] | ['b'] | ['a','b','c'] | =/1
         [] | ['b'] | ['a','b','c'] | ['a','b','c'] | =/1
         [1] | [1,1,1] | [1,1] | [1,1,1] | =/1
         ['a'] | ['b','a'] | ['a','b'] | ['a','b'] | =/1
         ['a'] | ['b'] | ['a','b'] | ['b'] | =/0
         ['a','b'] | ['x'] | ['y','x'] | ['y','x'] | !/0 =/1 =
         [] | [{'id':1,'a':1,'n':1}] | [{'id':1,'n':2}] | [{'id':1,'a':1,'n':2}] | !/0/n =/0/id",
    );
}

#[test]
fn edits_of_elements_merge() {
    check(
        "",
        "['a','b'] | ['A','b'] | ['a','B'] | ['A','B'] |
         ['v1'] | ['v2'] | ['v3'] | ['v3'] | !/0
         ['a','b'] | ['b'] | ['b','c'] | ['b','c'] | =
         [0,1] | [1,1,7] | [0,2] | [1,2,7] |
         [{'n':0},{'n':0}] | [{'n':1},{'n':0}] | [{'n':0},{'n':1}] | [{'n':1},{'n':1}] |
         [5,0] | [6,0] | [5,0,6] | [6,0,6] |
         [{'a':0,'b':0}] | ['x',{'a':1,'b':0}] | [{'a':0,'b':1}] | ['x',{'a':1,'b':1}] | !/1
         [{'o':{'a':0,'b':0}}] | [{'o':{'a':1,'b':0}}] | [{'o':{'a':0,'b':1}}] | [{'o':{'a':1,'b':1}}] | !/0
         [{'id':1,'n':5}] | [{'id':1,'n':6}] | [{'id':1,'n':6},2] | [{'id':1,'n':6},2] | =/0
         [{'id':1,'n':0}] | [{'id':1,'n':1}] | [{'id':2,'n':0}] | [{'id':1,'n':1},{'id':2,'n':0}] | !/0",
    );
}

#[test]
fn tuples_stay_whole() {
    check("", "[[0,0]] | [[1,0]] | [[0,1]] | [[0,1]] | !/0");
    check("'':'sequence'", "[0,0] | [1,0] | [0,1] | [1,1] |");
    check("'':'value'", "['en','US'] | ['es','US'] | ['en','GB'] | ['en','GB'] | !");
}

#[test]
fn an_equal_removal_among_repeats_applies_once() {
    check(
        "'':'unresolved'",
        "['ada','ben','ben','cy'] | ['ada','ben','cy'] | ['dee','ben','cy'] | ['dee','ben','cy'] | =
         ['ada','ben','ben','cy'] | ['ada','ben','dee'] | ['ada','ben','cy'] | ['ada','ben','dee'] | =
         ['a',[1],[1],'b'] | ['a',[1],'b','c'] | ['x',[1],'b'] | ['x',[1],'b','c'] | =
         ['a','x','a'] | ['x','a'] | ['a','x'] | ['x'] |",
    );
}

#[test]
fn a_copy_that_matters_is_reported() {
    let rows = "['a','a'] | ['a'] | ['a','x','a']";
    check("", &format!("{rows} | ['a','x'] | !"));
    check(
        "'':'unresolved'",
        &format!("{rows} | conflict at '': the changes to the array can be read in several ways"),
    );
    check(
        "",
        "['a','b'] | ['x'] | ['a','y','b'] | ['x','y'] | !
         ['a','a','b'] | ['a','b'] | ['a','a','b','c'] | ['a','b','c'] |",
    );
}

#[test]
fn long_arrays_with_repeats_are_exact_or_reported() {
    let middle: String = (0..5000).map(|n| format!("'{n}',")).collect();
    let versions = [
        ("'a','b','b',", "'b','b','c'"),
        ("'a','b',", "'b','d'"),
        ("'x','b',", "'b','c'"),
        ("'x','b',", "'b','d'"),
    ];
    check("", &format!("{} | =", versions.map(|(head, tail)| format!("[{head}{middle}{tail}]")).join("|")));

    // These have too many readings to weigh.
    let mut choices = Choices::new(&[]);
    let [old, earlier, later] =
        [300, 301, 302].map(|length| format!("{:?}", Vec::from_iter((0..length).map(|_| choices.below(4)))));
    assert!(merge("", base(old), &earlier, &later).starts_with('['));
    assert_eq!(reported().split(' ').next(), Some("!"));
}

#[test]
fn slots_stay_in_place() {
    check(
        "",
        "['ada',null,null,null] | [null,null,null,'ada'] | ['ada',null,'ben',null] | [null,null,'ben','ada'] | !
         ['on','off','on','on'] | ['on','on','off','on'] | ['on','off','on','off'] | ['on','on','off','off'] | !
         [{'id':1},null,null] | [null,null,{'id':1}] | [{'id':1},{'id':2},null] | [null,{'id':2},{'id':1}] | !
         [null,null,null] | ['ada',null,null] | [null,null,'ada'] | ['ada',null,'ada'] |
         ['on','off','on'] | ['off','off','on'] | ['on','on','on'] | ['off','on','on'] |
         [[null],[null]] | [['x'],[null]] | [[null],['o']] | [['x'],['o']] |
         [null,null] | ['ada',null] | ['ben',null] | ['ben',null] | !/0
         ['ada',null,null] | [null,'ada',null] | [null,null,'ada'] | [null,'ada','ada'] | ! =/0",
    );
    check("", "['a','a','b','c'] | ['a','b','c','d'] | ['a','a','b','x'] | ['a','b','x','d'] | !");
    check("'':'sequence'", "['a','a','b','c'] | ['a','b','c','d'] | ['a','a','b','x'] | ['a','b','x','d'] |");
}

#[test]
fn ids_are_known_under_their_usual_names() {
    let rows = "[{#:'u1','name':'Sam','role':'viewer'}] | [{#:'u2','name':'Sam','role':'viewer'}] | [{#:'u1','name':'Sam','role':'owner'}] | [{#:'u1','name':'Sam','role':'owner'},{#:'u2','name':'Sam','role':'viewer'}] | !/0
        [{#:'u1','name':'Sam'}] | [{#:'u1','name':'Kim'}] | [{#:'u1','name':'Lee'}] | [{#:'u1','name':'Lee'}] | !/0/name
        {'x':[{#:'u1'}]} | {'y':[{#:'u1'}]} | {'x':[{#:'u1','n':1}]} | {'y':[{#:'u1','n':1}]} |";
    for name in ["id", "_id", "Id", "ID", "@id", "uuid", "UUID", "guid", "ulid"] {
        check("", &rows.replace('#', &format!("'{name}'")));
    }
    check("", &rows.replace("#:'u1'", "'_id':{'$oid':1}").replace("#:'u2'", "'_id':{'$oid':2}"));
    for name in ["'key'", "'_key'", "'Key'"] {
        check("", &rows.rsplit_once('\n').unwrap().0.replace('#', name));
    }
}

#[test]
fn a_wrapped_id_is_followed() {
    let row = "{'c':[#],'d':[],'e':[]} | {'c':[],'d':[#],'e':[]} | {'c':[],'d':[],'e':[#]} | {'c':[],'d':[],'e':[#]} | !/e/0";
    check("", &row.replace('#', "{'_id':{'$oid':'65a1'},'text':'Pack'}"));
}

#[test]
fn a_member_that_may_name_an_owner_unites_nothing() {
    let rows = "[{'name':'a',#:7,'mode':'600'}] | [{'name':'b',#:7,'mode':'600'}] | [{'name':'a',#:7,'mode':'666'}] | [{'name':'a',#:7,'mode':'666'},{'name':'b',#:7,'mode':'600'}] | !/0
        [] | [{#:'bo','text':'one'}] | [{#:'bo','image':'x'}] | [{#:'bo','text':'one'},{#:'bo','image':'x'}] |
        [] | [{#:'bo','text':'one'}] | [{#:'bo','text':'two'}] | [{#:'bo','text':'one'},{#:'bo','text':'two'}] |
        [{#:7,'name':'a'},{#:7,'name':'b'}] | [{#:7,'name':'a','x':1},{#:7,'name':'b'}] | [{#:7,'name':'a','y':1},{#:7,'name':'b'}] | [{#:7,'name':'a','x':1,'y':1},{#:7,'name':'b'}] |
        [{#:1,'name':'Sam'}] | [{#:2,'name':'Sam'}] | [{#:1,'name':'Sam','n':1}] | [{#:2,'name':'Sam','n':1}] | !/0
        [{#:1,'name':'Sam'},null,null] | [{#:2,'name':'Sam'},null,null] | [{#:1,'name':'Sam','n':1},null,null] | [{#:2,'name':'Sam','n':1},null,null] | !/0
        [{#:1,'a':1,'b':1}] | [{#:1,'a':2,'b':2}] | [{#:1,'a':3,'b':3}] | [{#:1,'a':2,'b':2},{#:1,'a':3,'b':3}] | ! =";
    for name in ["uid", "objectId", "object_id", "identifier", "pk", "oid", "rowid", "userid", "userId"] {
        check("", &rows.replace('#', &format!("'{name}'")));
    }
}

#[test]
fn unsaved_records_stay_apart() {
    for id in ["'ID':0", "'_id':''", "'uuid':null", "'_key':''"] {
        check("", &"[] | [{#,'a':1}] | [{#,'a':2}] | [{#,'a':1},{#,'a':2}] |".replace('#', id));
    }
}

#[test]
fn seats_need_no_repeat() {
    let rows = "[_,A,B,C] | [_,E,D,C] | [F,A,B,_] | [F,E,D,_] |
        [A,_] | [A,B] | [A,C] | [A,C] | !/1
        [A,_,_] | [A,B,_] | [A,C,_] | [A,C,_] | !/1
        [A,_] | [B,_] | [A,C] | [B,C] |";
    let rows = "ABCDEF"
        .chars()
        .fold(rows.to_owned(), |rows, it| rows.replace(it, &format!("{{'id':'{it}','{it}':1}}")));
    for free in ["null", "''", "{}"] {
        check("", &rows.replace('_', free));
    }
}

#[test]
fn a_removed_element_in_another_seat_is_reported() {
    check("", "[null,'ada'] | ['ada','x'] | [null,'x'] | ['ada','x'] | ! =/1");
    check("", "[null,{'id':1}] | [{'id':1},'x'] | [null,'x'] | [{'id':1},'x'] | ! =/1");
}

#[test]
fn a_shift_may_be_a_change_of_slots() {
    check(
        "",
        "['a','b','c'] | ['b','c','d'] | ['a','x','c'] | ['x','c','d'] | !
         ['a','b','c'] | ['b','a','c'] | ['a','x','c'] | ['x','a','c'] | !
         ['a','b','c','d','e'] | ['b','c','d','e','f'] | ['a','b','x','d','e'] | ['b','x','d','e','f'] | !
         ['a','b','c','d','e'] | ['b','c','d','e','a'] | ['a','b','x','d','e'] | ['b','x','d','e','a'] | !
         ['a','b','c','d','e'] | ['b','c','d','e','f'] | ['a','b','d','c','e'] | ['b','d','c','e','f'] | !",
    );
    check("'':'sequence'", "['a','b','c'] | ['b','c','d'] | ['a','x','c'] | ['x','c','d'] |");
}

#[test]
fn seats_need_no_free_one() {
    let rows = |rows: &str| {
        "ABCDEF".chars().fold(rows.to_owned(), |rows, it| rows.replace(it, &format!("{{'id':'{it}'}}")))
    };
    check(
        "",
        &rows(
            "[A,B,C] | [A,D,C] | [A,E,C] | [A,D,E,C] | ! =
             [A,B,C,D] | [C,B,A,D] | [A,E,C,D] | [C,E,A,D] | =
             [A,B,C,D] | [B,C,D,A] | [A,B,E,D] | [B,E,D,A] | !
             [A,B,C] | [D,B,C] | [A,E,C] | [D,E,C] |",
        ),
    );
    for rule in ["'':'sequence'", "'':'by-key:id'"] {
        check(rule, &rows("[A,B,C] | [B,C,D] | [A,C,E] | [C,D,E] |"));
    }
}

#[test]
fn a_member_that_may_be_an_id_makes_a_label_a_guess() {
    check(
        "",
        "[{'userId':1,'name':'Sam'}] | [{'userId':2,'name':'Sam'}] | [{'userId':1,'name':'Sam','n':1}] | [{'userId':2,'name':'Sam','n':1}] | !/0
         [{'user_id':1,'name':'Sam'}] | [{'user_id':1,'name':'Kim'}] | [{'user_id':1,'name':'Lee'}] | [{'user_id':1,'name':'Kim'},{'user_id':1,'name':'Lee'}] | ! =
         [{'id':1,'uuid':'a'}] | [{'id':1,'uuid':'b'}] | [{'id':1,'uuid':'a','n':1}] | [{'id':1,'uuid':'b','n':1}] | !/0
         [{'id':1,'userId':1}] | [{'id':1,'userId':2}] | [{'id':1,'userId':1,'n':1}] | [{'id':1,'userId':2,'n':1}] |
         [{'name':'a','paid':1}] | [{'name':'a','paid':2}] | [{'name':'a','paid':1,'n':1}] | [{'name':'a','paid':2,'n':1}] |",
    );
}

#[test]
fn a_union_never_picks_between_values() {
    let union =
        |earlier, later| merge(r#"{"lost":"union","rules":{"/s":"set"}}"#, Base::Lost, earlier, later);
    let conflict = r#"conflict at "/a": the values differ, and the common ancestor is lost"#;
    assert_eq!(union(r#"{"a":1}"#, r#"{"a":0,"b":1}"#), conflict);
    assert_eq!(union(r#"{"a":["new"]}"#, r#"{"a":["old"]}"#), conflict);
    assert_eq!(union(r#"{"s":[1]}"#, r#"{"s":[2],"b":1}"#), r#"{"s":[1,2],"b":1}"#);
    assert_eq!(reported(), "!/s/0 !/s/1 !/b");
}

#[test]
fn random_list_edits_apply_or_are_reported() {
    let mut exact = 0;
    let mut choices = Choices::new(&[]);
    for _ in 0..3000 {
        let old: Vec<u64> = (0..8).collect();
        let mut sides = [old.clone(), old.clone()];
        for step in 0..2 + choices.below(5) {
            let side = &mut sides[step as usize % 2];
            let at = choices.below(side.len() as u64) as usize;
            match choices.below(3) {
                0 => side.insert(at, 10 + step),
                1 => _ = side.remove(at),
                _ => {
                    let moved = side.remove(at);
                    side.insert(choices.below(side.len() as u64 + 1) as usize, moved);
                }
            }
        }
        let [one, other] = &sides;
        let [text, earlier, later] = [&old, one, other].map(|list| format!("{list:?}"));
        let merged = merge(r#"{"rules":{"":"sequence"}}"#, base(text), &earlier, &later);
        let mut merged: Vec<u64> = serde_json::from_str(&merged).unwrap();
        if reported().contains('!') {
            continue;
        }
        exact += 1;
        // If one side moved nothing, two elements have changed places exactly if they did so on the other.
        let is_in_order = sides.iter().any(|side| side.iter().filter(|n| old.contains(n)).is_sorted());
        let kept: Vec<_> = merged.iter().filter(|n| is_in_order && old.contains(n)).collect();
        for pair in kept.windows(2) {
            let (low, high) = (pair[0].min(pair[1]), pair[0].max(pair[1]));
            let swaps = |list: &Vec<u64>| list.iter().find(|n| [low, high].contains(n)) == Some(high);
            assert_eq!(swaps(&merged), sides.iter().any(swaps), "{earlier} {later} {merged:?}");
        }
        let holders = |n| sides.iter().filter(|side| side.contains(&n)).count();
        let expected: Vec<_> = (0..20).filter(|&n| holders(n) > usize::from(old.contains(&n))).collect();
        merged.sort_unstable();
        assert_eq!(merged, expected, "{earlier} {later}");
    }
    assert!(exact > 2000, "{exact}");
}
