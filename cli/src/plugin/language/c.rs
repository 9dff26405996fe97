//! C without a C library, compiled by `zig cc`, or by clang with wasm-ld.

use super::{Language, core_module, toolchain::Tool};
use crate::{failure::Failure, output::Output, plugin::local};
use anyhow::{Context as _, Result};
use std::path::{Path, PathBuf};

pub(super) const LANGUAGE: Language = Language {
    name: "c",
    template: "c/template/{world}",
    shared: &[("c/sdk", "sdk"), ("c/cart", ""), ("template/{world}/conflicts", "conflicts")],
    ignore: "/target\n",
    marker: FLAGS_FILE,
    build,
};

/// The project's own compiler flags, one on each line. Editors read it too.
const FLAGS_FILE: &str = "compile_flags.txt";
/// A small stack makes calls cheaper, and `-g0` keeps function names but no paths.
const FLAGS: [&str; 5] = ["-mbulk-memory", "-nostdlib", "-g0", "-Wl,--no-entry", "-Wl,-z,stack-size=65536"];
const INSTALL: &str = "run `pipx install ziglang` or `pip install ziglang`, or install clang 22 with lld";

struct Compiler {
    program: &'static str,
    /// Arguments with which it succeeds only if it is completely installed.
    probe: &'static [&'static str],
    /// The arguments that come before all others.
    arguments: &'static [&'static str],
}

/// The first that is installed is used.
const COMPILERS: [Compiler; 4] = [
    Compiler { program: "zig", probe: &["version"], arguments: &["cc"] },
    Compiler { program: "python-zig", probe: &["version"], arguments: &["cc"] },
    Compiler {
        program: "python3",
        probe: &["-m", "ziglang", "version"],
        arguments: &["-m", "ziglang", "cc"],
    },
    Compiler {
        program: "clang",
        probe: &["--target=wasm32", "-std=c23", "-nostdlib", "-Wl,--version"],
        // With the stack below the data, as zig places it, an overflow traps and corrupts nothing.
        arguments: &["-Wl,--stack-first"],
    },
];

fn build(dir: &Path, output: Output) -> Result<PathBuf> {
    let installed = COMPILERS.iter().find_map(|compiler| {
        let tool = Tool { program: compiler.program, install: INSTALL };
        let probed = tool.command(dir).args(compiler.probe).output().ok()?;
        probed.status.success().then_some((tool, compiler.arguments))
    });
    let (tool, arguments) = installed.ok_or_else(|| {
        Failure::new("no_toolchain", "found neither zig, nor clang with wasm-ld, to compile C", INSTALL)
    })?;
    let file = dir.join(FLAGS_FILE);
    let unreadable = || format!("failed to read {}", file.display());
    let bytes = std::fs::read(&file).with_context(unreadable)?;
    let flags = merganser_server::text::decode(&bytes).with_context(unreadable)?;

    core_module::create_target(dir)?;
    let mut command = tool.command(dir);
    command.args(arguments).args(FLAGS).args(flags.lines().map(str::trim).filter(|flag| !flag.is_empty()));
    for directory in ["sdk", "src"] {
        add_sources(dir, Path::new(directory), &mut command)?;
    }
    tool.run(command.args(["-o", core_module::UNPREPARED]), output)?;
    core_module::prepare(dir)
}

/// Adds every C file below a directory of the project, in a fixed order.
fn add_sources(project: &Path, directory: &Path, command: &mut std::process::Command) -> Result<()> {
    for entry in local::entries(&project.join(directory))? {
        let relative = directory.join(entry.file_name().unwrap_or_default());
        if entry.is_dir() {
            add_sources(project, &relative, command)?;
        } else if entry.extension().is_some_and(|extension| extension == "c") {
            command.arg(relative);
        }
    }
    Ok(())
}
