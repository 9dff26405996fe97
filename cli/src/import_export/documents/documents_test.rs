//! Tests the lines and cells that documents become.

use super::{
    DocumentArgs, document,
    formula::could_run,
    keys::KeyFields,
    table::{COLUMNS_MAX, Table},
};
use crate::{failure::describe, import_export::target::Target};
use indicatif::ProgressBar;

/// Returns the table, the number of escaped cells, and the codes of the documents that failed.
fn table_of(documents: &[&str], args: &DocumentArgs) -> (String, u64, Vec<&'static str>) {
    let keyed = Vec::from_iter(documents.iter().map(|document| (&b"k"[..], *document)));
    table_with(&keyed, [None, None], args)
}

fn table_with(
    documents: &[(&[u8], &str)],
    missing: [Option<&str>; 2],
    args: &DocumentArgs,
) -> (String, u64, Vec<&'static str>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out.csv");
    let mut target = Target::open(&path, false).unwrap();
    let mut table = Table::new(target.temporary_directory()).unwrap();
    let mut failed = Vec::new();
    for (key, document) in documents {
        match table.row(document) {
            Ok(row) => table.push(key, &row).unwrap(),
            Err(error) => failed.push(describe(&error).code),
        }
    }
    let escaped = table.write(&mut target, missing, args, &ProgressBar::hidden()).unwrap();
    target.finish().unwrap();
    (std::fs::read_to_string(path).unwrap(), escaped, failed)
}

/// Returns the line of NDJSON, or the code of the failure.
fn line(key: &[u8], value: &[u8], args: &DocumentArgs) -> String {
    match document::new(key, value, args) {
        Ok(document) => document,
        Err(error) => describe(&error).code.to_owned(),
    }
}

#[test]
fn every_field_gets_a_column() {
    let documents =
        [r#"{"z":"Zo\u00eb","a":-1.50}"#, r#"{"n":{"b":[1e999]},"a":null,"z":"x\ny"}"#, "true", "{}"];
    let expected =
        "\u{feff}z,a,n,value\r\nZoë,-1.50,,\r\n\"x\ny\",,\"{\"\"b\"\":[1e999]}\",\r\n,,,true\r\n,,,\r\n";
    assert_eq!(table_of(&documents, &DocumentArgs::default()), (expected.to_owned(), 0, vec![]));
    assert_eq!(table_of(&[], &DocumentArgs::default()).0, "");
}

#[test]
fn a_failed_document_adds_no_column() {
    let fields = Vec::from_iter((0..COLUMNS_MAX).map(|index| format!("\"{index}\":0")));
    let wide = format!("{{{}}}", fields.join(","));
    let (text, _, failed) = table_of(&[r#"{"a":""}"#, r#"{"b":1,"b":2}"#, &wide], &DocumentArgs::default());
    assert_eq!(text, "\u{feff}a\r\n\"\"\r\n");
    assert_eq!(failed, ["invalid_record", "too_large"]);
}

#[test]
fn formulas_are_escaped_unless_exact() {
    let documents = [r#"{"=A2":"=1+1","b":"a;=1"}"#];
    let escaped = "\u{feff}'=A2,b\r\n'=1+1,\"a;=1\"\r\n";
    assert_eq!(table_of(&documents, &DocumentArgs::default()), (escaped.to_owned(), 2, vec![]));
    let exact = DocumentArgs { exact: true, no_bom: true, delimiter: Some(';'), ..DocumentArgs::default() };
    assert_eq!(table_of(&documents, &exact), ("=A2;b\r\n=1+1;\"a;=1\"\r\n".to_owned(), 0, vec![]));
}

#[test]
fn only_formulas_could_run() {
    for cell in ["=1", "+A1", "-1+1", "@SUM(1)", " =1", "\t=1", "\0=1", "-E5", "--1", "-inf", "＝1"] {
        assert!(could_run(cell), "{cell:?}");
    }
    for cell in ["", "-", " - ", "--", "+/-", "=", "-5", "+.5", "-1,5E-3", "-$1,200.50", "-3 %", "a=1", "'=1"]
    {
        assert!(!could_run(cell), "{cell:?}");
    }
}

#[test]
fn a_value_is_one_line_or_fails() {
    let args = DocumentArgs::default();
    assert_eq!(line(b"k", b"{\r\n \"z\": 1.10,\n \"a\": \"x y\"\n}\n", &args), r#"{"z":1.10,"a":"x y"}"#);
    assert_eq!(line(b"k", b"\xef\xbb\xbf[1, 2]", &args), "[1,2]");
    for value in [&b""[..], b"text", b"\xff", b"{} {}"] {
        assert_eq!(line(b"k", value, &args), "not_json");
    }
}

#[test]
fn keys_are_added_on_request() {
    let args = DocumentArgs {
        key_field: Some("k".into()),
        sort_key_field: Some("s".into()),
        ..DocumentArgs::default()
    };
    let key = merganser_client::key("ada", "7").unwrap();
    assert_eq!(line(&key, b"[1]", &args), r#"{"k":"ada","s":"7","value":[1]}"#);
    assert_eq!(line(&key, br#"{"s":7}"#, &args), r#"{"k":"ada","s":7}"#);
    assert_eq!(line(&key, br#"{"k":"bob"}"#, &args), "field_exists");
    assert_eq!(line(b"\xff", b"{}", &args), r#"{"k_hex":"ff","s":""}"#);
}

#[test]
fn keys_are_added_unless_one_field_holds_them_all() {
    let table = |documents: &[(&[u8], &str)], no_keys| {
        let args = DocumentArgs { no_bom: true, no_keys, ..DocumentArgs::default() };
        let mut fields = KeyFields::new(&args);
        documents.iter().for_each(|(key, document)| fields.observe(key, document));
        table_with(documents, fields.missing(), &args).0.replace("\r\n", " ")
    };
    let sorted = merganser_client::key("ada", "007").unwrap();
    let (ada, bob) = ((&sorted[..], r#"{"id":"ada","n":7}"#), (&b"bob"[..], r#"{"id":"bob","n":9}"#));
    assert_eq!(table(&[ada], false), "id,n ada,7 ");
    assert_eq!(table(&[ada, bob], false), "_sort_key,id,n 007,ada,7 ,bob,9 ");
    assert_eq!(table(&[bob, ada], false), "_sort_key,id,n ,bob,9 007,ada,7 ");
    assert_eq!(table(&[(b"\xff", "7")], false), "_key,_key_hex,value ,ff,7 ");
    assert!(table(&[(b"ada", r#"{"by":{"id":"ada"}}"#)], false).starts_with("by "));
    assert_eq!(table(&[(&sorted, r#"{"id":"ada","n":70}"#)], false), "_sort_key,id,n 007,ada,70 ");
    let by_chance: [(&[u8], &str); 2] = [(b"1", r#"{"a":1,"b":5}"#), (b"2", r#"{"a":5,"b":2}"#)];
    assert_eq!(table(&by_chance, false), "_key,a,b 1,1,5 2,5,2 ");
    assert_eq!(table(&by_chance, true), "a,b 1,5 5,2 ");
    assert_eq!(table(&[(b"007", "7")], false), "_key,value 007,7 ");
    assert_eq!(table(&[(b"a", r#"{"_key":"x"}"#), (b"\xff", "{}")], false), "_key_,_key_hex,_key a,,x ,ff, ");
}

#[test]
fn a_line_gets_its_key_under_an_unused_name() {
    assert_eq!(document::unused_name("_key", &["7", r#"{"a":{"_key":1}}"#]), "_key");
    assert_eq!(document::unused_name("_key", &[r#"{"_key_":1}"#, r#"{"_key":"x"}"#]), "_key__");
}
