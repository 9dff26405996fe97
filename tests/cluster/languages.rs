//! Follows the plugin tutorial of every language with its real toolchain, and compares the resulting carts on one
//! cluster.
//!
//! A language whose toolchain is missing is skipped, unless `MERGANSER_TOOLCHAINS=required` is set.

use crate::{direct, eventually, executable, text, tutorials};
use anyhow::ensure;
use merganser_client::Keyspace;
use merganser_examples::local::LocalCluster;
use serde_json::Value;
use std::{io::Write as _, path::Path, process::Command};

struct Language {
    /// The value of `--lang`.
    name: &'static str,
    page: &'static str,
    /// What the page tells the reader to type differently for this language.
    changes: &'static [(&'static str, &'static str)],
    /// A further world, whose template uses a part of the SDK that the tutorial does not.
    other_world: Option<&'static str>,
}

const LANGUAGES: [Language; 6] = [
    Language { name: "rust", page: "first-plugin.md", changes: &[], other_world: None },
    Language { name: "c", page: "plugin-in-c.md", changes: &[], other_world: Some("resolver") },
    Language { name: "go", page: "plugin-in-go.md", changes: &[], other_world: Some("resolver") },
    Language { name: "assemblyscript", page: "plugin-in-assemblyscript.md", changes: &[], other_world: None },
    Language { name: "js", page: "plugin-in-javascript.md", changes: &[], other_world: None },
    Language {
        name: "ts",
        page: "plugin-in-javascript.md",
        changes: &[("--lang js", "--lang ts"), ("js-cart", "ts-cart")],
        other_world: None,
    },
];

/// The base, if there is one, the concurrent versions, and their merge.
const CONFLICTS: [(Option<&str>, &[&str], &str); 6] = [
    (
        Some(r#"{"milk":1,"tea":1}"#),
        &[r#"{"milk":1}"#, r#"{"milk":1,"tea":1,"eggs":6}"#],
        r#"{"eggs":6,"milk":1}"#,
    ),
    (
        Some(r#"{"a":5,"b":5,"c":5}"#),
        &[r#"{"a":1,"b":2}"#, r#"{"a":5,"b":3,"c":0}"#],
        r#"{"a":1,"b":3,"c":0}"#,
    ),
    (Some(r#"{"a":1,"b":1,"c":1}"#), &[r#"{"b":1,"c":1}"#, r#"{"a":1,"c":1}"#, r#"{"a":1,"b":1}"#], "{}"),
    (None, &[r#" { "a" : 4294967295 }"#, r#"{"a":1,"b":9,"b":2}"#], r#"{"a":4294967295,"b":2}"#),
    // Names that JavaScript treats specially, and an order in which UTF-8 differs from UTF-16.
    (
        None,
        &[r#"{"9":1,"10":2,"__proto__":3,"":4}"#, r#"{"\ud83d\ude00":5,"\uff21":6}"#],
        "{\"\":4,\"10\":2,\"9\":1,\"__proto__\":3,\"\u{ff21}\":6,\"😀\":5}",
    ),
    // Characters that JSON libraries escape differently.
    (None, &[r#"{"<\/\u2028>":1}"#, r#"{"\u0001\b\"\\":2}"#], "{\"\\u0001\\b\\\"\\\\\":2,\"</\u{2028}>\":1}"),
];

const NOT_CARTS: [&[u8]; 10] = [
    b"",
    b"null",
    b"[]",
    br#"{"a":1}x"#,
    br#"{"a":null}"#,
    br#"{"a":-1}"#,
    br#"{"a":1.5}"#,
    br#"{"a":4294967296}"#,
    br#"{"\ud83d":1}"#,
    b"{\"\xff\":1}",
];

#[tokio::test]
#[ignore = "exhaustive: needs the toolchain of each language"]
async fn exhaustive_six_commands_attach_a_cart_in_each_language_and_all_carts_agree() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let cluster = LocalCluster::start_in(executable(), &directory.join("merganser-data"), 3).await.unwrap();
    let node = &cluster.addresses()[0];
    let client = direct(&cluster, node).await;

    for language in LANGUAGES.iter().filter(|language| is_installed(language.name)) {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/tutorials").join(language.page);
        let page = std::fs::read_to_string(page).unwrap();
        let page = language.changes.iter().fold(page, |page, (from, to)| page.replace(from, to));
        let steps = tutorials::steps(&page);
        let attaching =
            steps.iter().take(6).find_map(|step| step.command.strip_prefix("merganser keyspace create "));
        let keyspace =
            attaching.expect("one of the first six commands attaches the plugin").split(' ').next();
        assert!(
            steps.iter().any(|step| step.command.starts_with("merganser plugin check ")),
            "{}",
            language.page
        );
        tutorials::follow(language.page, &steps, directory, node).await;
        assert_is_the_cart(language.name, &client.keyspace(keyspace.unwrap())).await;

        if let Some(world) = language.other_world {
            let project = format!("{}-{world}", language.name);
            let new = ["new", &project, "--lang", language.name, "--world", world];
            for arguments in [&new[..], &["test", &project]] {
                text(&plugin_command(directory, arguments).output().unwrap());
            }
        }
    }
    cluster.stop().await.unwrap();
}

async fn assert_is_the_cart(language: &str, carts: &Keyspace) {
    for (number, (base, versions, merged)) in CONFLICTS.into_iter().enumerate() {
        let key = format!("conflict {number}");
        if let Some(base) = base {
            carts.put_blind(&key, base).await.unwrap();
        }
        let read = carts.get(&key).await.unwrap();
        for version in versions {
            carts.put(&key, *version, read.context()).await.unwrap();
        }
        eventually(&format!("{language} merges {versions:?}"), async || {
            let entry = carts.get(&key).await?;
            ensure!(entry.value()?.is_some_and(|value| value == merged), "{entry:?}");
            Ok(())
        })
        .await;
    }
    let nested = [br#"{"a":"#.repeat(20_000), b"[".repeat(100_000)];
    for value in NOT_CARTS.into_iter().chain(nested.iter().map(Vec::as_slice)) {
        let what = format!("{language}: {:.40}", value.escape_ascii().to_string());
        let error = carts.put_blind("not a cart", value.to_vec()).await.expect_err(&what);
        assert!(error.what().contains("rejected by the keyspace's plugin (malformed)"), "{what}: {error}");
    }
}

pub(crate) fn is_installed(language: &str) -> bool {
    let probe = match language {
        "rust" => r#"test -d "$(rustc --print target-libdir --target wasm32-unknown-unknown)""#,
        "c" => "zig version || python-zig version || python3 -m ziglang version || (clang -v && wasm-ld -v)",
        "go" => "go version",
        _ => "node --version && npm --version",
    };
    let is_installed = Command::new("sh").args(["-c", probe]).output().unwrap().status.success();
    if !is_installed {
        let is_required = std::env::var("MERGANSER_TOOLCHAINS").is_ok_and(|value| value == "required");
        assert!(!is_required, "the toolchain for {language} is missing: `{probe}` failed");
        // The test harness would capture `eprintln!`.
        let _ = writeln!(std::io::stderr(), "skipped the plugin in {language}: its toolchain is missing");
    }
    is_installed
}

pub(crate) fn plugin_command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(executable());
    command.arg("plugin").args(arguments).current_dir(directory);
    command
}

#[test]
fn a_missing_toolchain_is_named_with_a_way_to_install_it() {
    let directory = tempfile::tempdir().unwrap();
    for (language, program, install) in [
        ("rust", "cargo", "https://rustup.rs"),
        ("c", "zig", "pip install ziglang"),
        ("go", "go", "brew install go"),
        ("assemblyscript", "node", "https://nodejs.org"),
        ("js", "node", "https://nodejs.org"),
        ("ts", "node", "https://nodejs.org"),
    ] {
        text(&plugin_command(directory.path(), &["new", language, "--lang", language]).output().unwrap());
        let mut build = plugin_command(directory.path(), &["build", language, "--json"]);
        let built = build.env("PATH", directory.path().join("empty")).output().unwrap();
        let said: Value = serde_json::from_slice(&[built.stdout, built.stderr].concat()).unwrap();
        assert_eq!(built.status.code(), Some(1), "{said}");
        assert!(said["error"]["message"].as_str().unwrap().contains(program), "{said}");
        assert!(said["error"]["hint"].as_str().unwrap().contains(install), "{said}");
    }
}
