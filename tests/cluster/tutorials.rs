//! Runs the `console` blocks of a page of the manual against a real cluster.
//!
//! A line that starts with `$ ` is a shell command, and the lines after it are its expected output, standard error
//! included. `…` matches any text, and runs of white space count as one space.

use crate::{datacenters::create_ready, direct, eventually, executable};
use anyhow::ensure;
use merganser_examples::local::LocalCluster;
use std::path::Path;
use tokio::process::Command;

/// Commands that change nothing, and may be repeated until the cluster has caught up.
const READS: [&str; 3] = ["merganser get ", "merganser query ", "merganser cluster status"];

/// Subcommands that get no `--timeout`: they send no request to a node, or wait long enough by default.
const OWN_TIMEOUT: [&str; 2] = ["dev ", "plugin "];

pub(crate) struct Step {
    pub(crate) command: String,
    expected: String,
}

pub(crate) fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            if let Some(command) = line.strip_prefix("$ ") {
                steps.push(Step { command: command.to_owned(), expected: String::new() });
            } else {
                let step = steps.last_mut().expect("a block starts with a command");
                step.expected.extend([line, "\n"]);
            }
        }
    }
    steps
}

fn matches(expected: &str, output: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (expected, output) = (squeeze(expected), squeeze(output));
    let parts: Vec<&str> = expected.split('…').map(str::trim).collect();
    let [first, middle @ .., last] = &parts[..] else { return expected == output };
    let inner = output.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    inner
        .and_then(|inner| middle.iter().try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

async fn run(step: &Step, directory: &Path, node: &str) -> anyhow::Result<()> {
    let programs = executable().parent().expect("the program is in a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
    // The longer timeout lets a busy machine compile a plugin.
    let command = match step.command.strip_prefix("merganser ") {
        Some(arguments) if !OWN_TIMEOUT.iter().any(|start| arguments.starts_with(start)) => {
            format!("merganser --timeout 60s {arguments}")
        }
        _ => step.command.clone(),
    };
    let output = Command::new("sh")
        .args(["-c", &format!("{command} 2>&1")])
        .current_dir(directory)
        .env_clear()
        // Toolchains need their settings.
        .envs(std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"MERGANSER_")))
        .envs([("PATH", path.as_str()), ("MERGANSER_NODE", node)])
        .output()
        .await?;
    let text = String::from_utf8_lossy(&output.stdout);
    let shows_an_error = step.expected.starts_with("merganser: ");
    ensure!(output.status.success() != shows_an_error, "{}:\n{text}", output.status);
    ensure!(matches(&step.expected, &text), "expected:\n{}\ngot:\n{text}", step.expected);
    Ok(())
}

/// Runs the steps of the page `name`, and panics if one prints something else than the page shows.
pub(crate) async fn follow(name: &str, steps: &[Step], directory: &Path, node: &str) {
    assert!(!steps.is_empty(), "{name} has no commands");
    for step in steps {
        let what = format!("{name}: {}", step.command);
        let attempt = async || run(step, directory, node).await;
        if READS.iter().any(|read| step.command.starts_with(read)) {
            eventually(&what, attempt).await;
        } else if let Err(error) = attempt().await {
            panic!("{what}: {error:#}");
        }
    }
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn the_commands_of_the_datacenter_guide_print_what_it_shows() {
    let page = include_str!("../../docs/how-to/use-several-datacenters.md");
    let (directory, options) =
        (tempfile::tempdir().unwrap(), ["--datacenters", "eu=3,us=3", "--wan-delay", "80ms"]);
    assert!(page.contains(&format!("merganser dev {}", options.join(" "))));
    let data = directory.path().join("merganser-data");
    let cluster = LocalCluster::start_with(executable(), &data, &options).await.unwrap();
    let node = &cluster.addresses()[0];
    create_ready(&direct(&cluster, node).await.admin(), "warm-up", "pn-counter").await;
    follow("the datacenter guide", &steps(page), directory.path(), node).await;
    cluster.stop().await.unwrap();
}

#[test]
fn only_an_ellipsis_and_white_space_may_differ_from_the_output() {
    assert!(matches("a  b\n", "a b"));
    assert!(matches("a …; c\n…", "a b; c\nd\ne"));
    assert!(matches("…\nb\n…", "b"));
    assert!(!matches("", "a"));
    assert!(!matches("a", "a b"));
    assert!(!matches("a…a", "a"));
    assert!(!matches("…b…a…", "a b"));
}
