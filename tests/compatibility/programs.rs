//! Compiles and runs the released examples and plugin templates. They are modules of this test, so the
//! templates' own unit tests run too.

use crate::{
    client_api,
    dev::Dev,
    fixture::Cluster,
    release::{Recording, Release, program, releases_dir},
    releases::{release_0_1_0, release_0_1_1, release_0_1_2, release_0_1_3},
};
use merganser_client::Client;
use serde_json::{Value, json};
use std::{fs, time::Duration};

/// Declares the Rust sources of a release.
const MODULES: &str = r#"mod client_api;
#[path = "examples/src/lib.rs"]
pub mod examples;
#[path = "templates/lattice.rs"]
mod lattice_template;
#[path = "templates/resolver.rs"]
mod resolver_template;
#[path = "templates/three-way.rs"]
mod three_way_template;
#[path = "templates/replicated-type.rs"]
mod replicated_type_template;
"#;

fn record(recording: &Recording) {
    for plugin in ["pn-counter", "template-cart", "three-way-cart"] {
        let file = format!("plugins/artifacts/{plugin}.wasm");
        recording.write(&file, fs::read(recording.source.join(&file)).unwrap());
    }
    for entry in fs::read_dir(recording.source.join("examples/src")).unwrap().map(Result::unwrap) {
        if entry.path().is_file() {
            let file = format!("examples/src/{}", entry.file_name().to_str().unwrap());
            // The example crate becomes a module.
            recording.write(&file, recording.read_source(&file).replace("crate::", "super::"));
        }
    }
    for world in ["lattice", "resolver", "three-way", "replicated-type"] {
        let template = recording.read_source(&format!("plugin-sdk/template/{world}/src/lib.rs"));
        recording.write(&format!("templates/{world}.rs"), template);
    }
    recording.write("client_api.rs", client_api::sample_program(recording));
    recording.write("mod.rs", MODULES);
    let declare = |Release { name, .. }| {
        format!("#[path = \"{name}/mod.rs\"]\npub mod release_{};\n", name.replace(['.', '-'], "_"))
    };
    fs::write(releases_dir().join("mod.rs"), Release::all().into_iter().map(declare).collect::<String>())
        .unwrap();
}

#[test]
fn released_programs_are_compiled_into_this_test() {
    if let Some(recording) = Recording::of("mod.rs") {
        record(&recording);
    }
    let modules = fs::read_to_string(releases_dir().join("mod.rs")).unwrap();
    for Release { name, .. } in Release::all() {
        assert!(modules.contains(&format!("\"{name}/mod.rs\"")), "releases/mod.rs lacks {name}");
    }
}

async fn run_examples(release: &str, addresses: &[String]) {
    let builder = Client::builder().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = builder.connect(addresses).await.unwrap();
    macro_rules! run {
        ($release:ident, $target:expr, $merged:ident) => {{
            $release::examples::quickstart::run($target).await.unwrap();
            assert_eq!($release::examples::siblings::run($target).await.unwrap(), "ada, ben, cleo");
            let carts = $release::examples::shopping_cart::run($target).await.unwrap();
            assert_eq!((&*carts.set, &*carts.$merged), (r#"["eggs","tea"]"#, r#"{"milk":2,"tea":2}"#));
        }};
    }
    match release {
        "0.1.0" => run!(release_0_1_0, addresses, settled),
        "0.1.1" => run!(release_0_1_1, &client, settled),
        "0.1.2" => run!(release_0_1_2, &client, resolved),
        "0.1.3" => run!(release_0_1_3, &client, resolved),
        _ => panic!("add the examples of {release}"),
    }
}

#[tokio::test]
#[ignore = "long: runs real nodes for the recorded releases"]
async fn released_examples_run() {
    for release in Release::all() {
        let dev = Dev::start(program());
        run_examples(&release.name, &dev.addresses("client")).await;
    }
}

#[tokio::test]
#[ignore = "exhaustive: upgrades a cluster of each release"]
async fn exhaustive_released_examples_run_after_an_upgrade() {
    for release in Release::all() {
        println!("release {}", release.name);
        let mut cluster = Cluster::unpack(&release.name, "data.tar.gz");
        cluster.start();
        cluster.wait_until_connected();
        // The examples' set gets the module that the fixture's set has kept.
        let sets: Value = serde_json::from_slice(&cluster.write(0, "keyspace show sets")).unwrap();
        let policy = sets["policy"].as_str().unwrap();
        cluster.write(0, &format!("keyspace create cart-sets --policy {policy}"));
        cluster.wait_for(0, "keyspace show cart-sets", "a compiled plugin", |shown| {
            shown["waiting"] == json!([])
        });
        run_examples(&release.name, &cluster.addresses()).await;
        cluster.write(0, "cluster finalize");
        run_examples(&release.name, &cluster.addresses()).await;
    }
}
