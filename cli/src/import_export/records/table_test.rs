//! Tests irregular tables: each loads at once, or with the option that its refusal names.

use super::{Input, Mapping, RecordArgs, records_test::check, start::encoding};
use crate::failure::describe;
use clap::Parser;
use std::path::Path;

const ONE: &str = r#"1 = {"id":"1","a":"x"}"#;
const TWO: &str = r#"2 = {"id":"2","a":"y"}"#;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    records: RecordArgs,
}

/// Asserts that the table is refused before any row is read, and that the hint has an option that loads it.
#[track_caller]
fn follow(text: &'static str, flags: &str, option: &str, expected: &[&str]) {
    let args = Flags::parse_from(format!("import {flags}").split(' ')).records;
    let opened = Input::open(Box::new(text.as_bytes()), Path::new("-"), Mapping::new(&args, "").unwrap());
    let Err(error) = opened else { panic!("the table is accepted") };
    let hint = describe(&error).hint.replace('\'', "");
    assert!(hint.contains(option), "{hint}");
    check(text, &format!("{flags} {option}"), expected);
}

#[test]
fn a_reordered_header_is_followed() {
    for header in ["id,stock,price", "\u{feff}\"ID\",Stock,Price"] {
        check(
            format!("id,price,stock\n1,9.50,3\n{header}\n2,4,7.25\n"),
            "--key id --value price",
            &["1 = 9.50", "2 = 7.25", "note: line 3: a row has the header's names…"],
        );
    }
}

#[test]
fn another_header_stops() {
    for text in ["Sorted by,SKU\n\nSKU,Price\nA1,10\n", "Sorted by,sku\r\n\r\nSKU,Price\r\nA1,10"] {
        follow(text, "--key SKU", "--header-line 3", &[r#"A1 = {"SKU":"A1","Price":"10"}"#]);
    }
    follow("id,a\n1,x\nb,ID\ny,2\n", "--key id", "--header-line 1,3", &[ONE, r#"2 = {"b":"y","ID":"2"}"#]);
    follow("id,a\nid,x\n", "--key id --value a", "--data-lines 2", &["id = x"]);
    check(
        "id,a\nid,x\n",
        "--key id --value a --header-line 1",
        &["id = x", "warning: line 2: a row that could…"],
    );
    check("id,a\nid,x\n", "--key id --value a --header-line 1 --data-lines 2-", &["id = x"]);
    follow("Sorted by,SKU\n\nSKU,2020\nA1,10\n", "--key SKU", "--header-line 3", &["A1 = …"]);
    check("n,state\n15,HI\n16,ID\n17,IL\n", "--key id", &["stopped: line 3 is the first with `id`…"]);
    let mut expected = vec![ONE; 120];
    expected.push("stopped: line 122: `id, b` could be a header…");
    check(format!("id,a\n{}id,b\n2,y\n", "1,x\n".repeat(120)), "--key id", &expected);
}

#[test]
fn a_header_differs_from_the_rows_above() {
    for header in ["sku,price,stock", "sku,cost,count", "id,2020,2021", "stock,id,2020"] {
        check(format!("id,price,stock\n1,9.50,3\n{header}\n2,4,7\n"), "--key id", &["stopped: line 3: `…"]);
    }
    follow("id,name,city\na,Ada,Rome\ncode,name,city\n", "--key id", "--skip-lines 3-", &["a = …"]);
    let (start, flags) = ("id,min,max\na,1,2\n", "--key id --value min");
    check(format!("{start}b,low,high\n"), flags, &["a = 1", "b = low", "warning: line 3: a row that could…"]);
    check(format!("{start}b,max,high\n"), flags, &["stopped: line 3: `…"]);
    check("id,min\n1,a\nb,c\n", flags, &["1 = a", "b = c", "warning: line 3: a row that could…"]);
    check(format!("{start}b,NA,unknown\nc,low,5\n"), flags, &["a = 1", "b = NA", "c = low"]);
    check("id,min\n10,1\n10A,1B\n", flags, &["10 = 1", "10A = 1B", "warning: line 3: a row that could…"]);
    check("_key,v\n1,2\nb,x\n", "--key _key --value v", &["1 = 2", "b = x"]);
}

#[test]
fn a_row_with_the_headers_names_could_be_data() {
    let (text, flags) = ("k,v\nb,1\nk,v\n", "--key k --value v");
    check(text, flags, &["b = 1", "warning: line 3: a row that repeats…"]);
    check(text, &format!("{flags} --data-lines 3"), &["b = 1", "k = v"]);
    check(text, &format!("{flags} --header-line 1,3"), &["b = 1"]);
    check("k,v\nb,1\nv,k\n", flags, &["b = 1", "warning: line 3: a row has the header's names…"]);
    check("k,v\nb,1\n\u{feff}k,v\n", flags, &["b = 1", "note: line 3: a row that repeats…"]);
    check("k,v\n1,x\nk,v\n", flags, &["1 = x", "note: line 3: a row that repeats…"]);
}

#[test]
fn data_may_have_a_columns_name() {
    let flags = "--key id --value a";
    check("id,a\nid,55\n", flags, &["id = 55", "warning: line 2: a row that could…"]);
    check("id,0,1,2\nx,2,0,7\ny,1,2,0\n", "--key id --value 0", &["x = 2", "y = 1"]);
    check("id,a,b\nx,,b\ny,a,b\n", flags, &["x = ", "y = a"]);
    check("id,a\nHI,Hawaii\nID,Idaho\n", flags, &["HI = Hawaii", "ID = Idaho"]);
    check("id,a\nid,text\ncity,text\n", flags, &["id = text", "city = text"]);
    check("id,a\nx,id\ny,id\nz,id\n", flags, &["x = id", "y = id", "z = id"]);
}

#[test]
fn the_keys_of_an_export() {
    let flags = "--key _key --sort-key _sort_key --value v";
    let expected = [
        "a --sort s = 1",
        "b = 2",
        "failed: line 4: the record has `_key_hex` instead of `_key`, as `export` writes a binary key",
        "failed: line 5: the record has `_sort_key_hex` instead…",
    ];
    check("_key,_key_hex,_sort_key,_sort_key_hex,v\na,,s,,1\nb,,,,2\n,ff,,,3\nc,,,ff,4\n", flags, &expected);
    let lines = r#"
        {"_key":"a","_sort_key":"s","v":1}
        {"_key":"b","_sort_key":"","v":2}
        {"_key_hex":"ff","_sort_key":"","v":3}
        {"_key":"c","_sort_key_hex":"ff","v":4}"#;
    check(lines, flags, &expected);
    check("k,s\na,\n", "--key k --sort-key s", &["failed: line 2: the field `s` is empty…"]);
}

#[test]
fn uneven_rows() {
    check(
        "id,a\n1,x,\n2\n3,x,,z\n",
        "--key id --uneven-rows",
        &[ONE, r#"2 = {"id":"2","a":null}"#, r#"3 = {"id":"3","a":"x","column 3":"","column 4":"z"}"#],
    );
    check("id,a\n1,x,\n2,y,\n", "--key id", &[ONE, TWO, "note: line 1: the rows end with…"]);
    check("id,a\n1,x\n2,y,\n", "--key id", &[ONE, "failed: line 3: the header has 2 cells…"]);
}

#[test]
fn a_row_may_lack_unused_columns() {
    check(
        "day;count;note\nd1;7;\nd16;112\n",
        "--key day",
        &[
            r#"d1 = {"day":"d1","count":"7","note":""}"#,
            r#"d16 = {"day":"d16","count":"112","note":""}"#,
            "warning: line 3: a row lacks its last cells…",
        ],
    );
    let (flags, short) = ("--key id --value a", "failed: line 3: the header has 3 cells…");
    check("id,a,b,c\n1,x,y,\n2,z,\n", flags, &["1 = x", "failed: line 3: the header has 4 cells…"]);
    check("id,a,b\n1,x,\n2\n", flags, &["1 = x", short]);
    check("id,a,b\n1,x,\n2,y\n3,z,w\n", flags, &["1 = x", short, "3 = z"]);
    check("id,a,b\n1,x\n2,y\n", flags, &["failed: line 2: the header has 3 cells…", short]);
    // The column is first used after the rows that are read ahead.
    let mut expected = vec!["1 = x"; 120];
    expected.extend(["2 = y", "failed: line 123: the header has 3 cells…"]);
    check(format!("id,a,b\n{}2,y,w\n3,z\n", "1,x,\n".repeat(120)), flags, &expected);
}

#[test]
fn names_become_distinct() {
    check(
        ",id,id,column 1\nw,x,y,z\n",
        "--key id",
        &[
            r#"x = {"column 1_":"w","id":"x","id (column 3)":"y","column 1":"z"}"#,
            "note: line 1: a column without…",
            "note: line 1: a repeated name…",
        ],
    );
}

#[test]
fn no_header_or_no_key() {
    let row = r#"1 = {"column 1":"1","column 2":"x"}"#;
    follow("1\tx\n", "--key column1", "--no-header", &[row]);
    follow("1,x\n", "--key-by-line", "--no-header", &[row]);
    follow("a;1,5\n", "--no-header --key column1 --value column2", "--delimiter ;", &["a = 1,5"]);
    follow(
        "Title\na;b\nx;y\nx;y\n",
        "--key-by-line",
        "--header-line 2",
        &[r#"3 = {"a":"x","b":"y"}"#, r#"4 = {"a":"x","b":"y"}"#],
    );
}

#[test]
fn titles_and_footers() {
    check("\"Title\nid,a\n,kg\n1,x\nSource\n\"z\n", "--key id --skip-lines 1,3,5-", &[ONE]);
    check(format!("{}id,a\n1,x\n", "#\n".repeat(200)), "--key id --header-line 201", &[ONE]);
    check("id,a\n\"note\n1,x\n", "--key id --skip-lines 2", &["failed: line 2: cell 1 begins…"]);
    check("id,a\n", "--key id --header-line 9", &["stopped: the table has no rows"]);
}

#[test]
fn loose_quotes() {
    check(
        "id,a\n1,\"Big\" Ben\n2,\"x,y\"\n",
        "--key id --value a --loose-quotes",
        &["1 = Big Ben", "2 = x,y"],
    );
}

#[test]
fn encodings() {
    for (name, standard) in [
        ("latin-1", "windows-1252"),
        ("Windows-1251", "windows-1251"),
        ("cp932", "Shift_JIS"),
        ("utf-16be", "UTF-16BE"),
    ] {
        assert_eq!(encoding(name).unwrap().name(), standard);
    }
    assert!(encoding("cp437").unwrap_err().contains("iconv -f cp437"));
    check("\u{feff}id\né\n", "--key id --value id --encoding latin-1", &["é = é"]);
    check(b"id,a\n\x88\n", "--key id --encoding cp932", &["stopped: the text is not valid Shift_JIS…"]);
}

#[test]
fn the_rows_choose_the_delimiter() {
    for flags in ["--key-by-line --value a", "--key-by-line --value a --header-line 1"] {
        follow("a;Preis,EUR\nx;1,5\n", flags, "--delimiter ;", &["2 = x"]);
        check("a;Preis,EUR\nx;1,5\ny;2\n", flags, &["2 = x", "3 = y"]);
        check("a;Preis,EUR\nx,y;1,5\n", flags, &["2 = x,y"]);
    }
    let flags = "--key-by-line --uneven-rows --value a";
    follow("Doctors, by year\nid;a;m\n1;x;z\n;y;z\n", flags, "--header-line 2", &["3 = x", "4 = y"]);
    let text = "Title\na,b\nx,\"1\t\"\ny,1\t2\t3\t4\nz,1\t2\t3\t4\nv,1\t2\t3\t4\n";
    follow(text, flags, "--header-line 2", &["3 = x", "4 = y", "5 = z", "6 = v"]);
}

#[test]
fn a_header_takes_in_no_rows() {
    let text = "id\t,\"a\t\",\"x\t\",\nk\t,\"b\t\",\"y\t\",\n";
    let flags = "--key-by-line --value a --loose-quotes --header-line 1";
    check(text, flags, &["2 = b\t"]);
    check(text, &format!("{flags} --delimiter tab"), &["stopped: line 1: a quote that…"]);
    check("a,b\nx,y\na,\"c\nv,w\n", &format!("{flags},3"), &["2 = x", "stopped: line 3: a quote that…"]);
}

#[test]
fn a_hint_keeps_the_header() {
    let text = "Account,Main\nname,city\na,x\n,y\n";
    let mapping = Mapping::new(&Flags::parse_from(["import", "--key", "name"]).records, "").unwrap();
    let table = super::table::Table::open(Box::new(text.as_bytes()), mapping).unwrap();
    assert_eq!(table.by_line_hint(), "use --key-by-line --header-line 2 instead of --key");
    check(text, "--key-by-line --header-line 2 --value city", &["3 = x", "4 = y"]);
}
