//! Tests what an author can tell the law checker, and that Rust projects can use crates that need random numbers.

use crate::{executable, languages, merganser, text};
use merganser_examples::local::LocalCluster;
use merganser_plugin_host::laws::Settings;
use serde_json::Value;
use std::{fs, path::Path};

/// Keeps the later of two times, and draws random numbers for the key `random`.
const LATEST_TIME: &str = r#"
use merganser_plugin_sdk::{Base, KeyInfo, Rejection, Sibling, ThreeWay, Verdict, export_three_way};

struct Latest;

fn time(value: Option<&[u8]>) -> Option<u32> {
    serde_json::from_slice(value?).ok()
}

impl ThreeWay for Latest {
    fn merge(key: &KeyInfo, _: &Base, left: &Sibling, right: &Sibling) -> Verdict {
        if key.key == b"random" {
            let mut old = [0; 8];
            old_random::getrandom(&mut old).unwrap();
            let numbers = [u64::from_le_bytes(old), new_random::u64().unwrap(), new_random::u64().unwrap()];
            return Verdict::keep(format!("{numbers:?}"));
        }
        time(left.value()).max(time(right.value())).map_or(Verdict::Delete, |time| Verdict::keep(time.to_string()))
    }

    fn validate(_: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
        time(Some(value)).map(drop).ok_or_else(|| Rejection::malformed("not a time"))
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        Some(seed.first()?.to_string().into())
    }
}

export_three_way!(Latest);
"#;
/// Both ask for the browser's random numbers, as many crates do on this target.
const GETRANDOM: &str = r#"[dependencies]
old_random = { package = "getrandom", version = "0.2", features = ["js"] }
new_random = { package = "getrandom", version = "0.4", features = ["wasm_js"] }"#;

fn plugin(directory: &Path, line: &str) -> std::process::Output {
    languages::plugin_command(directory, &line.split(' ').collect::<Vec<_>>()).output().unwrap()
}

#[test]
#[ignore = "long: runs several law checks"]
fn warnings_fail_only_if_they_are_denied() {
    let directory = tempfile::tempdir().unwrap();
    let denying = Settings { deny_warnings: true, ..Settings::default() };
    let module = denying.embed_in(include_bytes!("../../plugins/artifacts/lww.wasm"));
    fs::write(directory.path().join("denying.wasm"), module).unwrap();
    // The latest write wins in `lww`, which violates L4.
    for (line, code) in [
        ("lww", 0),
        ("lww --deny-warnings", 1),
        ("lww --deny-warnings --allow L1,L4", 0),
        ("denying.wasm", 1),
        ("denying.wasm --allow L4", 0),
        ("denying.wasm --deny-warnings=false", 0),
    ] {
        let checked = plugin(directory.path(), &format!("check {line} --cases 20 --json"));
        let report: Value = serde_json::from_slice(&checked.stdout).unwrap();
        assert_eq!(checked.status.code(), Some(code), "{line}: {report}");
        assert_eq!(report["denied"][0] == "L4", code == 1, "{line}: {report}");
    }
    let pushed = plugin(directory.path(), "push denying.wasm");
    let said = String::from_utf8_lossy(&pushed.stderr);
    assert!(said.contains("DENIED  L4") && said.contains("remedy:") && said.contains("--allow L4"), "{said}");
    // This one passes the check, and fails at the missing directory of certificates.
    let pushed = plugin(directory.path(), "push denying.wasm --allow L4 --tls missing");
    let said = String::from_utf8_lossy(&pushed.stderr);
    assert!(said.contains("warning: the plugin violates L4") && !said.contains("DENIED"), "{said}");
}

#[tokio::test]
#[ignore = "long: runs several law checks"]
async fn a_plugin_that_loses_edits_attaches_only_if_it_declares_that() {
    let directory = tempfile::tempdir().unwrap();
    // This merge takes an array as one value. The settings make it differ from the built-in module.
    let module = Settings::default()
        .embed_in(include_bytes!("../../plugin-host/tests/replaced/0.1.2/json-merge.wasm"));
    let file = directory.path().join("lossy.wasm");
    fs::write(&file, module).unwrap();
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = cluster.addresses();
    let push = ["plugin", "push", file.to_str().unwrap(), "--name", "lossy"];
    let create = ["keyspace", "create", "lists", "--policy", "lossy"];
    let refusal = async |arguments: &[&str]| {
        let output = merganser(&cluster, &nodes, arguments).await;
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    assert!(refusal(&["plugin", "check", push[2], "--cases", "10"]).await.contains("--allow L11"));
    text(&merganser(&cluster, &nodes, &[&push[..], &["--unchecked"]].concat()).await);
    assert!(refusal(&create).await.contains("it loses data (L11)"));
    text(&merganser(&cluster, &nodes, &[&push[..], &["--allow", "L11"]].concat()).await);
    text(&merganser(&cluster, &nodes, &create).await);
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "exhaustive: needs the Wasm target"]
async fn exhaustive_a_rust_project_has_fixed_random_numbers_and_declares_its_edits() {
    if !languages::is_installed("rust") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    text(&plugin(directory.path(), "new latest"));
    let project = directory.path().join("latest");
    let replace = |file: &str, from: &str, to: &str| {
        let old = fs::read_to_string(project.join(file)).unwrap();
        fs::write(project.join(file), old.replacen(from, to, 1)).unwrap();
    };
    replace("Cargo.toml", "[dependencies]", GETRANDOM);
    for (file, content) in [("src/lib.rs", LATEST_TIME), ("a", "1"), ("b", "2")] {
        fs::write(project.join(file), content).unwrap();
    }

    let drawn = [(); 2].map(|()| text(&plugin(&project, "run a b --key random")));
    let numbers: std::collections::BTreeSet<u64> = serde_json::from_str(&drawn[0]).unwrap();
    assert!(drawn[0] == drawn[1] && numbers.len() == 3, "{drawn:?}");

    let cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = cluster.addresses();
    let push = ["plugin", "push", project.to_str().unwrap(), "--unchecked"];
    let pushed = text(&merganser(&cluster, &nodes, &push).await);
    assert!(pushed.contains("law check: failed: it violates L10"), "{pushed}");
    replace("merganser-plugin.toml", "\n[edits]", "\n[edits]\n\"\" = \"rises\"");
    text(&plugin(&project, "check"));
    text(&merganser(&cluster, &nodes, &push[..3]).await);
    text(&merganser(&cluster, &nodes, &["keyspace", "create", "times", "--policy", "latest"]).await);
    cluster.stop().await.unwrap();
}
