//! Tests that the exports of other systems are read by the rules of those systems.

use super::{RecordArgs, files::Files, mapping::Mapping, records_test::check, spelling};
use crate::{
    import_export::{
        jsonl::now_ms,
        load::{Parsed, Place, Sink},
    },
    key,
};
use anyhow::Result;
use clap::Parser;
use std::{fs, path::PathBuf};

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    records: RecordArgs,
}

/// Returns a line for each record and warning, after the number of its file.
fn read(paths: &[PathBuf], flags: &str) -> Result<Vec<String>> {
    let args = Flags::parse_from(format!("import {flags}").split(' ')).records;
    let files = Files::list(paths, Mapping::new(&args, "")?)?;
    let mut lines = Vec::new();
    let mut deliver = |place: Place, parsed: Result<Parsed>| {
        lines.push(format!("{}: {}", place.file.unwrap(), key::shown(&parsed?.record.key)));
        anyhow::Ok(())
    };
    let mut sink = Sink::new(&mut deliver);
    let first = files.open(0)?;
    files.read(first, &mut sink)?;
    let notes = sink.finish();
    lines.extend(notes.iter().map(|note| format!("{}: {}", note.first.file.unwrap(), note.message)));
    Ok(lines)
}

#[test]
fn dynamodb_expiry() {
    let flags = "--format dynamodb --key id --value id --expires ttl";
    let item = |kind: &str, ttl: &str| format!(r#"{{"id":{{"S":"a"}},"ttl":{{"{kind}":"{ttl}"}}}}"#);
    let yesterday = (now_ms() / 1_000 - 86_400).to_string();
    let in_ms = format!("{yesterday}000");
    let expired = format!("a = a until {in_ms}");
    check(item("N", &yesterday), flags, &[&expired]);
    check(item("N", &format!("{in_ms}E-3")), flags, &[&expired]);
    check(item("N", "0"), flags, &["a = a"]);
    let kept = ["a = a", "warning: line 1: DynamoDB…"];
    check(item("S", &yesterday), flags, &kept);
    for ttl in ["1200000000", in_ms.as_str(), "9999999999", "-1", "3600", "1E+100"] {
        check(item("N", ttl), flags, &kept);
    }
}

#[test]
fn a_field_of_expiry_that_no_record_has_is_a_warning() {
    let flags = "--key k --value k --expires e";
    check(r#"{"k":"a"}"#, flags, &["a = a", "warning: line 1: a record lacks…"]);
    check(r#"{"k":"a"}{"k":"b","e":0}"#, flags, &["a = a", "b = b", "note: line 1: a record lacks…"]);
}

#[test]
fn a_dump_may_describe_itself() {
    let couchbackup = r#"{"name":"@cloudant/couchbackup","version":"2.9.10","mode":"full"}"#;
    check(format!("{couchbackup}\n[{{\"_id\":\"a\"}}]\n"), "--format couchdb", &["a…"]);
    let pouchdb = r#"{"version":"1.2.6","db_info":{"doc_count":1}} {"docs":[{"_id":"a"}]} {"seq":1}"#;
    check(pouchdb, "--format couchdb", &["a…"]);
    check(r#"{"name":"Ada"}"#, "--format couchdb", &["failed: line 1: the record has neither…"]);
}

#[test]
fn couchdb_revisions() {
    let flags = "--format couchdb --value _rev";
    let live = |revision: &str| format!(r#"{{"_id":"n","_rev":"{revision}"}}"#);
    let several = "note: line 1: a document has several…";
    for (winner, loser) in [("3-bb", "2-cc"), ("10-aa", "9-bb"), ("2-bb", "2-aa")] {
        let (won, lost) = (format!("n = {winner}"), format!("n = {loser}"));
        check(live(winner) + &live(loser), flags, &[&won, several]);
        check(live(loser) + &live(winner), flags, &[&lost, &won, several]);
    }
    let deleted = |parent: &str| {
        format!(
            r#"{{"_id":"n","_rev":"3-cc","_deleted":true,"_revisions":{{"start":3,"ids":["cc","{parent}"]}}}}"#
        )
    };
    check(live("2-aa") + &deleted("bb"), flags, &["n = 2-aa", "note: line 1: a deleted…"]);
    check(live("2-aa") + &deleted("aa"), flags, &["n = 2-aa", "warning: line 1: a later revision…"]);
    let bare = |revision: &str| format!(r#"{{"_id":"n","_rev":"{revision}","_deleted":true}}"#);
    check(live("2-aa") + &bare("3-bb"), flags, &["n = 2-aa", "warning: line 1: a later revision…"]);
    check(live("2-aa") + &bare("2-bb"), flags, &["n = 2-aa", "note: line 1: a deleted…"]);
    let conflicted = r#"{"_id":"n","_rev":"2-bb","_conflicts":["2-aa"]}"#;
    check(conflicted, flags, &["n = 2-bb", "warning: line 1: a document has conflicting…"]);
    let by_revision = format!("{flags} --key _rev");
    check(
        live("1-a") + &live("2-b"),
        &by_revision,
        &["1-a…", "2-b…", several, "warning: line 1: two revisions…"],
    );
}

#[test]
fn couchdb_tombstones_in_any_order() {
    let flags = "--format couchdb --value _rev";
    let live = |revision: &str| format!(r#"{{"_id":"n","_rev":"{revision}"}}"#);
    let tombstone = |ids: &str| {
        format!(r#"{{"_id":"n","_rev":"3-cc","_deleted":true,"_revisions":{{"start":3,"ids":[{ids}]}}}}"#)
    };
    let (skipped, doubt) = ("note: line 1: a deleted…", "warning: line 1: a later revision…");
    let whole = tombstone(r#""cc","bb","aa""#);
    check(whole.clone() + &live("2-bb") + &live("1-aa"), flags, &[skipped]);
    // Another branch, a document that was created again, and another document are all alive.
    check(whole.clone() + &live("2-bb") + &live("2-ab"), flags, &["n = 2-ab", skipped]);
    check(whole.clone() + &live("4-dd"), flags, &["n = 4-dd", skipped]);
    check(whole + r#"{"_id":"m","_rev":"2-bb"}"#, flags, &["m = 2-bb", skipped]);
    for unclear in [
        &tombstone(r#""cc","bb""#),
        r#"{"_id":"n","_rev":"3-cc","_deleted":true}"#,
        r#"{"_id":"n","_deleted":true}"#,
        r#"{"id":"n","value":{"rev":"3-cc","deleted":true},"doc":null}"#,
    ] {
        for document in [&live("1-aa"), r#"{"_id":"n","_rev":"none"}"#] {
            check(format!("{unclear}{document}"), flags, &["n = …", skipped, doubt]);
            check(format!("{document}{unclear}"), flags, &["n = …", doubt]);
        }
    }
}

#[test]
fn mongodb_expiry() {
    let flags = "--format mongodb --value _id --expires-after 1s --expires at";
    let document = |at: &str| format!(r#"{{"_id":"a","at":{at}}}"#);
    for at in [r#""2020-01-01T00:00:00Z""#, "1600000000", r#"{"$numberLong":"1600000000000"}"#, "[1]"] {
        check(document(at), flags, &["a = a", "warning: line 1: MongoDB…"]);
    }
    for at in [r#""2030-01-31T12:00:00Z""#, "1896091200", r#"{"$numberLong":"1896091200000"}"#] {
        check(
            document(at),
            "--format json --key _id --value _id --expires at",
            &["a = a until 1896091200000"],
        );
    }
    let dates = r#"[{"$date":"2030-01-31T12:00:00Z"},1,{"$date":{"$numberLong":"5000"}}]"#;
    check(document(dates), flags, &["a = a until 6000"]);
    check(document(&format!(r#"[{{"b":{dates}}},2]"#)), &format!("{flags}.b"), &["a = a until 6000"]);
    check(document(r#"{"$date":{"$numberLong":"-5000"}}"#), flags, &["a = a until 1"]);
}

#[test]
fn one_spelling() {
    for (id, key) in [
        (r#"{"$date":"2030-01-31T12:00:00Z"}"#, "2030-01-31T12:00:00.000Z"),
        (r#"{"$date":"2030-01-31T13:00:00.5+0100"}"#, "2030-01-31T12:00:00.500Z"),
        (r#"{"$date":{"$numberLong":"1896091200500"}}"#, "2030-01-31T12:00:00.500Z"),
        (r#"{"$date":-1}"#, "1969-12-31T23:59:59.999Z"),
        (r#"{"$numberDouble":"1.234567E+06"}"#, "1234567"),
        ("1.234567E+06", "1234567"),
        (r#""1.0""#, "1.0"),
        (r#"{"$uuid":"ff-00"}"#, "--key-hex ff00"),
    ] {
        check(format!(r#"{{"_id":{id}}}"#), "--format mongodb", &[&format!("{key} = …")]);
    }
    for (written, spelled) in
        [("-0.0", "0"), ("100", "100"), ("-10.50", "-10.5"), ("0.012e-1", "0.0012"), ("1.50e300", "15E299")]
    {
        assert_eq!(spelling::number(written).unwrap(), spelled);
    }
    check(r#"{"id":1.10}"#, "--key id", &["1.10 = …", "note: line 1: a number in a key…"]);
    let padded = "--format mongodb --sort-key at --pad-sort-key 5";
    check(r#"{"_id":"a","at":{"$date":"1970-01-01T00:00:01Z"}}"#, padded, &["a --sort 01000 = …"]);
}

#[test]
fn text_out_of_order_warns() {
    let flags = "--key k --sort-key s";
    for rows in ["a,9\na,10", "a,2030-01-31T12:00:00Z\na,2030-01-31T12:00:00.5Z"] {
        check(format!("k,s\n{rows}\n"), flags, &["a…", "a…", "note: line 3: sort keys are ordered…"]);
    }
    check("k,s\na,09\na,10\n", flags, &["a…", "a…"]);
}

#[test]
fn incomplete_exports_warn() {
    let page = |rest: &str| format!(r#"{{"docs":[{{"_id":"a"}}],{rest}}}"#);
    for rest in [r#""bookmark":"x""#, r#""error":"timeout""#, r#""offset":1,"total_rows":2"#] {
        check(page(rest), "--format couchdb", &["a…", "warning: line 1: the export…"]);
    }
    check(page(r#""bookmark":"x""#) + r#"{"docs":[],"bookmark":"x"}"#, "--format couchdb", &["a…"]);
    let pages = [0, 1].map(|offset| page(&format!(r#""offset":{offset},"total_rows":2"#)));
    check(pages.concat(), "--format couchdb", &["a…", "a…"]);
    check(r#"{"Items":[],"Count":1}"#, "--format dynamodb --key id", &["warning: line 1: the export…"]);
    let lock = r#"{"Key":"a","Value":null,"Session":"x"}"#;
    check(lock, "--format consul", &["a = ", "warning: line 1: a key is locked…"]);
}

#[test]
fn array_paths() {
    let flags = "--key id --array a.b";
    check(r#"{"b":[0],"a":{"x":{"b":[0]},"b":[{"id":1}]},"y":{"b":[0]},"z":[[0]]}"#, flags, &["1 = …"]);
    check(r#"{"a.b":[{"id":1}]}"#, flags, &["1 = …"]);
    check(r#"{"a":{"b":[{"id":1}],"total":2}}"#, flags, &["1 = …", "warning: line 1: the export says…"]);
    check(r#"{"a":{},"b":[0]}"#, flags, &["failed: line 1: the object has no array `a.b`"]);
}

#[test]
fn put_requests() {
    let (flags, item) = ("--format dynamodb --key id", r#"a = {"id":"a"}"#);
    let puts = r#"[ {"PutRequest": {"Item":{"id":{"S":"a"}}}} ]"#;
    check(puts, flags, &[item]);
    check(format!(r#"{{ "my.table": {puts}}}"#), flags, &[item]);
    check(format!(r#"{{"RequestItems":{{"one":{puts}}}}}"#), flags, &[item]);
    let two = format!(r#"{{"one":{puts},"two":{puts}}}"#);
    check(&two, flags, &[item, "failed: line 1: the file has requests for other tables…"]);
    check(&two, &format!("{flags} --array two"), &[item]);
    check(r#"{"one":[{"DeleteRequest":{"Key":{}}}]}"#, flags, &["failed: line 1, element 1: an import…"]);
}

#[test]
fn each_file_has_its_header() {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["a.csv", "b.csv", "c.json"].map(|name| directory.path().join(name));
    for (path, text) in paths.iter().zip(["id,n\na,1\n", "n;id\n2;b\n", r#"{"id":"c"}"#]) {
        fs::write(path, text).unwrap();
    }
    assert_eq!(read(&paths, "--key id").unwrap(), ["0: a", "1: b", "2: c"]);
    assert!(read(&paths, "--key-by-line").unwrap_err().to_string().contains("the same keys"));
    fs::write(&paths[2], "[").unwrap();
    assert!(read(&paths, "--key id").unwrap_err().to_string().ends_with("c.json"));
    fs::write(&paths[0], "PK\x03\x04").unwrap();
    let error = read(&paths, "--key id").unwrap_err();
    assert_eq!(format!("{error:#}").matches("a.csv").count(), 1);
}

#[test]
fn pages_in_several_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut paths = ["1.json", "2.json"].map(|name| directory.path().join(name));
    fs::write(&paths[0], r#"{"data":[{"id":"a"}],"links":{"next":"2"}}"#).unwrap();
    fs::write(&paths[1], r#"{"data":[{"id":"b"}],"total":2}"#).unwrap();
    assert!(read(&paths, "--key id --array data").unwrap()[2].ends_with("--pages"));
    let flags = "--key id --array data --pages";
    assert_eq!(read(&paths, flags).unwrap(), ["0: a", "1: b"]);
    paths.reverse();
    assert!(read(&paths, flags).unwrap()[2].starts_with("1: the export says"));
}

#[test]
fn export_directories() {
    let (directory, flags) = (tempfile::tempdir().unwrap(), "--format dynamodb --key id");
    let export = directory.path().join("AWSDynamoDB/01");
    let data = export.join("data");
    fs::create_dir_all(&data).unwrap();
    fs::write(data.join("a.json.gz"), "").unwrap();
    fs::write(data.join("b.json"), r#"{"Item":{"id":{"S":"k"}}}"#).unwrap();
    let lines = || read(&[directory.path().into()], flags).unwrap();
    assert_eq!(lines(), ["1: k", "2: the manifest is missing, so the export may be incomplete"]);
    let line =
        |name: &str, items: u64| format!(r#"{{"itemCount":{items},"dataFileS3Key":"x/{name}.json.gz"}}"#);
    let manifest = export.join("manifest-files.json");
    fs::write(&manifest, [line("a", 0), line("b", 1)].join("\n")).unwrap();
    for path in [directory.path().to_path_buf(), export, data] {
        assert_eq!(read(&[path], flags).unwrap(), ["1: k"]);
    }
    fs::write(&manifest, [line("a", 0), line("b", 2), line("c", 1)].join("\n")).unwrap();
    let short = "1: the file does not have the number of items that the manifest gives";
    assert_eq!(lines(), ["1: k", short, "2: a file that the manifest lists is missing"]);
}
