//! Runs the clients' examples on the cluster, and checks that each README shows its example.

use crate::{
    driver::{PATIENCE, file},
    say,
};
use anyhow::{Context as _, Result, ensure};
use merganser_examples::local::LocalCluster;
use std::fs;
use tokio::process::Command;

/// The languages that have an example, each with the name of its code blocks.
const LANGUAGES: [(&str, &str); 3] = [("python", "python"), ("typescript", "ts"), ("go", "go")];

pub(crate) async fn run_all(cluster: &LocalCluster, clients: &[&str]) -> Vec<(&'static str, Result<()>)> {
    let mut results = Vec::new();
    for (language, _) in LANGUAGES.into_iter().filter(|(language, _)| clients.contains(language)) {
        results.push((language, run(cluster, &format!("clients/{language}/run"), &["example"]).await));
    }
    if clients.contains(&"python-asyncio") {
        results.push(("python-asyncio", run(cluster, "clients/python/run", &["example-asyncio"]).await));
    }
    if clients.contains(&"python") && clients.contains(&"typescript") {
        results.push(("the shopping list", run(cluster, "examples/shopping-list/run", &[]).await));
    } else {
        say("skipped the shopping list: it needs the python and typescript clients");
    }
    results
}

async fn run(cluster: &LocalCluster, script: &str, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(file(script));
    command.env("MERGANSER_NODE", cluster.addresses().join(",")).env("MERGANSER_TLS", cluster.certificates());
    let output =
        tokio::time::timeout(PATIENCE, command.args(arguments).kill_on_drop(true).output()).await??;
    let printed = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{script}: {}\n{}", output.status, String::from_utf8_lossy(&printed));
    Ok(())
}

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
