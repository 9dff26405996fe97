//! Rebuilds `artifacts/*.wasm` from source, or checks that the committed files match the sources.
//!
//! ```text
//!   cargo run -p rebuild               compile, write artifacts/*.wasm and artifacts/HASHES
//!   cargo run -p rebuild -- --check    compile, compare with what is committed; writes nothing
//! ```
//!
//! The bytes depend on the exact compiler version, which `HASHES` records. With another compiler, or without
//! the target `wasm32-unknown-unknown`, the check fails and says what to install. The bytes do not
//! depend on the location of the checkout or the registry, or on whether the standard library's source is
//! installed, because those paths are remapped.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};

const TARGET: &str = "wasm32-unknown-unknown";

/// Each artifact's name, and the name of the library that the compiler writes for it.
const ARTIFACTS: [(&str, &str); 11] = [
    ("automerge", "automerge_plugin"),
    ("json-merge", "json_merge"),
    ("lww", "lww"),
    ("lww-map", "lww_map"),
    ("mv-register", "mv_register"),
    ("or-set", "or_set"),
    ("pn-counter", "pn_counter"),
    ("template-cart", "template_cart"),
    ("text-merge", "text_merge"),
    ("three-way-cart", "three_way_cart"),
    ("yjs", "yjs"),
];

/// The packages that are built in a run of their own. Cargo unifies the features of all packages in a run, and
/// those that these enable would change the bytes of the others.
const THREE_WAY: [&str; 3] = ["json-merge", "text-merge", "three-way-cart"];

fn main() -> Result<ExitCode> {
    let check = match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => false,
        [flag] if flag == "--check" => true,
        _ => bail!("usage: rebuild [--check]"),
    };
    let plugins = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("plugins/")?.to_owned();
    let compiler = output("rustc", &["--version"])?;
    if check {
        let committed = std::fs::read_to_string(plugins.join("artifacts/HASHES"))?;
        let needed = committed
            .lines()
            .find_map(|line| line.strip_prefix("# compiler: "))
            .context("no compiler in HASHES")?;
        ensure!(
            needed == compiler,
            "cannot check the artifacts: install {needed}, which built them; this is {compiler}"
        );
        let libraries =
            PathBuf::from(output("rustc", &["--print", "sysroot"])?).join("lib/rustlib").join(TARGET);
        ensure!(libraries.exists(), "cannot check the artifacts: run `rustup target add {TARGET}`");
    }

    let built = build(&plugins)?;
    let mut hashes = format!(
        "# What is in this directory: BLAKE3, bytes, file. Made by `cargo run -p rebuild` in plugins/.\n\
         # compiler: {compiler}\n"
    );
    let mut differ = Vec::new();
    for (artifact, library) in ARTIFACTS {
        let file = format!("{artifact}.wasm");
        let wasm = std::fs::read(built.join(format!("{library}.wasm")))?;
        writeln!(hashes, "{}  {:>8}  {file}", blake3::hash(&wasm), wasm.len())?;
        let at = plugins.join("artifacts").join(&file);
        if !check {
            std::fs::write(&at, &wasm)?;
        } else if std::fs::read(&at)? != wasm {
            differ.push(file);
        }
    }
    let listed = plugins.join("artifacts/HASHES");
    match check {
        false => std::fs::write(&listed, &hashes)?,
        true if differ.is_empty() && std::fs::read_to_string(&listed)? != hashes => {
            differ.push("HASHES".into())
        }
        true => {}
    }
    match differ.is_empty() {
        true => print!("{hashes}"),
        false => println!("artifacts are out of date; run `cargo run -p rebuild`: {}", differ.join(", ")),
    }
    Ok(if differ.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Compiles all plugins and returns the output directory.
fn build(plugins: &Path) -> Result<PathBuf> {
    let repository = plugins.parent().context("plugins/ has no parent")?;
    let cargo_home = match std::env::var_os("CARGO_HOME") {
        Some(home) => PathBuf::from(home),
        None => std::env::home_dir().context("no home directory")?.join(".cargo"),
    };
    // One directory per registry, named after a hash of its address.
    let registries = std::fs::read_dir(cargo_home.join("registry/src"))?;
    let registries: Vec<PathBuf> =
        registries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    // With the component rust-src, the compiler refers to the standard library by its local path.
    let library = PathBuf::from(output("rustc", &["--print", "sysroot"])?).join("lib/rustlib/src/rust");
    let version = output("rustc", &["--version", "--verbose"])?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "));
    let canonical = format!("/rustc/{}", commit.context("rustc names no commit")?);
    let mapped = registries.iter().map(|path| (path.as_path(), "registry"));
    let mapped = mapped.chain([(repository, "merganser"), (&library, &canonical)]);
    let flags: Vec<String> =
        mapped.map(|(from, to)| format!("'--remap-path-prefix={}={to}'", from.display())).collect();

    let target_dir = plugins.join("target/artifacts");
    // The SDK is a member too, and building it by name would enable its default features.
    let mut others = vec!["--workspace", "--exclude", "rebuild", "--exclude", "merganser-plugin-sdk"];
    others.extend(THREE_WAY.iter().flat_map(|package| ["--exclude", package]));
    let three_way = THREE_WAY.iter().flat_map(|package| ["--package", package]).collect();
    for packages in [others, three_way] {
        let built = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()))
            .current_dir(plugins)
            .args(["build", "--locked", "--release", "--target", TARGET])
            .args(packages)
            .arg("--target-dir")
            .arg(&target_dir)
            .args(["--config", &format!("target.{TARGET}.rustflags = [{}]", flags.join(", "))])
            // These would override the flags above and those in .cargo/config.toml.
            .env_remove("RUSTFLAGS")
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .status()?;
        ensure!(built.success(), "the plugins do not compile");
    }
    Ok(target_dir.join(TARGET).join("release"))
}

fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let output =
        Command::new(program).args(arguments).output().with_context(|| format!("failed to run {program}"))?;
    ensure!(output.status.success(), "{program} failed");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
