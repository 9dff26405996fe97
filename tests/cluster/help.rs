//! Tests the layout of the help, and runs its examples.

use crate::{executable, text};
use merganser_examples::local::LocalCluster;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

const EXAMPLES: &str = include_str!("../../cli/src/command_line/examples.txt");
/// The module that the example of `plugin push` uploads.
const CART: &[u8] = include_bytes!("../../plugins/artifacts/three-way-cart.wasm");
const COLUMNS: usize = 80;
/// Defines `merganser` for a shell. The timeout lets a busy machine compile a plugin.
const FUNCTION: &str = r#"merganser() { exec "$PROGRAM" --timeout 60s "$@"; }"#;

/// Returns a command's help, and asserts that it fits the terminal.
fn help<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut command = std::process::Command::new(executable());
    // The help shows the values of environment variables, which can have any length.
    command.args(words).arg("-h").env_clear().env("COLUMNS", COLUMNS.to_string());
    let help = text(&command.output().unwrap());
    for line in help.lines() {
        assert!(line.chars().count() <= COLUMNS, "{command:?}: {line}");
    }
    help
}

#[test]
fn commands_and_flags_have_headings() {
    assert!(help([]).contains("\n\nSingle-key commands:\n  get "));
    let help = help(["keyspace", "create"]);
    for (heading, flag) in
        [("Replication:", "--r <"), ("Conflicts:", "--policy <"), ("Global options:", "--node <")]
    {
        let section = help.split("\n\n").find(|section| section.contains(flag)).unwrap();
        assert!(section.starts_with(heading), "{flag}: {help}");
    }
}

#[tokio::test]
#[ignore = "long: runs many commands on a real cluster"]
async fn examples_are_shown_and_work() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cart.wasm"), CART).unwrap();
    let node = LocalCluster::start_temporary(executable()).await.unwrap();
    for example in EXAMPLES.lines() {
        let (_, call) = example.split_once("merganser ").unwrap();
        assert!(help(call.split(' ').take(2)).contains(&format!("\n  {example}\n")), "{example}");

        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{FUNCTION}; {example}")).current_dir(&dir).stdin(Stdio::null());
        shell.env("PROGRAM", executable().canonicalize().unwrap()).kill_on_drop(true);
        shell.env("MERGANSER_NODE", &node.nodes()[0].client).env("MERGANSER_TLS", node.certificates());
        if call.starts_with("watch ") {
            // A watch never ends by itself.
            let mut watch = shell.stdout(Stdio::piped()).spawn().unwrap();
            let line = BufReader::new(watch.stdout.take().unwrap()).lines().next_line().await.unwrap();
            assert!(line.unwrap().contains("milk"), "{example}");
        } else {
            let output = shell.output().await.unwrap();
            assert!(output.status.success(), "{example}: {output:?}");
        }
    }
    node.stop().await.unwrap();
}
