//! Tests that the program accepts what people type and what their editors save, in any environment, and that
//! the commands it suggests work.

use crate::{eventually, executable, text};
use anyhow::ensure;
use merganser_examples::local::LocalCluster;
use std::{ffi::OsStr, fs, os::unix::ffi::OsStrExt as _, path::Path, process::Output};
use tokio::process::Command;

const LATIN1: &[u8] = b"caf\xe9";

/// Returns a command that runs in `dir`, without HOME and with environment variables that are invalid or not
/// UTF-8.
fn program(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(executable());
    command.current_dir(dir).env_clear().args(line.split_whitespace());
    command.envs([("LC_ALL", "tr_TR.ISO-8859-9"), ("TZ", ":/nowhere"), ("TERM", ""), ("COLUMNS", "-1")]);
    command.env("OTHER", OsStr::from_bytes(LATIN1)).env(OsStr::from_bytes(LATIN1), "1");
    command
}

async fn run(dir: &Path, line: &str) -> Output {
    program(dir, line).output().await.unwrap()
}

fn refusal(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(1..=6)), "{}: {said}", output.status);
    said
}

/// Saves the certificates in `dir` again, as Notepad and PowerShell do.
fn save_as_on_windows(dir: &Path) {
    for (name, as_utf16) in [("ca.crt", false), ("tls.crt", true), ("tls.key", false)] {
        let text = format!("\u{feff}{}", fs::read_to_string(dir.join(name)).unwrap().replace('\n', "\r\n"));
        let bytes = if as_utf16 {
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        } else {
            text.into_bytes()
        };
        fs::write(dir.join(name), bytes).unwrap();
    }
}

#[tokio::test]
#[ignore = "long: runs many commands on a real cluster"]
async fn commands_work_as_people_type_them_and_errors_suggest_a_fix() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let cluster = LocalCluster::start_in(executable(), &dir.join("merganser-data"), 1).await.unwrap();
    let node = cluster.addresses()[0].replace("127.0.0.1", "localhost");
    let ask = async |line: &str| run(dir, &format!("--timeout 1m30s --node {node} {line}")).await;
    save_as_on_windows(cluster.certificates());

    text(&ask("keyspace create notes --policy LWW --durability SYNC --ttl 1h30m").await);
    let shown = text(&run(dir, &format!("--node https://{node}/ keyspace show notes --json")).await);
    assert!(shown.contains(r#""ttl_ms":5400000"#) && shown.contains(r#""policy":"lww""#), "{shown}");
    let plain = run(dir, &format!("--node https://{node} --tls none keyspace list")).await;
    assert!(refusal(&plain).contains("requires TLS"));
    let mut put = program(dir, &format!("--node {node} put notes a --blind"));
    text(&put.arg(OsStr::from_bytes(LATIN1)).output().await.unwrap());
    assert_eq!(ask("get notes a").await.stdout, LATIN1);
    assert_eq!(text(&ask("scan notes a --from m --prefix b").await), "");

    assert!(
        refusal(&ask("keyspace create tags --policy resolver:or-set").await).contains("use lattice:or-set")
    );
    assert!(text(&ask("keyspace create tags --policy OR-Set").await).contains("lattice:or-set"));
    fs::write(dir.join("operation"), "\u{feff}{\"add\":\"x\"}").unwrap();
    assert!(refusal(&ask("apply tags t --file operation").await).contains("byte order mark"));
    fs::write(dir.join("empty"), "").unwrap();
    text(&ask("keyspace set tags --plugin-config operation").await);
    assert!(text(&ask("keyspace set tags --plugin-config empty --json").await).contains(r#""data":"""#));
    let said = refusal(&ask("keyspace set notes --n 5").await);
    assert!(said.contains("merganser cluster preview --copies notes:5"), "{said}");

    text(&ask("keyspace drop notes --yes notes").await);
    assert!(refusal(&ask("get notes a").await).contains("merganser keyspace restore"));
    assert!(refusal(&ask("keyspace show notes").await).contains("merganser keyspace list --dropped"));
    let said = refusal(&ask("keyspace create notes").await);
    assert!(!said.contains("next:"), "{said}");
    let suggested = said.split("`merganser ").last().unwrap().split('`').next().unwrap();
    text(&ask(suggested).await);
    text(&ask("keyspace create notes").await);

    // Use the right `ca.crt` with a certificate from another authority of the same name.
    text(&run(dir, "cert ca dev").await);
    text(&run(dir, "cert client eve").await);
    fs::copy(cluster.certificates().join("ca.crt"), dir.join("certs/clients/eve/ca.crt")).unwrap();
    for line in ["get notes a", "keyspace create other"] {
        // The node may close the connection before the client has read its alert.
        eventually("the refusal names its cause", async || {
            let said = refusal(&ask(&format!("--tls certs/clients/eve {line}")).await);
            ensure!(
                said.contains("authority did not sign it") && said.contains("merganser cert client"),
                "{said}"
            );
            Ok(())
        })
        .await;
    }
    fs::write(dir.join("certs/clients/eve/ca.crt"), b"\x30\x82\x01").unwrap();
    let said = refusal(&ask("--tls certs/clients/eve get notes a").await);
    assert!(said.contains("eve/ca.crt: no certificate in PEM format found"), "{said}");
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn check_config_reads_the_certificates() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    text(&run(dir, "cert ca c").await);
    text(&run(dir, "cert node a").await);
    let config = r#"
        node.name = "a"
        storage.dir = "data"
        tls.dir = "certs/nodes/a"
        cluster.name = "c"
        cluster.secret_file = "certs/cluster.secret"
        cluster.members = [{ name = "a", client_address = "localhost:1", peer_address = "localhost:2" }]"#;
    fs::write(dir.join("node.toml"), config).unwrap();
    let check = async || run(dir, "serve --config node.toml --check-config").await;
    save_as_on_windows(&dir.join("certs/nodes/a"));
    assert_eq!(text(&check().await), "the configuration is valid\n");
    fs::write(dir.join("certs/nodes/a/ca.crt"), "").unwrap();
    assert!(refusal(&check().await).contains("ca.crt: the file contains no certificate"));
}

#[tokio::test]
async fn arguments_that_are_not_text_and_empty_variables_cause_no_panic() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let with_latin1 = async |line| program(dir, line).arg(OsStr::from_bytes(LATIN1)).output().await.unwrap();
    assert_eq!(with_latin1("").await.status.code(), Some(2));
    // Other file systems refuse such names.
    if cfg!(target_os = "linux") {
        assert!(text(&with_latin1("--json cert ca c --dir").await).contains("caf\u{fffd}"));
        assert!(text(&with_latin1("--json manual").await).contains("caf\u{fffd}"));
    }
    for variable in ["MERGANSER_NODE", "MERGANSER_TLS"] {
        let empty = async |line| program(dir, line).env(variable, "").output().await.unwrap();
        assert!(
            refusal(
                &empty(if variable == "MERGANSER_TLS" {
                    "--node localhost:0 keyspace list"
                } else {
                    "keyspace list"
                })
                .await
            )
            .contains(variable)
        );
        text(&empty("serve --keys").await);
    }
}
