//! Compiles and runs the released examples and plugin templates. They are modules of this test, so the
//! templates' own unit tests run too.

use crate::{
    client_api,
    dev::Dev,
    release::{Recording, Release, program, releases_dir},
    releases::{release_0_1_0, release_0_1_1, release_0_1_2, release_0_1_3},
};
use merganser_client::Client;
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

#[tokio::test]
async fn released_examples_run() {
    if merganser_long_tests::skipped() {
        return;
    }
    const CARTS: (&str, &str) = (r#"["eggs","tea"]"#, r#"{"milk":2,"tea":2}"#);

    let dev = Dev::start(program());
    let addresses = dev.addresses("client");
    release_0_1_0::examples::quickstart::run(&addresses).await.unwrap();
    assert_eq!(release_0_1_0::examples::siblings::run(&addresses).await.unwrap(), "ada, ben, cleo");
    let carts = release_0_1_0::examples::shopping_cart::run(&addresses).await.unwrap();
    assert_eq!((&*carts.set, &*carts.settled), CARTS);

    let dev = Dev::start(program());
    let client = Client::builder().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = client.connect(dev.addresses("client")).await.unwrap();
    release_0_1_1::examples::quickstart::run(&client).await.unwrap();
    assert_eq!(release_0_1_1::examples::siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = release_0_1_1::examples::shopping_cart::run(&client).await.unwrap();
    assert_eq!((&*carts.set, &*carts.settled), CARTS);

    let dev = Dev::start(program());
    let client = Client::builder().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = client.connect(dev.addresses("client")).await.unwrap();
    release_0_1_2::examples::quickstart::run(&client).await.unwrap();
    assert_eq!(release_0_1_2::examples::siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = release_0_1_2::examples::shopping_cart::run(&client).await.unwrap();
    assert_eq!((&*carts.set, &*carts.resolved), CARTS);

    let dev = Dev::start(program());
    let client = Client::builder().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    let client = client.connect(dev.addresses("client")).await.unwrap();
    release_0_1_3::examples::quickstart::run(&client).await.unwrap();
    assert_eq!(release_0_1_3::examples::siblings::run(&client).await.unwrap(), "ada, ben, cleo");
    let carts = release_0_1_3::examples::shopping_cart::run(&client).await.unwrap();
    assert_eq!((&*carts.set, &*carts.resolved), CARTS);
}
