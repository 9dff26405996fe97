//! Writes a program that uses every public name, method, field and variant of the client with its released type.
//!
//! The program is never run; it stops compiling when one of them is removed or changed. The client's source is read
//! line by line, which relies on its being formatted by rustfmt. Trait implementations are not covered.

use crate::release::Recording;
use std::{collections::BTreeSet, fs};

const HEAD: &str = "\
// Written by tests/compatibility/client_api.rs when this release was recorded.
use bytes::Bytes;
use futures::Stream;
use merganser_client::proto as v1;
use serde_json::Value;
use std::{collections::*, path::*, sync::Arc, time::*};
use tonic::transport::{Channel, Endpoint};
";

pub(crate) fn sample_program(recording: &Recording) -> String {
    let exported = exported(&recording.read_source("client/src/lib.rs"));
    let names: Vec<&str> = exported.iter().map(String::as_str).collect();
    let mut program = format!("{HEAD}use merganser_client::{{{}}};\n", names.join(", "));
    let files = files_below(&recording.source.join("client/src"));
    let mut count = 0;
    for file in files {
        let mut source = fs::read_to_string(file).unwrap();
        // In such a file, the name means the message, and not the client's handle.
        if source.contains("use merganser_proto::v1::{Keyspace,") {
            source = source.replace("Keyspace", "v1::Keyspace");
        }
        let lines: Vec<&str> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        for (at, line) in lines.iter().enumerate() {
            let words: Vec<&str> = line.split(' ').collect();
            let (["impl", name, "{"] | ["pub", "struct" | "enum", name, "{"]) = words[..] else { continue };
            let body: Vec<&str> = lines[at + 1..].iter().copied().take_while(|line| *line != "}").collect();
            let mut attributes = lines[..at].iter().rev().take_while(|line| line.starts_with('#'));
            let is_open = attributes.any(|line| *line == "#[non_exhaustive]");
            count += 1;
            program += &match words[1] {
                _ if !exported.contains(name) => continue,
                "struct" => fields(name, &body, is_open),
                "enum" => variants(name, &body, is_open),
                _ => methods(name, &body, count),
            };
        }
    }
    program
}

/// Returns the names in `pub use` and `pub const` items.
fn exported(lib: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for item in lib.split("\npub use ").skip(1).map(|rest| rest.split_once(';').unwrap().0) {
        let list = item.split_once('{').map_or(item, |(_, list)| list.trim_end_matches('}'));
        names.extend(list.split(',').filter_map(|name| name.trim().rsplit([' ', ':']).next()));
    }
    names.extend(lib.split("\npub const ").skip(1).filter_map(|rest| rest.split(':').next()));
    names.into_iter().filter(|name| !name.is_empty()).map(String::from).collect()
}

/// Returns a pattern that binds the fields of `name: Type,` lines, and statements that check their types.
fn bind<'a>(fields: impl Iterator<Item = &'a str>) -> (String, String) {
    let fields = fields.filter_map(|line| line.trim().trim_end_matches(',').split_once(": "));
    fields.map(|(name, of_type)| (format!("{name}, "), format!("let _: {of_type} = {name}; "))).unzip()
}

fn fields(name: &str, body: &[&str], is_open: bool) -> String {
    let public: Vec<&str> = body.iter().filter_map(|line| line.strip_prefix("    pub ")).collect();
    if public.is_empty() {
        return String::new();
    }
    let rest = if is_open || public.len() < body.len() { ".. " } else { "" };
    let (pattern, checks) = bind(public.into_iter());
    format!("\nconst _: fn({name}) = |{name} {{ {pattern}{rest}}}| {{ {checks}}};\n")
}

fn variants(name: &str, body: &[&str], is_open: bool) -> String {
    let mut arms = String::new();
    for (at, line) in body.iter().enumerate() {
        let Some(variant) = line.strip_prefix("    ").filter(|line| line.starts_with(char::is_uppercase))
        else {
            continue;
        };
        let arm = if let Some(variant) = variant.strip_suffix(" {") {
            let (pattern, checks) = bind(body[at + 1..].iter().copied().take_while(|line| *line != "    },"));
            format!("{variant} {{ {pattern}}} => {{ {checks}}}")
        } else if let Some((variant, of_type)) = variant.strip_suffix("),").and_then(|it| it.split_once('('))
        {
            format!("{variant}(value) => {{ let _: {of_type} = value; }}")
        } else {
            format!("{} => {{}}", variant.trim_end_matches(','))
        };
        arms += &format!("    {name}::{arm}\n");
    }
    let others = if is_open { "    _ => {}\n" } else { "" };
    format!("\nconst _: fn({name}) = |value| match value {{\n{arms}{others}}};\n")
}

/// Generates a trait with the released signatures, implemented by calling the current methods.
fn methods(name: &str, body: &[&str], number: usize) -> String {
    let (mut declared, mut implemented) = (String::new(), String::new());
    for (at, line) in body.iter().enumerate() {
        if !line.starts_with("    pub ") || !line.contains(" fn ") {
            continue;
        }
        let lines: Vec<&str> = body[at..].iter().map(|line| line.trim()).collect();
        let text = lines.join(" ");
        let signature = text.split_once(" {").unwrap().0.replace("pub ", "").replace("const fn", "fn");
        let signature =
            signature.replace("(mut ", "(").replace(" mut ", " ").replace("( ", "(").replace(", )", ")");
        let method = signature.split_once("fn ").unwrap().1.split(['(', '<']).next().unwrap();
        // Parameters are the words that end in a colon and, unlike those of a `where` clause, begin in lower case.
        let words = signature.split_once('(').unwrap().1.split([' ', '(', ')', ',', '&']);
        let arguments = words.filter_map(|word| word.strip_suffix(':').or((word == "self").then_some(word)));
        let arguments: Vec<&str> = arguments.filter(|word| word.starts_with(char::is_lowercase)).collect();
        let wait = if signature.starts_with("async") { ".await" } else { "" };
        let call = format!("{name}::{method}({}){wait}", arguments.join(", "));
        let signature = signature.replacen("fn ", "fn released_", 1);
        declared += &format!("    {signature};\n");
        implemented += &format!("    {signature} {{ {call} }}\n");
    }
    match declared.is_empty() {
        true => String::new(),
        false => format!(
            "\ntrait Methods{number}: Sized {{\n{declared}}}\nimpl Methods{number} for {name} {{\n{implemented}}}\n"
        ),
    }
}

/// Returns the files in a directory and its subdirectories.
fn files_below(directory: &std::path::Path) -> BTreeSet<std::path::PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { [path].into() }).collect()
}
