//! Tests what a new user runs: the examples, the demo, and the error handling of `merganser dev`.

use crate::{direct, executable, merganser, text};
use merganser_examples::{local::LocalCluster, quickstart, shopping_cart, siblings};
use tokio::process::Command;

#[tokio::test]
async fn the_examples_do_what_they_say() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    quickstart::run(&client).await.unwrap();
    assert_eq!(siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = shopping_cart::run(&client).await.unwrap();
    assert_eq!(carts.set, r#"["eggs","tea"]"#);
    assert_eq!(carts.resolved, r#"{"milk":2,"tea":2}"#);
    // Run them again, on the data of the first run.
    quickstart::run(&client).await.unwrap();
    assert_eq!(siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn the_demo_runs_to_its_end_and_can_be_run_again() {
    if merganser_long_tests::skipped() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        let mut command = Command::new(executable());
        command.args(["dev", "--demo", "--exit", "--base-port", "0", "--dir"]).arg(directory.path());
        if run == 2 {
            // A machine without a toolchain.
            command.env("PATH", "");
        }
        let output = command.output().await.unwrap();
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "run {run} failed\n{out}\n{err}");
        for part in [
            "A cluster of 3 nodes is up",
            "Our trip to the lakes",
            r#"{"eggs":6,"milk":1}"#,
            "5. Every node gives the same answers",
            "All nodes have stopped.",
        ] {
            assert!(out.contains(part), "run {run} lacks {part:?}\n{out}");
        }
        assert!(!out.contains('\u{1b}'), "colours are for terminals");
        assert!(run == 1 || out.contains("The plugin could not be built on this machine."), "{out}");
    }
}

#[tokio::test]
async fn a_second_supervisor_is_refused_and_invalid_commands_change_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::start_in(executable(), directory.path(), 3).await.unwrap();
    let second =
        Command::new(executable()).args(["dev", "--dir"]).arg(directory.path()).output().await.unwrap();
    assert!(!second.status.success());
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(said.contains("another `merganser dev`") && said.contains("--dir"), "{said}");

    for word in ["cut", "cut a | a", "kill z", "explode", "heal now", "resume"] {
        cluster.console(word).await.unwrap_err();
    }
    let status = cluster.console("status").await.unwrap();
    let up = |node: &serde_json::Value| node["sees"]["up"].as_array().map(Vec::len);
    let seen: Vec<_> = status["nodes"].as_array().unwrap().iter().map(up).collect();
    assert_eq!(seen, [Some(2), Some(2), Some(2)], "{status}");

    conditional_writes_set_the_exit_code(&cluster).await;

    cluster.console("stop c").await.unwrap();
    let refused = cluster.console("pause c").await.unwrap_err().to_string();
    assert!(refused.contains("`restart c` starts it"), "{refused}");
    cluster.console("restart c").await.unwrap();
    let shown = text(&merganser(&cluster, &cluster.addresses(), &["cluster", "status"]).await);
    assert!(cluster.addresses().iter().all(|address| shown.contains(address.as_str())), "{shown}");
    cluster.stop().await.unwrap();
}

/// Checks the flags of conditional writes, and the exit codes that a script sees.
async fn conditional_writes_set_the_exit_code(cluster: &LocalCluster) {
    let directory = tempfile::tempdir().unwrap();
    let context = directory.path().join("context").to_string_lossy().into_owned();
    let rows: [(&[&str], i32); 10] = [
        (&["keyspace", "create", "leases", "--policy", "siblings"], 0),
        (&["put", "leases", "printer", "ada", "--if-absent"], 0),
        (&["put", "leases", "printer", "ben", "--if-absent"], 6),
        (&["get", "leases", "printer", "--context-file", &context], 0),
        (&["put", "leases", "printer", "cleo", "--read-first", "--if-unchanged"], 0),
        (&["get", "leases", "printer", "--at-least", &context, "--read", "ONE"], 0),
        (&["put", "leases", "printer", "ada again", "--context-file", &context, "--if-unchanged"], 6),
        (&["del", "leases", "printer", "--context-file", &context, "--if-unchanged"], 6),
        (&["put", "leases", "printer", "ben", "--if-unchanged"], 2),
        (&["del", "leases", "printer", "--read-first", "--if-unchanged"], 0),
    ];
    for (arguments, exit) in rows {
        let output = merganser(cluster, &cluster.addresses(), arguments).await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(exit), "{arguments:?}: {said}");
        assert!(exit != 6 || said.contains("nothing was changed"), "{said}");
    }
}
