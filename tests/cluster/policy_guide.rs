//! Tests the code in the guide to choosing a policy. Each block is part of an example program, and those are run.

use crate::tutorials::{follow, steps};
use crate::{executable, prepared::has_client, root, text};
use merganser_examples::local::LocalCluster;
use tokio::process::Command;

const GUIDE: &str = "docs/how-to/choose-policy-and-quorums.md";
const NEEDS: usize = 8;

/// Each client, the name of its code blocks, and its program.
const LANGUAGES: [(&str, &str, &str); 3] = [
    ("python", "python", "examples/python/policies.py"),
    ("typescript", "ts", "examples/typescript/policies.mts"),
    ("go", "go", "examples/go/policies/main.go"),
];

/// What each program prints.
const OUTPUT: &str = "\
name: true false
stock: true false
lease: true false true
cart: 1 2
login: true false
counter: 2
limit: true true false
cache: <h1>Tea</h1>
";

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// Asserts that a page has `count` code blocks of the language `name`, and that each is in one of the files.
pub(crate) fn assert_blocks_are_from(page: &str, name: &str, count: usize, paths: &[&str]) {
    let (guide, opening) = (read(page), format!("```{name}\n"));
    let sources: String = paths.iter().copied().map(read).collect();
    let blocks: Vec<&str> = guide.split(opening.as_str()).skip(1).collect();
    assert_eq!(blocks.len(), count, "{name}");
    for block in blocks {
        let (code, _) = block.split_once("```").unwrap();
        assert!(sources.contains(code), "{paths:?} lack:\n{code}");
    }
}

#[test]
fn code_blocks_are_from_the_examples() {
    for (_, name, path) in LANGUAGES {
        assert_blocks_are_from(GUIDE, name, NEEDS, &[path]);
    }
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn examples_work() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("merganser-data");
    let cluster = LocalCluster::start_in(executable(), &data, 1).await.unwrap();
    let node = &cluster.addresses()[0];
    follow(GUIDE, &steps(&read(GUIDE)), directory.path(), node).await;
    for (language, ..) in LANGUAGES.into_iter().filter(|(language, ..)| has_client(language)) {
        let mut program = Command::new(root().join(format!("clients/{language}/run")));
        program
            .arg("example-policies")
            .env("MERGANSER_NODE", node)
            .env("MERGANSER_TLS", cluster.certificates());
        let output = text(&program.output().await.unwrap());
        assert_eq!(output.replace("True", "true").replace("False", "false"), OUTPUT, "{language}");
    }
    cluster.stop().await.unwrap();
}
