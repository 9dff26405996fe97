//! Checks that each client's README shows its example. `tests/cluster/first_use.rs` runs the examples, except with
//! the modules that upgraded keyspaces keep.

use crate::{
    cluster::executable,
    driver::{Driver, file},
    eventually,
};
use anyhow::{Context as _, Result, ensure};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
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

#[tokio::test]
#[ignore = "exhaustive: needs the TypeScript client"]
async fn exhaustive_automerge_syncs_with_a_released_module() -> Result<()> {
    if Driver::start("typescript").await.is_none() {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let cluster = LocalCluster::start_in(&executable(), directory.path(), 1).await?;
    let admin = cluster.client()?.connect(cluster.addresses()).await?.admin();
    eventually(async || Ok(ensure_keyspace(&admin, "notes", "lattice:automerge-0.1.2").await?)).await?;
    let mut example = tokio::process::Command::new(file("clients/typescript/run"));
    example.env("MERGANSER_NODE", &cluster.addresses()[0]).env("MERGANSER_TLS", cluster.certificates());
    let output = example.arg("example-automerge").output().await?;
    cluster.stop().await?;
    ensure!(output.stdout == b"Buy oat milk and tea\n", "{output:?}");
    Ok(())
}
