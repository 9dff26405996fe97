//! Checks the structure of `core`: modules have no cycles, no component depends on [`Node`](crate::Node), and
//! the node stays small.
//!
//! A reader of a module then needs to know only the layers below it, and a component can be tested without a
//! node. The sources are read as text: a module uses another if it names a path into it outside comments and
//! tests. ARCHITECTURE.md must contain the diagram that is generated here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// `NodeServices`, plus one field for each of the fourteen components.
const NODE_FIELDS_MAX: usize = 15;
/// The crate root and test-only files.
const LEFT_OUT: [&str; 4] = ["/lib.rs", "/story.rs", "/fixture.rs", "_test.rs"];

/// Each module, and the modules that it uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).expect("a source is text")
}

/// Returns the source files under a path, relative to the source root.
fn sources(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).expect("a directory of sources");
        return entries.flat_map(|entry| sources(&entry.expect("an entry of a directory").path())).collect();
    }
    let name = path.to_string_lossy();
    let counts = name.ends_with(".rs") && !LEFT_OUT.iter().any(|end| name.ends_with(end));
    path.strip_prefix(root()).iter().filter(|_| counts).map(|path| path.display().to_string()).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}

fn first_word(text: &str) -> String {
    words(text).next().unwrap_or_default().to_owned()
}

/// Returns the lines of a source file before its tests, without comments.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.filter(|line| !line.trim_start().starts_with("//"))
}

/// Returns the top-level modules that a source file names, through `crate::` or a chain of `super::`.
fn used_by(source: &str, text: &str) -> BTreeSet<String> {
    let up = "super::".repeat(source.trim_end_matches("/mod.rs").split('/').count());
    let paths = code(text).flat_map(|line| line.split("crate::").skip(1).chain(line.split(&up).skip(1)));
    paths.map(first_word).collect()
}

fn graph() -> Graph {
    let sources = sources(&root());
    let mut graph: Graph = sources.iter().map(|source| (first_word(source), BTreeSet::new())).collect();
    for source in sources {
        let (module, mut used) = (first_word(&source), used_by(&source, &read(&source)));
        assert!(
            used.iter().all(|other| graph.contains_key(other)),
            "{source}: begin each path with `crate::<module>`"
        );
        used.remove(&module);
        graph.entry(module).or_default().extend(used);
    }
    graph
}

/// Assigns each module to the lowest layer above all that it uses, and returns the layers bottom up. On a
/// cycle, returns its modules as the error.
fn layers(graph: &Graph) -> Result<Vec<Vec<&str>>, Vec<&str>> {
    let mut left: BTreeSet<&str> = graph.keys().map(String::as_str).collect();
    let mut layers = Vec::new();
    while let Some(&first) = left.first() {
        let waits_for =
            |module: &str| graph[module].iter().map(String::as_str).find(|used| left.contains(used));
        let layer: Vec<&str> = left.iter().copied().filter(|module| waits_for(module).is_none()).collect();
        if layer.is_empty() {
            // A walk with as many steps as there are modules must have entered the cycle.
            let walk = std::iter::successors(Some(first), |module| waits_for(module));
            let mut seen = BTreeSet::new();
            return Err(walk.skip(left.len()).take_while(|module| seen.insert(*module)).collect());
        }
        left.retain(|module| !layer.contains(module));
        layers.push(layer);
    }
    Ok(layers)
}

/// Draws the layers from the top, with components in brackets, followed by the dependencies between
/// components. A component is a module that uses the step context and has a file in `node/`.
fn picture(graph: &Graph) -> String {
    let layers = layers(graph).unwrap_or_else(|cycle| panic!("a cycle: {}", cycle.join(" → ")));
    let is_component =
        |module: &str| graph[module].contains("turn") && root().join(format!("node/{module}.rs")).exists();
    let shown =
        |module: &&str| if is_component(module) { format!("[{module}]") } else { (*module).to_owned() };
    let mut lines = Vec::new();
    for (number, layer) in layers.iter().enumerate().rev() {
        lines.push(format!("{number:>2} │ {}", layer.iter().map(shown).collect::<Vec<_>>().join("  ")));
    }
    lines.push(String::new());
    for component in layers.iter().rev().flatten().filter(|module| is_component(module)) {
        let below: Vec<&str> =
            graph[*component].iter().map(String::as_str).filter(|used| is_component(used)).collect();
        if !below.is_empty() {
            lines.push(format!("{component:>12} ──► {}", below.join(", ")));
        }
    }
    format!("```\n{}\n```", lines.join("\n"))
}

#[test]
fn no_modules_use_one_another_in_a_cycle() {
    assert_eq!(
        layers(&graph()).err(),
        None,
        "move what these modules share to a lower layer, or let the node run an `Action`"
    );
}

#[test]
fn the_picture_in_the_architecture_is_that_of_the_code() {
    let picture = picture(&graph());
    assert!(read("../../ARCHITECTURE.md").contains(&picture), "ARCHITECTURE.md must contain:\n{picture}");
}

#[test]
fn nothing_outside_of_the_node_names_the_node() {
    for source in sources(&root()).iter().filter(|source| first_word(source) != "node") {
        let text = read(source);
        let names_it = |line: &&str| words(line).any(|word| word == "Node") || line.contains("crate::node");
        assert_eq!(code(&text).find(names_it), None, "{source}");
    }
}

#[test]
fn the_node_has_few_fields() {
    let text = read("node.rs");
    let from_head = code(&text).skip_while(|line| *line != "pub struct Node {").skip(1);
    let fields: Vec<&str> =
        from_head.take_while(|line| *line != "}").filter(|line| line.contains(": ")).collect();
    assert!((1..=NODE_FIELDS_MAX).contains(&fields.len()), "state belongs in a component: {fields:#?}");
}

#[test]
fn a_module_is_used_by_a_path_in_code() {
    for (source, text, expected) in [
        ("a.rs", "use crate::id::{Millis, NodeId};", "id"),
        ("a.rs", "fn f(a: crate::ring::Slot) -> crate::id::Dot", "id ring"),
        ("a/mod.rs", "use super::ring::Slot;", "ring"),
        ("a/b.rs", "use super::c::C;\nuse super::super::id::Dot;", "id"),
        ("a.rs", "    /// See [`crate::node`].", ""),
        ("a.rs", "mod tests {\n    use crate::story::Cluster;", ""),
    ] {
        assert_eq!(Vec::from_iter(used_by(source, text)).join(" "), expected, "{text}");
    }
}

#[test]
fn a_cycle_is_reported_without_the_modules_that_only_depend_on_it() {
    let uses = |(module, used): (&str, &str)| (module.to_owned(), used.chars().map(String::from).collect());
    let (sound, unsound) = ([("a", "bc"), ("b", "c"), ("c", "")], [("a", "b"), ("b", "c"), ("c", "b")]);
    assert_eq!(layers(&sound.map(uses).into()), Ok(vec![vec!["c"], vec!["b"], vec!["a"]]));
    assert_eq!(layers(&unsound.map(uses).into()), Err(vec!["b", "c"]));
}
