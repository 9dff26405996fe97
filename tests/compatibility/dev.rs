//! A three-node `merganser dev` cluster without TLS, of any release.

use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Lines, Write},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

pub(crate) struct Dev {
    supervisor: Child,
    events: Lines<BufReader<ChildStdout>>,
    /// The event that announced the nodes.
    pub(crate) ready: Value,
    /// The working directory of commands. The nodes are in `cluster/` below it.
    pub(crate) dir: tempfile::TempDir,
}

impl Dev {
    pub(crate) fn start(program: &Path) -> Dev {
        let dir = tempfile::tempdir().unwrap();
        let help = Command::new(program).args(["dev", "--help"]).output().unwrap().stdout;
        let mut command = Command::new(program);
        command.args(["dev", "--json", "--base-port", "0", "--dir", "cluster"]).current_dir(&dir);
        command.args(String::from_utf8_lossy(&help).contains("--insecure").then_some("--insecure"));
        let mut supervisor = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let events = BufReader::new(supervisor.stdout.take().unwrap()).lines();
        let mut dev = Dev { supervisor, events, ready: Value::Null, dir };
        dev.ready = dev.event(&["ready"]);
        dev
    }

    /// The nodes' addresses of one kind: `client` or `admin`.
    pub(crate) fn addresses(&self, kind: &str) -> Vec<String> {
        let nodes = self.ready["nodes"].as_array().unwrap();
        nodes.iter().filter_map(|node| node[kind].as_str().map(String::from)).collect()
    }

    /// Sends a console command to the supervisor and returns its reply.
    pub(crate) fn send_command(&mut self, command: &str) -> Value {
        writeln!(self.supervisor.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.event(&["done", "failed", "status"])
    }

    fn event(&mut self, kinds: &[&str]) -> Value {
        let mut events =
            self.events.by_ref().map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        events.find(|event| kinds.iter().any(|kind| event["event"] == *kind)).expect("merganser dev exited")
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = writeln!(self.supervisor.stdin.as_ref().unwrap(), "quit");
        self.events.by_ref().map_while(Result::ok).for_each(drop);
        let _ = self.supervisor.wait();
    }
}
