//! Checks that each client's README shows its example. `tests/cluster/first_use.rs` runs the examples.

use crate::driver::file;
use anyhow::{Context as _, Result, ensure};
use std::fs;

/// The languages that have an example, each with the name of its code blocks.
const LANGUAGES: [(&str, &str); 3] = [("python", "python"), ("typescript", "ts"), ("go", "go")];

#[test]
fn each_readme_shows_its_example() -> Result<()> {
    for (language, block) in LANGUAGES {
        let path = format!("clients/{language}/README.md");
        let readme = fs::read_to_string(file(&path)).context(path)?;
        let (_, rest) = readme.split_once(&format!("```{block}\n")).context("the README has no example")?;
        let (shown, _) = rest.split_once("```").context("the code block does not end")?;
        let files = fs::read_dir(file(&format!("examples/{language}")))?.flatten();
        let mut sources = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        ensure!(
            sources.any(|source| source.contains(shown)),
            "examples/{language} lacks the README's example"
        );
    }
    Ok(())
}
