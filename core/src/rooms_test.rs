//! What makes a module of `core` a room: it owns its state, it has a door, and it knows nothing of the [`Node`](crate::Node) that
//! opens it.
//!
//! Goal: a reader of a room need not know the rest, and a test of it needs no node. Method: the texts of the rooms that are
//! done are searched for what names the node. The list grows until every module is in it; nothing ever leaves it.

use std::path::{Path, PathBuf};

/// Files, and directories with all that is in them.
const DONE: &[&str] = &[
    "anti_entropy",
    "budget.rs",
    "config.rs",
    "coordinator",
    "reads",
    "writes",
    "replica",
    "replica.rs",
    "quorum",
    "counters.rs",
    "fence",
    "handoff",
    "hot_keys",
    "id.rs",
    "keyspaces",
    "keyspaces.rs",
    "limits.rs",
    "maintenance.rs",
    "membership",
    "moment.rs",
    "scan",
    "placement.rs",
    "purge",
    "recent.rs",
    "ring",
    "scrub",
    "storage_key.rs",
    "target.rs",
    "turn",
    "turn.rs",
    "version",
    "wire.rs",
];

/// The sources below a path. Stories of whole clusters (`_test.rs`) are told through the node's door.
fn sources(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = std::fs::read_dir(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let below = entries.flat_map(|entry| sources(&entry.expect("an entry of a directory").path()));
    below.filter(|path| !path.to_string_lossy().ends_with("_test.rs")).collect()
}

/// Whether a line names the node or its module.
fn names_the_node(line: &str) -> bool {
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.any(|word| word == "Node") || line.contains("crate::node")
}

#[test]
fn no_room_that_is_done_knows_the_node() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut offences = Vec::new();
    for source in DONE.iter().flat_map(|room| sources(&root.join(room))) {
        let text = std::fs::read_to_string(&source).expect("a source is text");
        let lines = text.lines().zip(1..).filter(|(line, _)| names_the_node(line));
        offences.extend(lines.map(|(line, number)| format!("{}:{number}: {line}", source.display())));
    }
    assert!(offences.is_empty(), "{}", offences.join("\n"));
}

#[test]
fn a_line_names_the_node_by_its_type_or_its_module() {
    for (line, expected) in [
        ("impl Node {", true),
        ("use crate::node::Timer;", true),
        ("/// See [`Node::handle`].", true),
        ("use crate::id::{Millis, NodeId};", false),
        ("fn nodes(&self) -> &[RingNode]", false),
    ] {
        assert_eq!(names_the_node(line), expected, "{line}");
    }
}
