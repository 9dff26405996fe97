use super::*;

/// Returns the result, or the path of a refusal after `!`. `BIG` is a number that a float rounds to `NEAR`.
fn rewritten(sources: &[[&str; 2]], edited: &str) -> String {
    let spell = |text: &str| {
        text.replace('\'', "\"").replace("BIG", "12345678901234567.89").replace("NEAR", "12345678901234568")
    };
    let texts = Vec::from_iter(sources.iter().map(|source| source.map(spell)));
    let sources = Vec::from_iter(
        texts
            .iter()
            .map(|[stored, encoded]| Source { stored: stored.as_bytes(), encoded: encoded.as_bytes() }),
    );
    let omitted = Omitted { fields: &["Done".into(), "size".into()], objects: &["size".into()] };
    match rewrite(&sources, spell(edited).as_bytes(), omitted) {
        Ok(text) => String::from_utf8(text)
            .unwrap()
            .replace('"', "'")
            .replace("12345678901234567.89", "BIG")
            .replace("12345678901234568", "NEAR"),
        Err(Error::Ambiguous { path }) => format!("!{path}"),
        Err(error) => error.to_string(),
    }
}

/// Each row has the stored text, its encoding, the encoding after the edit, and the result.
#[track_caller]
fn check(rows: &[[&str; 4]]) {
    for &[stored, encoded, edited, expected] in rows {
        assert_eq!(rewritten(&[[stored, encoded]], edited), expected, "{stored} edited to {edited}");
    }
}

#[test]
fn spelling_and_whitespace_stay() {
    check(&[
        [
            "{ 'b': 1.50, 'a': 1 }\n",
            "{'a':1,'b':1.5}",
            "{'a':2,'b':1.5,'c':[]}",
            "{ 'b': 1.50, 'a': 2, 'c': [] }\n",
        ],
        ["\u{feff}[\n  1E3\n]", "[1000]", "[7,1000]", "\u{feff}[\n  7,\n  1E3\n]"],
        ["[1.0, 2.0, 3.0]", "[1,2,3]", "[3,1]", "[3.0, 1.0]"],
        ["{'a': [ ]}", "{'a':[]}", "{'a':[1,2]}", "{'a': [1,2]}"],
        [r"{'\u0061':'\u00e9','n':1}", "{'a':'é','n':1}", "{'a':'é','n':2}", r"{'\u0061':'\u00e9','n':2}"],
        [
            r"{'s':'cut \ud83d','n':1}",
            "{'s':'cut \u{fffd}','n':1}",
            "{'s':'cut \u{fffd}','n':2}",
            r"{'s':'cut \ud83d','n':2}",
        ],
        ["[1e400,-0]", "[1e999,0]", "[1e999,0,1]", "[1e400,-0,1]"],
        ["{'b': 1, 'a': 2}", "{'b':1,'a':2}", "{'a':2,'b':1}", "{'a': 2, 'b': 1}"],
        ["{'a': 1}", "{'a':1}", "[1]", "[1]"],
    ]);
}

#[test]
fn numbers_keep_their_digits_when_they_move() {
    check(&[
        [
            "{'open':[{'id':'a','sum':BIG}],'paid':[]}",
            "{'open':[{'id':'a','sum':NEAR}],'paid':[]}",
            "{'open':[],'paid':[{'id':'a','sum':NEAR}]}",
            "{'open':[],'paid':[{'id':'a','sum':BIG}]}",
        ],
        [
            "{'a':[{'n':1,'sum':BIG}]}",
            "{'a':[{'n':1,'sum':NEAR}]}",
            "{'b':{'n':2,'sum':NEAR}}",
            "{'b':{'n':2,'sum':BIG}}",
        ],
        ["{'a':BIG}", "{'a':NEAR}", "{'a':NEAR,'b':NEAR}", "{'a':BIG,'b':BIG}"],
        [
            "{'a':0.10000000000000001,'b':2}",
            "{'a':0.1,'b':2}",
            "{'a':2,'b':0.1}",
            "{'a':2,'b':0.10000000000000001}",
        ],
        ["{'a':[1.0,2.0],'b':[]}", "{'a':[1,2],'b':[]}", "{'a':[],'b':[1,2]}", "{'a':[],'b':[1.0,2.0]}"],
        ["{'a':1e400}", "{'a':1e999}", "{'a':1e999,'b':1e999}", "{'a':1e400,'b':1e400}"],
        // These values are equal only by chance.
        ["{'a':0.10000000000000001}", "{'a':0.1}", "{'a':0.1,'b':0.1}", "{'a':0.10000000000000001,'b':0.1}"],
        ["{'a':1.0,'count':0}", "{'a':1,'count':0}", "{'a':2,'count':1}", "{'a':2,'count':1}"],
        // Two numbers round alike.
        [
            "[{'n':1,'x':BIG},{'n':2,'x':NEAR}]",
            "[{'n':1,'x':NEAR},{'n':2,'x':NEAR}]",
            "[{'n':2,'x':NEAR},{'n':1,'x':NEAR}]",
            "[{'n':2,'x':NEAR},{'n':1,'x':BIG}]",
        ],
        ["[BIG,NEAR]", "[NEAR,NEAR]", "[NEAR]", "!"],
        ["{'a':BIG,'b':NEAR}", "{'a':NEAR,'b':NEAR}", "{'c':NEAR}", "!/a"],
    ]);
}

#[test]
fn nulls_and_missing_fields_stay() {
    check(&[
        [
            "[{'id':'a','price':null},{'id':'b'}]",
            "[{'id':'a','price':0},{'id':'b','price':0}]",
            "[{'id':'a','price':0},{'id':'b','price':0},{'id':'c','price':0}]",
            "[{'id':'a','price':null},{'id':'b'},{'id':'c','price':0}]",
        ],
        [
            "[{'sku':'B','n':2,'done':null}]",
            "[{'sku':'B','n':2}]",
            "[{'sku':'B','n':3},{'sku':'D','n':7}]",
            "[{'sku':'B','n':3,'done':null},{'sku':'D','n':7}]",
        ],
        ["{'a':null}", "{'a':0,'b':0}", "{'a':1,'b':2}", "{'a':1,'b':2}"],
        ["{'a':null,'b':2}", "{'a':0,'b':2}", "{'a':2,'b':0}", "!/a"],
        ["{'done':false,'x':1}", "{}", "{'Done':true}", "{'done':true,'x':1}"],
    ]);
}

#[test]
fn unknown_fields_stay_with_their_object() {
    check(&[
        [
            "[{'id':'u1','name':'Ada','admin':true}]",
            "[{'ID':'u1','Name':'Ada'}]",
            "[{'ID':'u2','Name':'Ben'}]",
            "[{'ID':'u2','Name':'Ben'}]",
        ],
        [
            "[{'_id':1,'n':1,'x':1}]",
            "[{'_id':1,'n':1}]",
            "[{'_id':2,'n':2},{'_id':1,'n':3}]",
            "[{'_id':2,'n':2},{'_id':1,'n':3,'x':1}]",
        ],
        [
            "{'a':[{'id':1,'n':1,'x':1}]}",
            "{'a':[{'id':1,'n':1}]}",
            "{'b':[{'id':1,'n':2}]}",
            "{'b':[{'id':1,'n':2,'x':1}]}",
        ],
        ["{'a':[{'n':1,'x':1}]}", "{'a':[{'n':1}]}", "{'b':{'n':1}}", "{'b':{'n':1,'x':1}}"],
        [
            "{'a':{'m':1,'n':2,'x':1},'b':{'m':3,'n':4}}",
            "{'a':{'m':1,'n':2},'b':{'m':3,'n':4}}",
            "{'a':{'m':3,'n':4},'b':{'m':1,'n':2}}",
            "{'a':{'m':3,'n':4},'b':{'m':1,'n':2,'x':1}}",
        ],
        [
            "{'users':[{'id':1,'name':'Ada','x':1}]}",
            "{'users':[{'id':1,'name':'Ada'}]}",
            "{'posts':[{'id':1,'text':'Hi'}]}",
            "{'posts':[{'id':1,'text':'Hi'}]}",
        ],
        [
            "[{'t':'a','n':1,'c':[1],'x':1}]",
            "[{'t':'a','n':1,'c':[1]}]",
            "[{'t':'a','n':2,'c':[1,2]}]",
            "[{'t':'a','n':2,'c':[1,2],'x':1}]",
        ],
        ["[{'n':1,'done':false}]", "[{'n':1}]", "[{'n':2},{'n':3}]", "[{'n':2},{'n':3}]"],
    ]);
}

#[test]
fn an_edit_with_two_readings_is_refused() {
    check(&[
        ["{'a':[{'n':1,'x':1}]}", "{'a':[{'n':1}]}", "{'b':[{'n':2}]}", "!/a/0"],
        ["[{'name':'Ada','admin':true}]", "[{'name':'Ada'}]", "[{'name':'Ben'}]", "!/0"],
        ["[{'userId':1,'n':1,'admin':true}]", "[{'userId':1,'n':1}]", "[{'userId':2,'n':1}]", "!/0"],
        ["[{'id':1,'n':1,'x':1}]", "[{'id':1,'n':1}]", "[{'id':2,'n':1}]", "!/0"],
        ["[{'n':1,'x':1},{'n':1,'x':2}]", "[{'n':1},{'n':1}]", "[{'n':1}]", "!"],
        ["{'a':'dim','b':'on'}", "{'a':'off','b':'on'}", "{'a':'off','b':'off'}", "!/a"],
        ["{'size':{'w':1,'x':1}}", "{'size':{'w':1}}", "{}", "!/size"],
        ["{'size':{'w':0,'x':1}}", "{}", "{'size':{'w':1}}", "!"],
        ["{'done':'maybe','next':'yes'}", "{'next':'yes'}", "{'Done':'yes'}", "!"],
        [
            "{'a':{'m':1,'n':2,'x':1},'b':{'m':3,'n':4,'x':2}}",
            "{'a':{'m':1,'n':2},'b':{'m':3,'n':4}}",
            "{'b':{'m':1,'n':4}}",
            "!/a",
        ],
        [
            "{'a':{'id':1,'m':1,'n':2,'x':1},'b':{'id':1,'m':3,'n':4}}",
            "{'a':{'id':1,'m':1,'n':2},'b':{'id':1,'m':3,'n':4}}",
            "{'b':{'id':1,'m':1,'n':4}}",
            "!/a",
        ],
        [
            "{'a':{'n':1,'x':BIG},'b':{'n':2,'x':NEAR}}",
            "{'a':{'n':1,'x':NEAR},'b':{'n':2,'x':NEAR}}",
            "{'a':{'n':2,'x':NEAR},'b':{'n':2,'x':NEAR}}",
            "!/a",
        ],
        [
            "{'a':{'m':0,'n':1,'x':1},'b':{'m':2,'n':3}}",
            "{'a':{'m':0,'n':1},'b':{'m':2,'n':3}}",
            "{'a':{'m':0,'n':1},'b':{'m':0,'n':1}}",
            "!/a",
        ],
        ["[{'sku':'B','n':2,'x':1}]", "[{'sku':'B','n':2}]", "[{'sku':'D','n':7}]", "!/0"],
        [
            "[{'mail':'a','n':1,'on':true,'admin':true}]",
            "[{'mail':'a','n':1,'on':true}]",
            "[{'mail':'b','n':2,'on':true}]",
            "!/0",
        ],
        [
            "[[{'t':'a','s':1,'x':1}],[]]",
            "[[{'t':'a','s':1}],[]]",
            "[[{'t':'b','s':1}],[{'t':'a','s':2}]]",
            "!/0/0",
        ],
        ["[['a',null,1]]", "[['a',0,1]]", "[['a',0,9],['b',2,2]]", "!/0/1"],
        ["{'Name':'a'}", "{'name':'a'}", "{'name':'a','Name':'b'}", "!"],
        ["{'Name':'a','name':'b'}", "{'Name':'b'}", "{'Name':'c'}", "!"],
    ]);
}

#[test]
fn a_decoder_may_sort_but_not_filter_an_edited_array() {
    check(&[
        ["['c','a','b']", "['a','b','c']", "['b','c']", "['b','c']"],
        ["[{'id':2,'x':2},{'id':1,'x':1}]", "[{'id':1},{'id':2}]", "[{'id':2}]", "!"],
        [
            "[{'n':2,'a':BIG,'b':null},{'n':1}]",
            "[{'N':1},{'N':2,'A':NEAR}]",
            "[{'N':2,'A':NEAR}]",
            "[{'n':2,'a':BIG,'b':null}]",
        ],
        ["[{'a':1},{'b':2}]", "[{'b':2},{'a':1}]", "[{'b':2}]", "[{'b':2}]"],
        ["[{'n':2,'x':2},{'n':1,'x':1}]", "[{'n':1},{'n':2}]", "[{'n':2}]", "!"],
        ["{'a':[1,-1],'n':1}", "{'a':[1],'n':1}", "{'a':[1],'n':2}", "{'a':[1,-1],'n':2}"],
        ["{'a':[1,-1],'n':1}", "{'a':[1],'n':1}", "{'a':[1,2],'n':1}", "!/a"],
    ]);
}

#[test]
fn a_resolution_keeps_what_each_sibling_stored() {
    let siblings =
        [["{'n':1,'x':1,'a':BIG}", "{'n':1,'a':NEAR}"], ["{'n':2,'x':2,'y':2,'b':1.50}", "{'n':2,'b':1.5}"]];
    assert_eq!(rewritten(&siblings, "{'n':3,'a':NEAR,'b':1.5}"), "{'n':3,'x':1,'a':BIG,'y':2,'b':1.50}");
    assert_eq!(rewritten(&siblings, "{'n':2,'b':1.5}"), "{'n':2,'x':2,'y':2,'b':1.50}");
}

#[test]
fn a_resolution_gives_no_object_the_data_of_another() {
    let ada = ["[{'mail':'ada','admin':true}]", "[{'mail':'ada'}]"];
    let ben = ["[{'mail':'ben','x':1}]", "[{'mail':'ben'}]"];
    assert_eq!(rewritten(&[ada, ben], "[{'mail':'ben'}]"), ben[0]);
    assert_eq!(rewritten(&[ada, ben], "[{'mail':'ben','n':1}]"), "[{'mail':'ben','x':1,'n':1}]");
    assert_eq!(
        rewritten(&[ada, ben], "[{'mail':'ben'},{'mail':'ada'}]"),
        "[{'mail':'ben','x':1},{'mail':'ada','admin':true}]"
    );
    assert_eq!(
        rewritten(&[["{'id':1,'admin':true}", "{'id':1}"], ["{'id':2}", "{'id':2}"]], "{'id':2}"),
        "{'id':2}"
    );
    let sums = [["{'v':1,'sum':BIG}", "{'v':1,'sum':NEAR}"], ["{'v':2,'sum':NEAR}", "{'v':2,'sum':NEAR}"]];
    assert_eq!(rewritten(&sums, "{'v':2,'sum':NEAR}"), "{'v':2,'sum':NEAR}");
    assert_eq!(rewritten(&sums, "{'v':3,'sum':NEAR}"), "!/sum");
}

#[test]
fn work_is_bounded() {
    let nested = |inner| format!("{}{inner}{}", "[".repeat(100), "]".repeat(100));
    let swapped =
        [nested("{'p':1,'q':1.00000000000000000001}"), nested("{'p':1.00000000000000000001,'q':1}")];
    assert!(rewritten(&[[&swapped[0], &swapped[1]]], "0").contains("too much work"));
    assert_eq!(rewritten(&[[&nested("1.0"), &nested("1")]], &nested("1,2")), nested("1.0,2"));
    let large = format!("{{'x':[{{'id':1,'{}':1}}]}}", "n".repeat(200_000));
    let copies = format!("{{'y':[{}0]}}", "{'id':1},".repeat(10_000));
    assert!(rewritten(&[[&format!("{large} "), &large]], &copies).contains("too much work"));
}

#[test]
fn invalid_input_names_its_cause() {
    assert!(rewritten(&[["{'a':1,'a':2}", "{'a':2}"]], "{}").contains("duplicate name"));
    assert!(rewritten(&[["[ ]", "[]"]], "[").contains("the edited document is invalid"));
    assert!(rewritten(&[["[ ]", "[]"]], &"[".repeat(200)).contains("128 levels"));
    let padded = format!("[1,{}2]", " ".repeat(100_000));
    assert!(
        rewritten(&[[&padded, "[1,2]"]], &format!("[{}3]", "3,".repeat(1_000))).contains("too much work")
    );
}

#[test]
fn every_element_of_a_large_array_can_change() {
    let array = |element: &dyn Fn(usize) -> String| {
        format!("[{}]", Vec::from_iter((0..20_000).map(element)).join(","))
    };
    let known = |count| array(&|n| format!("{{'t':'t{n}','on':true,'n':{}}}", n % 3 + count));
    let stored = |count| array(&|n| format!("{{'t':'t{n}','on':true,'n':{},'x':{n}}}", n % 3 + count));
    assert!(rewritten(&[[&stored(0), &known(0)]], &known(1)) == stored(1));
}
