//! Tests what each format's reader makes of an input, without a cluster.

use super::*;
use crate::{
    failure::describe,
    import_export::{jsonl::Record, load::Parsed},
    key,
};
use clap::Parser;
use std::io::{Cursor, Read};

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    records: RecordArgs,
}

/// Returns a byte at a time, so that every token is split across reads.
struct Trickle(Cursor<Vec<u8>>);

impl Read for Trickle {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.by_ref().take(1).read(buffer)
    }
}

/// Returns a line for each record, failure and warning, and for an error that ends the input.
fn read_from(source: Source, flags: &str) -> Vec<String> {
    let args = Flags::parse_from(format!("import {flags}").split(' ')).records;
    let mut lines = Vec::new();
    let mut deliver = |place, parsed: Result<Parsed>| {
        lines.push(match parsed.map(|parsed| parsed.record) {
            Ok(Record { key, versions, .. }) => {
                let value = String::from_utf8_lossy(versions[0].value.as_ref().unwrap());
                let expiry =
                    versions[0].expires_at_ms.map(|at_ms| format!(" until {at_ms}")).unwrap_or_default();
                format!("{} = {value}{expiry}", key::shown(&key))
            }
            Err(error) => format!("failed: {place}: {}", describe(&error).message),
        });
        Ok(())
    };
    let mut sink = Sink::new(&mut deliver);
    let mapping = Mapping::new(&args, "").map_err(anyhow::Error::from);
    let read = mapping.and_then(|mapping| {
        Input::open(source, Path::new("-"), mapping)?.read(&mut Revisions::new()?, &mut sink)
    });
    let notes = sink.finish();
    lines.extend(notes.iter().map(|note| format!("{}: {}: {}", note.label(), note.first, note.message)));
    lines.extend(read.err().map(|error| format!("stopped: {}", describe(&error).message)));
    lines
}

/// Asserts what is read. An expected line that ends with `…` is only the start of the real one.
#[track_caller]
pub(super) fn check(input: impl AsRef<[u8]>, flags: &str, expected: &[&str]) {
    let input = input.as_ref().to_vec();
    let whole = read_from(Box::new(Cursor::new(input.clone())), flags);
    let trickled = (input.len() < 10_000).then(|| read_from(Box::new(Trickle(Cursor::new(input))), flags));
    for lines in trickled.into_iter().chain([whole]) {
        let is_match = |(line, expected): (&String, &&str)| match expected.strip_suffix('…') {
            Some(start) => line.starts_with(start),
            None => line == expected,
        };
        assert!(lines.len() == expected.len() && lines.iter().zip(expected).all(is_match), "{lines:#?}");
    }
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

#[test]
fn tables_as_people_save_them() {
    let (tea, milk) = (r#"007 = {"id":"007","name":"Thé"}"#, r#"2 = {"id":"2","name":"Milk, \"whole\""}"#);
    let plain = "id,name\n007,Thé\n2,\"Milk, \"\"whole\"\"\"\n";
    for text in [
        plain,
        plain.trim_end(),
        &plain.replace('\n', "\r\n"),
        &plain.replace('\n', "\r"),
        &plain.replace('\n', ",\n"),
        &format!("\u{feff}\n{plain},\n  \n\n"),
        "id ;name \n007;Thé\n\n2;Milk, \"whole\"\n",
        "id\tname\n007\tThé\n2\tMilk, \"whole\"\n",
        "\"id\"|\"name\"\n\"007\"|\"Thé\"\n2|Milk, \"whole\"",
    ] {
        check(text, "--key id", &[tea, milk]);
    }
    check(plain, "--key ID", &[tea, milk]);
    check(utf16(&format!("\u{feff}{plain}"), u16::to_le_bytes), "--key id", &[tea, milk]);
    check(utf16(plain, u16::to_be_bytes), "--key id --encoding utf-16be", &[tea, milk]);
    check(utf16(plain, u16::to_le_bytes), "--key id", &["stopped: failed to read -: it has NUL bytes…"]);
    check(b"id,name\n007,Th\xe9", "--key id --encoding windows-1252", &[tea]);
    for title in ["Stock,\n,\n", "ID\n", "sep=,\n", "\"an open quote\n"] {
        check(format!("{title}{plain}"), "--key id", &[tea, milk, "note: line 1: a line above…"]);
    }
    check(format!("1,Jam\n{plain}"), "--key id", &[tea, milk, "warning: line 1: a line above…"]);
    check(format!("1,Jam\n{plain}"), "--key id --header-line 2", &[tea, milk]);
    check(
        plain.replace(',', ", ").replace(",  ", ", "),
        "--key id",
        &[tea, milk, "note: line 1: the header has a space…"],
    );
    check(format!("{plain}\u{feff}id,name\n"), "--key id", &[tea, milk, "note: line 4: a row that repeats…"]);
    check("Order ID\n1\n", "--key order_id", &[r#"1 = {"Order ID":"1"}"#]);
    check(",id\n0,a\n", "--key id", &[r#"a = {"column 1":"0","id":"a"}"#, "note: line 1: a column without…"]);
}

#[test]
fn ambiguous_rows_name_their_line() {
    check(
        b"id,name\r\n\r\n1,\"two\r\nlines\"\r\n2,Milk, whole\r\n3\r\n4,\"Big\" Ben\r\n,x\r\n5,Th\xe9\r\n6,\"open\r\n7,x\r\n",
        "--key id",
        &[
            r#"1 = {"id":"1","name":"two\r\nlines"}"#,
            "failed: line 5: the header has 2 cells, but the row has 3",
            "failed: line 6: the header has 2 cells, but the row has 1",
            "failed: line 7: cell 2 begins with a quote, but does not end with the matching one",
            "failed: line 8: the field `id` is empty…",
            "failed: line 9: byte 0xE9 is not UTF-8",
            "failed: line 10: cell 2 begins with a quote, but does not end with the matching one, so the lines up to 11…",
        ],
    );
    check("id,a,\n1,x,y\n", "--key id", &["failed: line 2: the cell `y` is in a column without a name"]);
    check("id\ta\n1\t\"Big\" Ben\n", "--key id --no-quoting --value a", &[r#"1 = "Big" Ben"#]);
    check("id,a,a\n", "--key id", &["note: line 1: a repeated name…"]);
    check("Id,ID\n", "--key id", &["stopped: line 1: `id` could be the column `Id` or `ID`"]);
    check(
        "id,a\n",
        "--key id --sort-key b",
        &["stopped: line 1: the header has no column `b`, only `id, a`"],
    );
    check("1,Tea\n", "--key id", &["stopped: none of the first 100 rows is a header…"]);
    check("\u{feff} \n", "--key id", &["stopped: failed to read -: the input is empty"]);
    check("PK\x03\x04", "--key id", &["stopped: failed to read -: the input is a ZIP archive…"]);
}

#[test]
fn numbers_keep_their_digits() {
    let long = "12345678901234567890123.10";
    check(
        format!("id;n\n1;{long}\n2;\n3;1,5\n4;007\n"),
        "--key id --numbers N",
        &[
            &format!(r#"1 = {{"id":"1","n":{long}}}"#),
            r#"2 = {"id":"2","n":null}"#,
            "failed: line 4: the column `n` has `1,5`, which is not a number…",
            "failed: line 5: the column `n` has `007`…",
        ],
    );
    check(
        "id;n\n1;1.234\n",
        "--key id --numbers n --value n",
        &["1 = 1.234", "warning: line 2: a number such as 1.234…"],
    );
    let record = format!(r#"{{"z":{long},"id":18446744073709551617,"a":[1e999,-0.0,"\u00e9 \\"]}}"#);
    check(record.replace(',', " ,\n\t"), "--key id", &[&format!("18446744073709551617 = {record}")]);
}

#[test]
fn json_in_every_layout() {
    let records = [r#"1 = {"id":1,"a":["]}\""]}"#, r#"b = {"id":"b"}"#];
    let (one, two) = (&records[0][4..], &records[1][4..]);
    for text in [
        format!("{one}\n{two}"),
        format!("\u{feff}{one}\r\n\r\n\u{feff}{two}\r\n"),
        format!("[{one},{two}]"),
        format!(" [\n  {one},\n  {two},\n]\n"),
        format!("[{one}][]\n[{two}]"),
    ] {
        check(&text, "--key id", &records);
        check(utf16(&format!("\u{feff}{text}"), u16::to_le_bytes), "--key id", &records);
    }
    check(
        format!(r#"{{"x":[0],"no data":[0], "data" : [{one},{two}],"n":2}}"#),
        "--key id --array data",
        &records,
    );
    check(
        r#"{"a":{"b":"k"},"c.d":"s","v":[1]}"#,
        "--key a.b --sort-key c.d --value v",
        &["k --sort s = [1]"],
    );
}

#[test]
fn bad_json_fails_alone_or_stops() {
    check(
        "{\"id\":1}\n{\"id\":2,\"a\":\n{\"id\":\"x\n{\"id\":NaN}\nnull\n{\"ID\":3}\n{\"id\":4,\"id\":5}\n{\"id\":null}\n{\"id\":6}",
        "--key id",
        &[
            r#"1 = {"id":1}"#,
            "failed: line 2: the line ends before its record does",
            "failed: line 3: the line ends before its record does",
            "failed: line 4: invalid JSON at byte 7 of the record: expected value",
            "failed: line 5: `n…",
            "failed: line 6: the record has no field `id`, only `ID`",
            "failed: line 7: the record has the field `id` twice",
            "failed: line 8: the field `id` is `null`, but a key must be…",
            r#"6 = {"id":6}"#,
        ],
    );
    let first = r#"1 = {"id":1}"#;
    check(
        "[{\"id\":1},7,\n{\"id\":1 2}]",
        "--key id",
        &[
            first,
            "failed: line 1, element 2: `7` is not a JSON object",
            "failed: line 2, element 3: invalid JSON…",
        ],
    );
    check(
        "[{\"id\":1},\n{\"id\":",
        "--key id",
        &[first, "stopped: line 2, element 2: the object that begins here does not end…"],
    );
    check("[{\"id\":1}\n", "--key id", &[first, "stopped: line 2: expected `,` or `]`…"]);
    check(
        "[{\"id\":1},\n{\"id\":\"x\n}]",
        "--key id",
        &[first, "stopped: line 2: a string has no closing quote"],
    );
    let mut broken = utf16("\u{feff}{\"id\":1}\n", u16::to_le_bytes);
    broken.extend(b"\x00\xd8\n\0");
    check(broken, "--key id", &[first, "stopped: failed to read line 2: the text is not valid UTF-16LE…"]);
}

#[test]
fn limits_are_exact() {
    let nested =
        |depth: usize| format!(r#"{{"id":1,"a":{}{}}}"#, "[".repeat(depth - 1), "]".repeat(depth - 1));
    check(nested(128), "--key id", &["1 = …"]);
    check(nested(129), "--key id", &["failed: line 1: the record is nested more than 128 levels deep"]);
    let sized = |key: usize, value: usize| {
        format!("{{\"k\":\"{}\",\"v\":\"{}\"}}\n", "k".repeat(key), "v".repeat(value))
    };
    let records = [
        sized(256, 1 << 20),
        sized(257, 0),
        sized(1, (1 << 20) + 1),
        sized(1, RECORD_BYTES_MAX),
        sized(1, 1),
    ];
    check(
        records.concat(),
        "--key k --value v",
        &[
            "kkk…",
            "failed: line 2: `kkk…",
            "failed: line 3: `k`: the value has 1048577 bytes…",
            "failed: line 4: the record has more than…",
            "k = v",
        ],
    );
    let open_quote = format!("id,a\n1,\"{}", "x".repeat(RECORD_BYTES_MAX + (1 << 20)));
    check(open_quote, "--key id", &["stopped: failed to read line 2: the row has more than…"]);
}

#[test]
fn times_of_expiry() {
    let expires = |field: &str, flags: &str, expected: &[&str]| {
        check(
            format!(r#"{{"k":"k","v":"v","e":{field}}}"#),
            &format!("--key k --value v --expires e{flags}"),
            expected,
        );
    };
    for field in [
        "1896091200",
        "1896091200000",
        r#""1896091200.0""#,
        r#""2030-01-31T12:00:00Z""#,
        r#""2030-01-31T12:00Z""#,
        r#""2030-01-31 13:00:00+01""#,
        r#""2030-01-31T06:30:00.000-0530""#,
        r#"{"$date":"2030-01-31T12:00:00Z"}"#,
        r#"{"$date":{"$numberLong":"1896091200000"}}"#,
    ] {
        expires(field, "", &["k = v until 1896091200000"]);
    }
    expires("1896091200.25", "", &["k = v until 1896091200250"]);
    expires(r#""2030-01-31T07:00:00""#, " --utc-offset -05:00", &["k = v until 1896091200000"]);
    expires(r#""2030-01-31""#, " --utc-offset +00:00 --expires-after 12h", &["k = v until 1896091200000"]);
    for never in ["null", "0", r#""""#] {
        expires(never, "", &["k = v"]);
    }
    expires(r#""9999-12-31T00:00:00Z""#, "", &["k = v", "note: line 1: a record that expires in more…"]);
    for field in [
        "3600",
        "20300131",
        "1896091200000000",
        "-1",
        "true",
        r#""01/02/2030""#,
        r#""2030-01-31""#,
        r#""0001-01-01T00:00:00Z""#,
    ] {
        expires(field, "", &["failed: line 1: field `e`: …"]);
    }
}

#[test]
fn paths_split_into_distinct_keys() {
    let paths = "k,v\n/a/b/c/d,\na/b/c,\na/b,\na/b/,\na,\n";
    check(
        paths,
        "--key k --value v --split-key 2",
        &["/a/b --sort c/d = ", "a/b --sort c = ", "a/b = ", "a/b/ = ", "a = "],
    );
    check("k,v\nuser::1::x,\n", "--key k --value v --split-key 1 --separator ::", &["user --sort 1::x = "]);
    check(
        "k,s\na,9\na,-1\na,1000\n",
        "--key k --sort-key s --value s --pad-sort-key 3",
        &["a --sort 009 = 9", "failed: line 3: the sort key `-1`…", "failed: line 4: the sort key `1000`…"],
    );
}

#[test]
fn dynamodb() {
    let item = r#"{"id":{"S":"a"},"n":{"N":"0.10000000000000000000000000000000000001"},"m":{"M":{"l":{"L":[{"NULL":true},{"BOOL":false},{"L":[]}]}}}}"#;
    let plain = r#"a = {"id":"a","n":0.10000000000000000000000000000000000001,"m":{"l":[null,false,[]]}}"#;
    let flags = "--format dynamodb --key id";
    check(format!("{{\"Item\":{item}}}\n"), flags, &[plain]);
    check(format!(r#"{{"Items":[{item}],"Count":1}}"#), flags, &[plain]);
    check(
        format!(r#"{{"Items":[{item}],"NextToken":"x"}}"#),
        flags,
        &[plain, "warning: line 1: the export says…"],
    );
    check(
        r#"{"Item":{"id":{"B":"/wA="},"s":{"NS":["1","2.0"]}}}"#,
        flags,
        &[r#"--key-hex ff00 = {"id":"/wA=","s":[1,2.0]}"#, "note: line 1: a set…", "note: line 1: a binary…"],
    );
    for bad in [r#"{"id":"a"}"#, r#"{"id":{"N":"1,\"x\":2"}}"#, r#"{"Keys":{"id":{"S":"a"}}}"#] {
        check(bad, flags, &["failed: line 1: `…"]);
    }
}

#[test]
fn mongodb() {
    for (id, key) in [
        (r#"{"$oid":"5f1d"}"#, "5f1d"),
        (r#"{"$numberLong":"9007199254740993"}"#, "9007199254740993"),
        (r#"{"$binary":{"base64":"/wA=","subType":"04"}}"#, "--key-hex ff00"),
    ] {
        let document = format!(r#"{{"_id":{id},"price":{{"$numberDecimal":"1.10"}}}}"#);
        check(&document, "--format mongodb", &[&format!("{key} = {document}")]);
    }
    check(r#"{"_id":{"user":1}}"#, "--format mongodb", &["failed: line 1: the field `_id` is…"]);
}

#[test]
fn couchdb() {
    let all_docs = r#"{"total_rows":9,"offset":0,"rows":[
        {"id":"_design/v","doc":{"_id":"_design/v"}},
        {"id":"a","key":"a","value":{"rev":"1-x"},"doc":{"_id":"a","_rev":"1-x","rows":[1]}},
        {"id":"gone","value":{"deleted":true},"doc":null},
        {"id":"b","value":{"rev":"1-x"}}
    ]}"#;
    check(
        all_docs,
        "--format couchdb",
        &[
            r#"a = {"_id":"a","_rev":"1-x","rows":[1]}"#,
            "failed: line 5, element 4: the record has neither `doc` nor `_id`…",
            "note: line 2, element 1: a design document…",
            "note: line 4, element 3: a deleted document…",
            "warning: line 1: the export says…",
        ],
    );
    check(r#"{"docs":[{"_id":"a","doc":1}]}"#, "--format couchdb", &[r#"a = {"_id":"a","doc":1}"#]);
    check(r#"{"_id":"a","docs":[]}"#, "--format couchdb", &["failed: line 1: a document with the array…"]);
}

#[test]
fn etcd_and_consul() {
    let range = r#"{"header":{"revision":3},"kvs":[{"key":"L2EvYg==","value":"dg==","lease":7},{"key":"/w=="}],"count":2}"#;
    check(
        range,
        "--format etcd --split-key 1",
        &[
            "/a --sort b = v",
            "--key-hex ff = ",
            "warning: line 1, element 1: a key has a lease…",
            "note: line 1, element 2: a key has an empty…",
        ],
    );
    let keys_only = r#"{"kvs":[{"key":"YQ=="},{"key":"Yg=="}]}"#;
    check(keys_only, "--format etcd", &["a = ", "b = ", "warning: line 1, element 1: a key has an empty…"]);
    check(r#"{"header":{"revision":3}}"#, "--format etcd", &[]);
    check(range, "--format etcd --key x", &["stopped: --key is not for etcd…"]);
    check(
        r#"[{"key":"a/","flags":0,"value":""},{"Key":"a/b","Flags":4,"Value":"dg=="},{"key":"c","value":"plain text"}]"#,
        "--format consul",
        &[
            "a/ = ",
            "a/b = v",
            "failed: line 1, element 3: `\"plain text\"` is not base64",
            "warning: line 1, element 2: the flags…",
        ],
    );
}
