//! `plugin new`: creates a plugin project that builds and passes its tests as it is.
//!
//! The project contains the template of the chosen language and world and a copy of the SDK, so it does not
//! depend on this repository.

use super::language::Language;
use crate::{
    failure::{Exit, Failure},
    output::Output,
};
use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// The plugin's name, which is also the name of its crate, module or package.
    #[arg(value_parser = plugin_name)]
    name: String,
    /// The programming language.
    #[arg(long, value_enum, default_value = "rust")]
    lang: Language,
    /// The kind of plugin. A three-way merge sees two siblings and their common ancestor, and a resolver sees all
    /// siblings. Only Rust has templates for lattices and replicated types.
    #[arg(long, value_enum, default_value_t = Template::ThreeWay)]
    world: Template,
    /// Where to create the project [default: a directory with the plugin's name].
    #[arg(long)]
    dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Template {
    ThreeWay,
    Resolver,
    Lattice,
    ReplicatedType,
}

impl Template {
    fn world(self) -> &'static str {
        match self {
            Template::ThreeWay => "three-way",
            Template::Resolver => "resolver",
            Template::Lattice => "lattice",
            Template::ReplicatedType => "replicated-type",
        }
    }
}

/// Returns the worlds for which the language has a template.
fn worlds(language: &Language) -> Vec<&'static str> {
    Template::value_variants()
        .iter()
        .map(|template| template.world())
        .filter(|world| language.has(world))
        .collect()
}

fn plugin_name(text: &str) -> Result<String, String> {
    let starts = text.starts_with(|c: char| c.is_ascii_lowercase());
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    let is_built_in = merganser_plugin_host::built_in().iter().any(|plugin| plugin.name == text);
    // Crates that the project itself depends on, or that every Rust program has.
    let is_taken = [
        "std",
        "core",
        "alloc",
        "test",
        "proc_macro",
        "sdk",
        "merganser-plugin-sdk",
        "merganser-causal",
        "merganser-lattice",
    ]
    .contains(&text);
    match starts && text.len() <= 64 && text.chars().all(allowed) {
        true if is_built_in => {
            Err(format!("`{text}` is built in and could not be pushed; choose another name"))
        }
        true if is_taken => {
            Err(format!("the project already uses a crate named `{text}`; choose another name"))
        }
        true => Ok(text.to_owned()),
        false => Err("expected a lower-case letter, then up to 63 of a-z, 0-9, `-` and `_`".into()),
    }
}

pub(super) fn run(args: NewArgs, output: Output) -> Result<Exit> {
    let directory = args.dir.unwrap_or_else(|| PathBuf::from(&args.name));
    write(&directory, &args.name, &args.lang, args.world.world())?;
    let shown = directory.display();
    output.result(
        || {
            format!(
                "created {shown}\nnext:  cd {shown}\n       merganser plugin test\n       merganser plugin check\n       \
                 merganser plugin push"
            )
        },
        || json!({ "directory": directory.to_string_lossy(), "name": args.name }),
    )?;
    Ok(Exit::Ok)
}

fn write(directory: &Path, name: &str, language: &Language, world: &str) -> Result<()> {
    if !language.has(world) {
        let what = format!("--lang {} has no template for --world {world}", language.name);
        return Err(Failure::usage(
            what,
            format!("use --world {}, or --lang rust", worlds(language).join(" or ")),
        )
        .into());
    }
    let taken = directory.symlink_metadata().is_ok()
        && !std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none());
    if taken {
        let what = format!("{} exists and is not an empty directory", directory.display());
        return Err(
            Failure::new("exists", what, "choose another name, or another directory with --dir").into()
        );
    }
    for (path, text) in language.files(world, name) {
        let path = directory.join(path);
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        written
            .and_then(|()| std::fs::write(&path, text))
            .with_context(|| format!("failed to write {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin::language::ALL;
    use std::{collections::BTreeSet, fs};

    fn below(directory: &Path) -> BTreeSet<String> {
        let mut files = BTreeSet::new();
        let mut directories = vec![directory.to_owned()];
        while let Some(next) = directories.pop() {
            for entry in fs::read_dir(next).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                } else {
                    files.insert(path.strip_prefix(directory).unwrap().to_str().unwrap().to_owned());
                }
            }
        }
        files
    }

    #[test]
    fn every_project_has_its_name_and_examples_and_is_recognized() {
        let here = tempfile::tempdir().unwrap();
        for language in ALL {
            let worlds = worlds(language);
            assert_eq!(worlds.len(), if language.name == "rust" { 4 } else { 2 }, "{}", language.name);
            for world in worlds {
                let what = format!("{}-{world}", language.name);
                let project = here.path().join(&what);
                write(&project, "my-merge", language, world).unwrap();
                assert_eq!(Language::of(&project).unwrap().name, language.name, "{what}");
                assert!(crate::plugin::settings::read(&project).unwrap().unwrap().deny_warnings, "{what}");
                let files = below(&project);
                assert!(files.iter().any(|file| file.starts_with("conflicts/")), "{what}");
                assert!(!files.iter().any(|file| file.ends_with(".template")), "{what}");
                let text: String =
                    files.iter().map(|file| fs::read_to_string(project.join(file)).unwrap()).collect();
                assert!(text.contains("my-merge") && !text.contains("{{name}}"), "{what}");
            }
        }
    }

    #[test]
    fn a_rust_project_has_the_whole_sdk() {
        let project = tempfile::tempdir().unwrap();
        write(project.path(), "x", &ALL[0], "lattice").unwrap();
        let sdk = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugin-sdk");
        assert_eq!(below(&project.path().join("sdk/src")), below(&sdk.join("src")));
        let files = below(project.path());
        for file in ["sdk/Cargo.toml", "sdk/wit/plugin.wit", ".cargo/config.toml", ".gitignore"] {
            assert!(files.contains(file), "{file}");
        }
    }

    #[test]
    fn nothing_that_is_there_is_written_over() {
        let here = tempfile::tempdir().unwrap();
        fs::write(here.path().join("mine"), "mine").unwrap();
        assert!(write(here.path(), "x", &ALL[0], "lattice").is_err());
        assert_eq!(below(here.path()).len(), 1);
        let empty = here.path().join("empty");
        fs::create_dir(&empty).unwrap();
        write(&empty, "x", &ALL[0], "lattice").unwrap();
    }

    #[test]
    fn names_are_what_cargo_takes() {
        for (name, right) in [
            ("cart", true),
            ("a-b_2", true),
            ("", false),
            ("2a", false),
            ("A", false),
            ("a/b", false),
            ("a\"", false),
        ] {
            assert_eq!(plugin_name(name).is_ok(), right, "{name}");
        }
    }
}
