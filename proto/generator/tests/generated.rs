//! Compares `proto/src/generated` with the output of this package's build script. `MERGANSER_BLESS=1` rewrites it.

use std::{env, fs, path::Path};

const FILES: [&str; 4] = ["descriptors.bin", "lists.rs", "merganser.internal.v1.rs", "merganser.v1.rs"];

#[test]
fn generated_code_is_current() {
    let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/generated");
    for name in FILES {
        let expected = fs::read(Path::new(env!("OUT_DIR")).join(name)).unwrap();
        let path = committed.join(name);
        // Writing an unchanged file would make Cargo compile most of the workspace again.
        if fs::read(&path).is_ok_and(|found| found == expected) {
            continue;
        }
        assert!(
            env::var_os("MERGANSER_BLESS").is_some(),
            "proto/src/generated/{name} is out of date; run `MERGANSER_BLESS=1 cargo test --workspace --test generated`"
        );
        fs::write(path, expected).unwrap();
    }
}
