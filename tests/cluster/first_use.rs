//! Follows the README, the tutorials and the examples in a reader's order, on the one cluster that the README
//! starts, and again after a restart.
//!
//! The quick run leaves out what takes long: the demo, the tutorials and the clients in other languages.
//! Only the exhaustive run repeats those after the restart.

use crate::tutorials::{follow, steps};
use crate::{executable, prepared::has_client, root, text};
use merganser_client::{Client, Tls};
use merganser_examples::{quickstart, shopping_cart, siblings};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

const README: &str = "README.md";
const FIRST_CLUSTER: &str = "docs/tutorials/first-cluster.md";
const FIRST_PLUGIN: &str = "docs/tutorials/first-plugin.md";

/// What the plugin tutorial tells readers without a Wasm toolchain to type instead.
const WITHOUT_WASM_TARGET: [(&str, &str); 4] = [
    ("--plugin my-cart", "--plugin plugins/artifacts/three-way-cart.wasm"),
    (
        "plugin test my-cart",
        "plugin test plugins/artifacts/three-way-cart.wasm --conflicts my-cart/conflicts",
    ),
    ("plugin check my-cart", "plugin check plugins/artifacts/three-way-cart.wasm"),
    ("plugin push my-cart", "plugin push plugins/artifacts/three-way-cart.wasm --name my-cart"),
];

/// The clients that an example needs, its command, and its output.
const CLIENT_EXAMPLES: [(&[&str], &str, &str); 7] = [
    (&["python"], "clients/python/run example", "… [b'milk', b'tea'] b'milk,tea' …"),
    (&["python"], "clients/python/run example-asyncio", "…0"),
    (&["typescript"], "clients/typescript/run example", "… [ 'milk', 'tea' ] milk,tea …"),
    (&["typescript"], "clients/typescript/run example-automerge", "… Buy oat milk and tea"),
    (&["typescript"], "clients/typescript/run example-yjs", "… Buy oat milk and tea"),
    (&["go"], "clients/go/run example", r#"… "grace" has ["milk… hits: …"#),
    (&["python", "typescript"], "examples/shopping-list/run", "… crème 1,eggs 12,tea 2"),
];

#[tokio::test]
async fn pages_work_in_order_and_after_restart() {
    let is_long = merganser_long_tests::enabled();
    let is_exhaustive = merganser_long_tests::exhaustive();
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    std::os::unix::fs::symlink(root().join("plugins"), directory.join("plugins")).unwrap();
    let readme = page(README);
    assert!(readme.contains("cargo run -- dev --demo"));
    let tutorial = page(FIRST_CLUSTER);
    let (tutorial, start_over) = tutorial.split_once("## Start over").unwrap();

    let flags = if is_long { &["--base-port", "0", "--demo"][..] } else { &["--base-port", "0"] };
    let cluster = Dev::start(directory, flags).await;
    cluster.follow(README, &readme).await;
    if is_long {
        assert_is_whole_demo(&cluster.output);
        cluster.follow(FIRST_CLUSTER, tutorial).await;
        cluster.follow(FIRST_PLUGIN, &page(FIRST_PLUGIN)).await;
        run_client_examples(&cluster).await;
    }
    run_rust_examples(&cluster).await;
    cluster.stop().await;

    if is_exhaustive {
        // This demo finds the tutorial's fourth node, and no toolchain.
        let output = text(&dev(directory, &["--demo", "--exit"]).env("PATH", "").output().await.unwrap());
        assert_is_whole_demo(&output);
        for part in
            ["A cluster of 4 nodes is up again", "The plugin could not be built", "All nodes have stopped."]
        {
            assert!(output.contains(part), "{part:?} is missing in\n{output}");
        }
    }
    let cluster = Dev::start(directory, &[]).await;
    cluster.follow(README, &readme).await;
    if is_exhaustive {
        cluster.follow(FIRST_CLUSTER, start_over).await;
        cluster.follow(FIRST_CLUSTER, tutorial).await;
        run_client_examples(&cluster).await;
    }
    run_rust_examples(&cluster).await;
    cluster.stop().await;
}

#[tokio::test]
async fn address_survives_a_killed_supervisor() {
    let directory = tempfile::tempdir().unwrap();
    let mut first = Dev::start(directory.path(), &["--base-port", "0", "--nodes", "1"]).await;
    first.process.kill().await.unwrap();
    let second = Dev::start(directory.path(), &[]).await;
    assert_eq!(second.addresses, first.addresses);
    second.stop().await;
}

fn assert_is_whole_demo(output: &str) {
    for part in ["Our trip to the lakes", r#"{"eggs":6,"milk":1}"#, "5. Every node gives the same answers"] {
        assert!(output.contains(part), "{part:?} is missing in\n{output}");
    }
    assert!(!output.contains('\u{1b}'), "colors are for terminals");
}

async fn run_rust_examples(cluster: &Dev<'_>) {
    let tls = Tls::read(cluster.directory.join("merganser-data/client")).unwrap();
    let builder = Client::builder().tls(tls).timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = builder.connect(&cluster.addresses[..1]).await.unwrap();
    quickstart::run(&client).await.unwrap();
    assert_eq!(siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = shopping_cart::run(&client).await.unwrap();
    assert_eq!(carts.set, r#"["eggs","tea"]"#);
    assert_eq!(carts.resolved, r#"{"milk":2,"tea":2}"#);
}

async fn run_client_examples(cluster: &Dev<'_>) {
    for (languages, command, output) in CLIENT_EXAMPLES {
        if languages.iter().all(|language| has_client(language)) {
            let block = format!("```console\n$ '{}'/{command}\n{output}\n```", root().display());
            cluster.follow("the examples", &block).await;
        }
    }
}

fn page(name: &str) -> String {
    let mut page = std::fs::read_to_string(root().join(name)).unwrap();
    for (with_target, without) in WITHOUT_WASM_TARGET {
        page = page.replace(with_target, without);
    }
    page
}

fn dev(directory: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(executable());
    command.arg("dev").args(flags).current_dir(directory).stdin(Stdio::null());
    command
}

/// `merganser dev` as a reader runs it: with text output, and with its data below the working directory.
struct Dev<'a> {
    directory: &'a Path,
    process: Child,
    /// What it printed until it was ready for the reader.
    output: String,
    addresses: Vec<String>,
}

impl<'a> Dev<'a> {
    async fn start(directory: &'a Path, flags: &[&str]) -> Dev<'a> {
        let last_line = if flags.contains(&"--demo") { "Make a conflict yourself" } else { "Web console:" };
        let mut process = dev(directory, flags).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(process.stdout.as_mut().unwrap());
        let mut output = String::new();
        while !output.contains(last_line) {
            assert_ne!(stdout.read_line(&mut output).await.unwrap(), 0, "`dev` ended early:\n{output}");
        }
        let plan = std::fs::read_to_string(directory.join("merganser-data/dev.toml")).unwrap();
        let plan: toml::Table = plan.parse().unwrap();
        let nodes = plan["node"].as_array().unwrap();
        let addresses = nodes.iter().map(|node| format!("127.0.0.1:{}", node["client_port"])).collect();
        Dev { directory, process, output, addresses }
    }

    /// Runs the commands of a page, with this cluster's addresses in place of the default ones.
    async fn follow(&self, name: &str, page: &str) {
        let mut page = page.to_owned();
        for (port, address) in (7401..).zip(&self.addresses) {
            page = page.replace(&format!("127.0.0.1:{port}"), address);
        }
        follow(name, &steps(&page), self.directory, &self.addresses[0]).await;
    }

    async fn stop(mut self) {
        self.press_ctrl_c();
        assert_eq!(self.process.wait().await.unwrap().code(), Some(0));
    }

    fn press_ctrl_c(&self) {
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, Signal::INT);
        }
    }
}

impl Drop for Dev<'_> {
    /// Stops the nodes after a failed assertion. They would outlive a killed supervisor.
    fn drop(&mut self) {
        self.press_ctrl_c();
    }
}
