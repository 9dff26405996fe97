//! The languages in which `plugin new` creates projects and `plugin build` compiles them.
//!
//! Each has one file here that defines a [`Language`], and its SDK and templates below `plugin-sdk/`.

mod c;
mod core_module;
mod go;
mod npm;
mod rust;
mod toolchain;

use crate::output::Output;
use anyhow::Result;
use clap::{ValueEnum, builder::PossibleValue};
use merganser_plugin_host::laws::SETTINGS_FILE;
use std::path::{Path, PathBuf};

/// A directory belongs to the first language that recognizes it.
pub(crate) const ALL: &[Language] =
    &[rust::LANGUAGE, go::LANGUAGE, c::LANGUAGE, npm::ASSEMBLYSCRIPT, npm::TYPESCRIPT, npm::JAVASCRIPT];

/// Every text file below `plugin-sdk/`, by its path from there. `cli/build.rs` makes the list.
const EMBEDDED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/plugin_sdk.rs"));

/// The settings of the law checker, which are the same in every language.
const SETTINGS_TEMPLATE: &str = "template/merganser-plugin.toml";

/// How projects of one language are created, recognized and built.
///
/// Sources are files or directories below `plugin-sdk/`, and `{world}` in them stands for the world's name. A
/// copied file loses the suffix `.template`, and `{{name}}` in its text becomes the plugin's name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Language {
    /// The value of `--lang`.
    pub(crate) name: &'static str,
    /// The source of the project's own files. The language has the worlds for which it exists.
    template: &'static str,
    /// Further sources, such as the SDK, each with its destination in the project.
    shared: &'static [(&'static str, &'static str)],
    /// The text of the project's `.gitignore`.
    ignore: &'static str,
    /// A file that only projects of this language have, given the order of [`ALL`].
    pub(crate) marker: &'static str,
    /// Builds the project in a directory, and returns the path of a module that a node admits.
    pub(crate) build: fn(&Path, Output) -> Result<PathBuf>,
}

impl Language {
    /// Returns the language of the project in `directory`.
    pub(crate) fn of(directory: &Path) -> Option<&'static Language> {
        ALL.iter().find(|language| directory.join(language.marker).is_file())
    }

    /// Returns whether the language has a template for this world.
    pub(crate) fn has(&self, world: &str) -> bool {
        !copy(self.template, "", world).is_empty()
    }

    /// Returns the path and the text of each file of a new project.
    pub(crate) fn files(&self, world: &str, name: &str) -> Vec<(PathBuf, String)> {
        let sources =
            self.shared.iter().copied().chain([(SETTINGS_TEMPLATE, SETTINGS_FILE), (self.template, "")]);
        let files = sources.flat_map(|(source, destination)| copy(source, destination, world));
        let files = files.chain([(".gitignore".into(), self.ignore)]);
        files.map(|(path, text)| (path, text.replace("{{name}}", name))).collect()
    }
}

/// Returns the embedded files at or below `source`, with the paths that they get at or below `destination`.
fn copy(source: &str, destination: &str, world: &str) -> Vec<(PathBuf, &'static str)> {
    let source = source.replace("{world}", world);
    let placed = |&(path, text): &(&str, &'static str)| {
        let below = Path::new(path.strip_suffix(".template").unwrap_or(path)).strip_prefix(&source).ok()?;
        Some((Path::new(destination).components().chain(below.components()).collect(), text))
    };
    EMBEDDED.iter().filter_map(placed).collect()
}

impl ValueEnum for Language {
    fn value_variants<'a>() -> &'a [Language] {
        ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name))
    }
}
