//! Prints the events of `merganser dev` on standard output.
//!
//! With `--json`, each event is one JSON object on a line. Otherwise it is text, in colour on a terminal.

use super::{commands, connect};
use crate::output::{Output, size, table};
use serde::Serialize;
use std::{io::IsTerminal as _, os::unix::net::UnixStream, path::Path};

/// An event to report. The variant and field names appear in the JSON output.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum Event<'a> {
    /// A port was not free.
    PortTaken { what: &'a str, wanted: u16, port: u16 },
    /// A node of an earlier run was still running, and was stopped.
    OrphanEnded { node: &'a str },
    /// All nodes respond and are connected to one another. `console` is the address of the web console.
    Ready {
        dir: &'a Path,
        resumed: bool,
        tls: Option<&'a Path>,
        nodes: Vec<Node<'a>>,
        wan_delay_ms: u64,
        console: &'a str,
    },
    /// A command succeeded.
    Done { command: &'a str, what: String },
    /// A command failed.
    Failed { command: &'a str, error: String },
    /// The response to `status`. `cut` is the current network partition, if any.
    Status { nodes: Vec<NodeSummary<'a>>, cut: Option<String>, wan: Vec<WanBytes<'a>> },
    /// The response to `help`.
    Help { text: &'a str },
    /// A node exited unexpectedly. `last_words` holds the last lines of its log.
    Died { node: &'a str, how: String, log: &'a Path, last_words: Vec<String> },
    /// A line of the demo, or of the progress of a membership change.
    Story { line: &'a str },
    /// All nodes have stopped.
    Stopped { dir: &'a Path, killed: Vec<&'a str>, temporary: bool },
}

/// A node's addresses and process, as the `Ready` event lists them.
#[derive(Debug, Serialize)]
pub(super) struct Node<'a> {
    pub(super) name: &'a str,
    pub(super) datacenter: &'a str,
    pub(super) client: String,
    pub(super) peer: String,
    pub(super) admin: String,
    pub(super) pid: u32,
    pub(super) log: &'a Path,
}

/// A node as `status` shows it.
#[derive(Debug, Serialize)]
pub(super) struct NodeSummary<'a> {
    pub(super) name: &'a str,
    pub(super) datacenter: &'a str,
    pub(super) client: String,
    pub(super) condition: &'static str,
    pub(super) pid: Option<u32>,
    /// The peers that the node reports as up and as down; `None` if it does not respond.
    pub(super) sees: Option<PeerLinks>,
}

/// The bytes that one datacenter has sent to another since `dev` started, including TLS and background traffic.
#[derive(Debug, Serialize)]
pub(super) struct WanBytes<'a> {
    pub(super) from: &'a str,
    pub(super) to: &'a str,
    pub(super) bytes: u64,
}

/// How a node sees its peers.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct PeerLinks {
    pub(super) up: Vec<String>,
    pub(super) down: Vec<String>,
}

/// Formats and prints events.
#[derive(Debug)]
pub(super) struct Report {
    json: bool,
    colour: bool,
    /// The connection of the remote terminal whose command is running, and whether it requests JSON.
    pub(super) remote: Option<(UnixStream, bool)>,
}

/// Terminal colours, named by their meaning.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tone {
    Title,
    Command,
    Quiet,
    Good,
    Bad,
}

impl Report {
    pub(super) fn new(out: Output) -> Report {
        let json = out.json;
        let requested = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Report { json, colour: !json && requested && std::io::stdout().is_terminal(), remote: None }
    }

    fn plain(json: bool) -> Report {
        Report { json, colour: false, remote: None }
    }

    /// Returns whether the output is JSON.
    pub(super) fn json(&self) -> bool {
        self.json
    }

    /// Returns whether the console is interactive.
    pub(super) fn is_interactive(&self) -> bool {
        !self.json && std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
    }

    /// Prints an event, and also sends it to the remote terminal, if there is one.
    pub(super) fn event(&self, event: &Event<'_>) {
        // A program that reads the JSON output treats each response as the one to its own last command, so
        // responses to remote commands are not printed.
        let is_answer = matches!(event, Event::Done { .. } | Event::Failed { .. } | Event::Status { .. });
        if !(self.json && is_answer && self.remote.is_some()) {
            print_line(&self.render(event));
        }
        if let Some((terminal, json)) = &self.remote {
            super::remote::send_event(
                terminal,
                Report::plain(*json).render(event),
                matches!(event, Event::Failed { .. }),
            );
        }
    }

    fn render(&self, event: &Event<'_>) -> String {
        if self.json {
            // Serialization can fail only for a path that is not UTF-8.
            serde_json::to_string(event)
                .unwrap_or_else(|error| format!("{{\"event\":\"failed\",\"error\":\"{error}\"}}"))
        } else {
            self.text(event)
        }
    }

    /// Returns `text` in the colour of `tone`, if colour is enabled.
    pub(super) fn paint(&self, tone: Tone, text: &str) -> String {
        if !self.colour {
            return text.to_owned();
        }
        let code = match tone {
            Tone::Title => "1",
            Tone::Command => "36",
            Tone::Quiet => "2",
            Tone::Good => "32",
            Tone::Bad => "31",
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }

    fn text(&self, event: &Event<'_>) -> String {
        match event {
            Event::PortTaken { what, wanted, port } => {
                format!("Port {wanted} ({what}) is taken; {port} is used instead.")
            }
            Event::OrphanEnded { node } => {
                format!("Node {node} was still running from an earlier start, and was stopped.")
            }
            Event::Ready { dir, resumed, tls, nodes, wan_delay_ms, console } => {
                let again = if *resumed { " again, with its existing data" } else { "" };
                let mut text =
                    self.paint(Tone::Title, &format!("A cluster of {} nodes is up{again}.", nodes.len()));
                let row = |node: &Node<'_>| {
                    let log = node.log.display().to_string();
                    vec![node.name.into(), node.client.clone(), node.peer.clone(), node.pid.to_string(), log]
                };
                let rows = table(&["node", "clients", "peers", "process", "log"], nodes.iter().map(row));
                text.push_str(&format!("\n\n{rows}"));
                text.push_str(&format!("\n\nData: {}\n", dir.display()));
                if let Some(first) = nodes.first() {
                    text.push_str(&format!("Prometheus metrics: http://{}/metrics\n", first.admin));
                }
                if let Some(tls) = tls {
                    text.push_str(&format!("Clients elsewhere: export MERGANSER_TLS={}\n", tls.display()));
                }
                let placed: Vec<_> = nodes.iter().map(|node| (node.name, node.datacenter)).collect();
                let datacenters = commands::datacenters(&placed);
                let addresses_in = |datacenter: &str| -> Vec<&str> {
                    let local = nodes.iter().filter(|node| node.datacenter == datacenter);
                    local.map(|node| node.client.as_str()).collect()
                };
                let first = datacenters.first().copied().unwrap_or_default();
                let mut to_first = String::new();
                if datacenters.len() > 1 {
                    to_first = format!(" to {first}");
                    text.push_str(&format!(
                        "\nDatacenters, with a round trip of {wan_delay_ms} ms between them. A client uses \
                         the one whose addresses it is given:\n"
                    ));
                    for datacenter in &datacenters {
                        let flag = format!("merganser --node {}", addresses_in(datacenter).join(","));
                        text.push_str(&format!("  {datacenter:<11} {}\n", self.paint(Tone::Command, &flag)));
                    }
                }
                let addresses = addresses_in(first);
                text.push_str(&format!("\nConnect{to_first} from your program (see clients/README.md):\n"));
                for (language, code) in connect::lines(&addresses, *tls) {
                    text.push_str(&format!("  {language:<11} {}\n", self.paint(Tone::Command, &code)));
                }
                text.push_str(&format!("\nWeb console: {}\n", self.paint(Tone::Title, console)));
                text
            }
            Event::Done { what, .. } => self.paint(Tone::Good, what),
            Event::Failed { error, .. } => self.paint(Tone::Bad, error),
            Event::Status { nodes, cut, wan } => {
                let row = |node: &NodeSummary<'_>| {
                    let pid = node.pid.map(|pid| pid.to_string()).unwrap_or_default();
                    let sees = match &node.sees {
                        Some(sees) if sees.down.is_empty() => format!("{} up", sees.up.join(", ")),
                        Some(sees) if sees.up.is_empty() => format!("{} down", sees.down.join(", ")),
                        Some(sees) => format!("{} up, {} down", sees.up.join(", "), sees.down.join(", ")),
                        None => "(no answer)".into(),
                    };
                    vec![node.name.into(), node.client.clone(), node.condition.into(), pid, sees]
                };
                let mut text = table(&["node", "clients", "state", "process", "sees"], nodes.iter().map(row));
                for WanBytes { from, to, bytes } in wan {
                    text.push_str(&format!("\nsent from {from} to {to}: {}", size(*bytes)));
                }
                if let Some(cut) = cut {
                    text.push_str(&format!("\nnetwork partition: {cut}"));
                }
                text
            }
            Event::Help { text } => (*text).to_owned(),
            Event::Died { node, how, log, last_words } => {
                let mut text = self.paint(Tone::Bad, &format!("Node {node} died unexpectedly ({how})."));
                text.push_str(&format!("\n  last lines of {}:", log.display()));
                for line in last_words {
                    text.push_str(&format!("\n    {line}"));
                }
                text.push_str(&format!("\n  `restart {node}` starts it again."));
                text
            }
            Event::Story { line } => (*line).to_owned(),
            Event::Stopped { dir, killed, temporary } => {
                let killed = match killed.as_slice() {
                    [] => String::new(),
                    some => format!(" {} did not stop in time and had to be killed.", some.join(", ")),
                };
                match temporary {
                    true => format!("All nodes have stopped.{killed} Their data is removed."),
                    false => {
                        format!("All nodes have stopped.{killed} Their data stays in {}.", dir.display())
                    }
                }
            }
        }
    }
}

/// Prints a line and ignores errors: a closed standard output must not crash the supervisor and leave nodes
/// running.
fn print_line(line: &str) {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> Report {
        Report::plain(false)
    }

    #[test]
    fn a_crash_is_reported_with_the_log_tail_and_what_to_do() {
        let died = Event::Died {
            node: "b",
            how: "signal: 9 (SIGKILL)".into(),
            log: Path::new("d/b/log"),
            last_words: vec!["one".into(), "two".into()],
        };
        assert_eq!(
            plain().text(&died),
            "Node b died unexpectedly (signal: 9 (SIGKILL)).\n  last lines of d/b/log:\n    one\n    two\n  \
             `restart b` starts it again."
        );
    }

    #[test]
    fn status_tells_who_sees_whom() {
        let summary = |name, sees| NodeSummary {
            name,
            datacenter: "default",
            client: "x:1".into(),
            condition: "running",
            pid: Some(7),
            sees,
        };
        let sees = |up: &[&str], down: &[&str]| {
            let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            Some(PeerLinks { up: own(up), down: own(down) })
        };
        let nodes = vec![
            summary("a", sees(&[], &["b", "c"])),
            summary("b", sees(&["c"], &["a"])),
            summary("c", None),
        ];
        let text = plain().text(&Event::Status { nodes, cut: Some("a | b c".into()), wan: Vec::new() });
        let rows: Vec<&str> =
            text.lines().map(|line| line.rsplit("  ").next().unwrap_or(line).trim()).collect();
        assert_eq!(rows, ["sees", "b, c down", "c up, a down", "(no answer)", "network partition: a | b c"]);
    }

    #[test]
    fn the_start_gives_each_datacenter_its_own_addresses() {
        let ready = |datacenters: [&'static str; 3]| {
            let node = |(datacenter, port)| Node {
                name: "n",
                datacenter,
                client: format!("h:{port}"),
                peer: String::new(),
                admin: String::new(),
                pid: 7,
                log: Path::new("log"),
            };
            let (dir, nodes) = (Path::new("d"), datacenters.into_iter().zip(1..4).map(node).collect());
            plain().text(&Event::Ready {
                dir,
                resumed: false,
                tls: None,
                nodes,
                wan_delay_ms: 80,
                console: "",
            })
        };
        let text = ready(["eu", "us", "eu"]);
        for part in
            ["80 ms", "eu          merganser --node h:1,h:3\n", "--node h:2\n", "connect(\"h:1,h:3\")"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!ready(["default"; 3]).contains("atacenter"));
    }

    #[test]
    fn programs_get_one_line_for_an_event() {
        let failed = Event::Failed { command: "kill x", error: "two\nlines".into() };
        let json = serde_json::to_string(&failed).unwrap();
        assert_eq!(json, r#"{"event":"failed","command":"kill x","error":"two\nlines"}"#);
    }
}
