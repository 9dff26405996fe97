//! A three-node `merganser dev` cluster without TLS.

use crate::release::program;
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{Child, ChildStdout, Command, Stdio},
};

pub(crate) struct Dev {
    supervisor: Child,
    events: Lines<BufReader<ChildStdout>>,
    /// The event that announced the nodes.
    ready: Value,
    /// The working directory of commands. The nodes are in `cluster/` below it.
    pub(crate) dir: tempfile::TempDir,
}

impl Dev {
    pub(crate) fn start() -> Dev {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(program());
        command
            .args(["dev", "--json", "--insecure", "--base-port", "0", "--dir", "cluster"])
            .current_dir(&dir);
        let mut supervisor = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut events = BufReader::new(supervisor.stdout.take().unwrap()).lines();
        let mut parsed = events.by_ref().map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let ready = parsed.find(|event| event["event"] == "ready").expect("merganser dev exited");
        Dev { supervisor, events, ready, dir }
    }

    /// The nodes' addresses of one kind: `client` or `admin`.
    pub(crate) fn addresses(&self, kind: &str) -> Vec<String> {
        let nodes = self.ready["nodes"].as_array().unwrap();
        nodes.iter().filter_map(|node| node[kind].as_str().map(String::from)).collect()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = writeln!(self.supervisor.stdin.as_ref().unwrap(), "quit");
        self.events.by_ref().map_while(Result::ok).for_each(drop);
        let _ = self.supervisor.wait();
    }
}
