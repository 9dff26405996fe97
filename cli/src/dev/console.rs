//! Parses the console commands of a running `merganser dev`. The supervisor executes them.

use std::collections::BTreeSet;
use std::ops::Range;

/// The maximum number of nodes. It is small because each pair of nodes uses two ports.
pub(super) const NODES_MAX: usize = 16;

/// The usage hint that is shown on an interactive console.
pub(super) const USAGE_HINT: &str =
    "Type `cut a | b c`, `heal`, `kill a`, `status`, or `help`; Ctrl-C stops the nodes.";

/// Shown for `help`.
pub(super) const HELP: &str = "\
status              show the nodes, and how each sees the others
cut a | b c         partition the network between the groups (`cut a`: a from all others)
cut silently a | b  partition as a black hole: connections stay open, but nothing arrives
heal                end the network partition
kill a              kill the node with SIGKILL
stop a              stop the node gracefully with SIGTERM
restart a           start the node again, stopping it first if it is running
wipe a              kill the node, delete its data and start it empty: the others rebuild it
pause a             freeze the node with SIGSTOP
resume a            continue a paused node
grow 5              invite, start and add nodes until there are this many
shrink 3            decommission the last nodes until there are this many
console             print a new address of the web console
help                show this list
quit                stop all nodes and keep the data";

/// A console command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Status,
    /// Partitions the network into groups of nodes that stay connected.
    Partition {
        groups: Vec<BTreeSet<String>>,
        silent: bool,
    },
    Heal,
    Kill(String),
    Stop(String),
    Restart(String),
    Wipe(String),
    Pause(String),
    Resume(String),
    /// Grows the cluster to this many nodes.
    Grow(usize),
    /// Shrinks the cluster to this many nodes.
    Shrink(usize),
    /// Prints a new address of the web console.
    Console,
    Help,
    Quit,
}

/// Parses a line. Returns `None` if it is empty.
pub(super) fn parse(line: &str, nodes: &[String]) -> Result<Option<Command>, String> {
    let (word, rest) = match line.trim().split_once(char::is_whitespace) {
        Some((word, rest)) => (word, rest.trim()),
        None => (line.trim(), ""),
    };
    let node = |make: fn(String) -> Command| match nodes.iter().find(|node| *node == rest) {
        Some(node) => Ok(Some(make(node.clone()))),
        None => Err(format!("`{word}` needs one of the nodes {}", nodes.join(", "))),
    };
    let alone = |command: Command| match rest {
        "" => Ok(Some(command)),
        _ => Err(format!("`{word}` takes no arguments")),
    };
    let count = |make: fn(usize) -> Command, allowed: Range<usize>| match rest.parse() {
        Ok(count) if allowed.contains(&count) => Ok(Some(make(count))),
        _ if allowed.is_empty() => Err(format!("a cluster of {} cannot {word} here", nodes.len())),
        _ => Err(format!("`{word}` needs a number of nodes, {} to {}", allowed.start, allowed.end - 1)),
    };
    match word.to_ascii_lowercase().as_str() {
        "" => Ok(None),
        "status" => alone(Command::Status),
        "cut" => parse_partition(rest, nodes).map(Some),
        "heal" => alone(Command::Heal),
        "kill" => node(Command::Kill),
        "stop" => node(Command::Stop),
        "restart" => node(Command::Restart),
        "wipe" => node(Command::Wipe),
        "pause" => node(Command::Pause),
        "resume" => node(Command::Resume),
        "grow" => count(Command::Grow, nodes.len() + 1..NODES_MAX + 1),
        "shrink" => count(Command::Shrink, 1..nodes.len()),
        "console" => alone(Command::Console),
        "help" | "?" => alone(Command::Help),
        "quit" | "exit" => alone(Command::Quit),
        _ => Err(format!("unknown command `{word}`; `help` lists the commands")),
    }
}

fn parse_partition(rest: &str, nodes: &[String]) -> Result<Command, String> {
    let (silent, rest) = match rest.strip_prefix("silently") {
        Some(rest) => (true, rest),
        None => (false, rest),
    };
    let mut unnamed: BTreeSet<&String> = nodes.iter().collect();
    let mut groups = Vec::new();
    for part in rest.split('|') {
        let mut group = BTreeSet::new();
        for name in part.split([' ', '\t', ',']).filter(|name| !name.is_empty()) {
            let Some(node) = nodes.iter().find(|node| *node == name) else {
                return Err(format!("there is no node `{name}`, only {}", nodes.join(", ")));
            };
            if !unnamed.remove(node) {
                return Err(format!("`{name}` cannot be on two sides"));
            }
            group.insert(node.clone());
        }
        if group.is_empty() {
            return Err("a side of the partition is empty; try for example `cut a | b c`".into());
        }
        groups.push(group);
    }
    if groups.len() == 1 && !unnamed.is_empty() {
        groups.push(unnamed.iter().map(|node| (*node).clone()).collect());
    } else if groups.len() == 1 {
        return Err("no node is left for the other side".into());
    } else if let Some(node) = unnamed.first() {
        return Err(format!("`{node}` must be on one of the sides"));
    }
    Ok(Command::Partition { groups, silent })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Result<Option<Command>, &str>) {
        let nodes = ["a", "b", "c"].map(String::from);
        assert_eq!(parse(line, &nodes), expected.map_err(String::from), "{line:?}");
    }

    fn sides(groups: &[&[&str]], silent: bool) -> Result<Option<Command>, &'static str> {
        let set = |group: &&[&str]| group.iter().map(|name| (*name).to_owned()).collect();
        Ok(Some(Command::Partition { groups: groups.iter().map(set).collect(), silent }))
    }

    #[test]
    fn lines_become_commands() {
        check("  ", Ok(None));
        check("status", Ok(Some(Command::Status)));
        check(" kill b ", Ok(Some(Command::Kill("b".into()))));
        check("restart\tc", Ok(Some(Command::Restart("c".into()))));
        check("wipe c", Ok(Some(Command::Wipe("c".into()))));
        check("quit", Ok(Some(Command::Quit)));
        check("kill", Err("`kill` needs one of the nodes a, b, c"));
        check("kill d", Err("`kill` needs one of the nodes a, b, c"));
        check("heal a", Err("`heal` takes no arguments"));
        check("explode", Err("unknown command `explode`; `help` lists the commands"));
    }

    #[test]
    fn a_partition_names_every_node_once_or_one_side_only() {
        check("cut a | b c", sides(&[&["a"], &["b", "c"]], false));
        check("cut b,c|a", sides(&[&["b", "c"], &["a"]], false));
        check("cut a|b|c", sides(&[&["a"], &["b"], &["c"]], false));
        check("cut b", sides(&[&["b"], &["a", "c"]], false));
        check("cut silently a | b c", sides(&[&["a"], &["b", "c"]], true));
        check("cut", Err("a side of the partition is empty; try for example `cut a | b c`"));
        check("cut a |", Err("a side of the partition is empty; try for example `cut a | b c`"));
        check("cut a | a b", Err("`a` cannot be on two sides"));
        check("cut a | b", Err("`c` must be on one of the sides"));
        check("cut a | x", Err("there is no node `x`, only a, b, c"));
        check("cut a b c", Err("no node is left for the other side"));
    }

    #[test]
    fn help_lists_every_command() {
        for word in
            ["status", "cut", "silently", "heal", "kill", "stop", "restart", "pause", "resume", "quit"]
        {
            assert!(HELP.contains(word), "{word}");
        }
    }
}
