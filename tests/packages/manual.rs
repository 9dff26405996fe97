//! Checks that the manual's links, anchors and file paths resolve, and that code cites only pages that exist.

use crate::file;
use std::fs;
use std::path::{Path, PathBuf};

/// Build output, dependencies, data, and frozen copies of earlier releases, which cite the manual of their time.
const SKIPPED: [&str; 8] =
    [".git", "target", "node_modules", ".venv", "merganser-data", "artifacts", "corpus", "releases"];

/// Returns all text files under a directory, with their contents.
fn text_files(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_symlink() || SKIPPED.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if path.is_dir() {
            found.extend(text_files(&path));
        } else if let Ok(text) = fs::read_to_string(&path) {
            found.push((path, text));
        }
    }
    found
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Returns the lines of a page that are outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    page.lines().filter(move |line| {
        let is_code_delimiter = line.trim_start().starts_with("```");
        in_code ^= is_code_delimiter;
        !is_code_delimiter && !in_code
    })
}

/// Returns the anchor that GitHub and mdBook give a heading.
fn anchor(heading: &str) -> String {
    let kept = |c: &char| c.is_alphanumeric() || ['-', '_'].contains(c);
    heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-").chars().filter(kept).collect()
}

/// Returns whether `target`, a path with an optional `#anchor`, exists relative to the file `from`.
fn resolves(from: &Path, target: &str) -> bool {
    let (path, wanted) = target.split_once('#').unwrap_or((target, ""));
    let path = if path.is_empty() { from.to_owned() } else { from.with_file_name(path) };
    if wanted.is_empty() {
        return path.exists();
    }
    let page = fs::read_to_string(path).unwrap_or_default();
    prose(&page).any(|line| line.starts_with('#') && anchor(line) == wanted)
}

/// Asserts that many references were found, and that each resolves. A reference is its file, its text and its result.
fn assert_all_resolve(references: &[(&Path, &str, bool)]) {
    assert!(references.len() > 20, "only {} references were found", references.len());
    let broken: Vec<String> = references
        .iter()
        .filter(|(_, _, resolves)| !resolves)
        .map(|(path, target, _)| format!("{}: {target}", path.strip_prefix(file("")).unwrap().display()))
        .collect();
    assert!(broken.is_empty(), "broken references:\n{}", broken.join("\n"));
}

#[test]
fn every_link_and_anchor_in_a_page_resolves() {
    let files = text_files(&file(""));
    let mut links = Vec::new();
    for (path, page) in files.iter().filter(|(path, _)| is_page(path)) {
        let targets = prose(page).flat_map(|line| line.split("](").skip(1));
        let targets = targets.filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            links.push((path.as_path(), target, resolves(path, target)));
        }
    }
    assert_all_resolve(&links);
}

#[test]
fn every_page_that_code_or_configuration_cites_exists() {
    let files = text_files(&file(""));
    let mut cited = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| !is_page(path)) {
        for word in text.split(|c: char| !c.is_alphanumeric() && !"/-_.#".contains(c)) {
            let word = word.trim_start_matches(['.', '/']).trim_end_matches('.');
            if word.starts_with("docs/") && word.contains(".md") {
                cited.push((path.as_path(), word, resolves(&file("README.md"), word)));
            }
        }
    }
    assert_all_resolve(&cited);
}

#[test]
fn every_source_file_that_a_page_names_exists() {
    let files = text_files(&file(""));
    let mut named = Vec::new();
    for (path, page) in files.iter().filter(|(path, _)| is_page(path)) {
        for code in prose(page).flat_map(|line| line.split('`').skip(1).step_by(2)) {
            let from_root = code.split_once('/').is_some_and(|(first, _)| file(first).is_dir());
            let is_pattern = code.contains(|c: char| c.is_uppercase() || " *".contains(c));
            if from_root && code.ends_with(".rs") && !is_pattern {
                named.push((path.as_path(), code, file(code).exists() || resolves(path, code)));
            }
        }
    }
    assert_all_resolve(&named);
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let docs = file("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).unwrap();
    for (path, _) in text_files(&docs) {
        let name = path.strip_prefix(&docs).unwrap().display().to_string();
        let is_listed = name == "SUMMARY.md" || summary.contains(&format!("]({name})"));
        assert!(is_listed || !is_page(&path), "add {name} to docs/SUMMARY.md");
    }
}

#[test]
fn a_missing_page_or_heading_does_not_resolve() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("page.md");
    fs::write(&page, "# Choose N, R and `W`\n```sh\n# a comment\n```\n").unwrap();
    assert!(resolves(&page, "#choose-n-r-and-w"));
    assert!(resolves(&page, "page.md#choose-n-r-and-w"));
    assert!(!resolves(&page, "#a-comment"));
    assert!(!resolves(&page, "other.md"));
}
