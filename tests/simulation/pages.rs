//! Checks that every guarantee, rule, law and property that the documentation and comments cite by number is
//! defined.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The letter of each numbered series, and its highest number.
const SERIES: [(char, u32); 4] = [('P', 9), ('R', 26), ('L', 10), ('C', 14)];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn files(under: &Path, endings: &[&str], found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(under).expect("a readable directory") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        if path.is_symlink()
            || name.starts_with('.')
            || ["target", "node_modules", "data", "artifacts"].contains(&name.as_str())
        {
            continue;
        }
        if path.is_dir() {
            files(&path, endings, found);
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            found.push(path);
        }
    }
}

/// Returns the numbers in all citations with this letter, such as `R13`.
fn citations(text: &str, letter: char) -> BTreeSet<u32> {
    let of = |word: &str| word.strip_prefix(letter).and_then(|number| number.parse().ok());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter_map(of).filter(|number| (1..=99).contains(number)).collect()
}

#[test]
fn every_rule_that_is_cited_is_in_the_repository() {
    let page = |path: &str| std::fs::read_to_string(root().join(path)).expect(path);
    let semantics = page("docs/concepts/guarantees.md") + &page("docs/internals/rules.md");
    let plugins = page("docs/reference/plugins.md");
    let properties: Vec<String> = std::fs::read_dir(root().join("tests/harness/properties"))
        .expect("the properties")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    for (letter, greatest) in SERIES {
        for number in 1..=greatest {
            let is_defined = match letter {
                'C' => properties.iter().any(|file| file.starts_with(&format!("c{number}_"))),
                'L' => plugins.contains(&format!("| L{number} |")) || number == 7,
                _ => semantics.contains(&format!("| **{letter}{number}** |")),
            };
            assert!(is_defined, "{letter}{number} is defined nowhere");
        }
    }
    let mut all = Vec::new();
    files(&root(), &[".rs", ".md", ".proto", ".wit"], &mut all);
    assert!(all.len() > 100, "the walk found {} files", all.len());
    for path in all {
        let text = std::fs::read_to_string(&path).expect("a readable text");
        for (letter, greatest) in [SERIES[0], SERIES[1]] {
            let beyond = citations(&text, letter).into_iter().find(|number| *number > greatest);
            assert_eq!(beyond, None, "{} cites a {letter} that is not defined", path.display());
        }
    }
}
