//! Go, compiled by the standard toolchain as a WASI library.

use super::{Language, core_module, toolchain::Tool};
use crate::output::Output;
use anyhow::Result;
use std::path::{Path, PathBuf};

pub(super) const LANGUAGE: Language = Language {
    name: "go",
    template: "go/template/{world}",
    shared: &[("go/sdk", "sdk"), ("go/cart", ""), ("template/{world}/conflicts", "conflicts")],
    ignore: "/target\n",
    marker: "go.mod",
    build,
};

const GO: Tool = Tool {
    program: "go",
    install: "install Go 1.27 or later from https://go.dev/dl, or with `brew install go`",
};

fn build(dir: &Path, output: Output) -> Result<PathBuf> {
    core_module::create_target(dir)?;
    let mut command = GO.command(dir);
    command.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0")]);
    // Without paths and commits in it, the module's hash depends only on its source.
    command.args(["build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false"]);
    GO.run(command.args(["-o", core_module::UNPREPARED, "."]), output)?;
    core_module::prepare(dir)
}
