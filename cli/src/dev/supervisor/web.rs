//! The supervisor's side of the web console.

use super::{ProcessState, Supervisor};
use crate::dev::commands;
use crate::dev::gateway::{Target, WebCommand};
use crate::dev::report::Event;

impl Supervisor {
    /// Tells the gateway the current nodes and network partition.
    pub(super) fn publish(&self) {
        let nodes = self.nodes.iter().map(|(spec, process)| Target {
            name: spec.name.clone(),
            datacenter: spec.datacenter.clone(),
            client: spec.client(),
            condition: process.state().name(),
            is_stopped: process.state() == ProcessState::Stopped,
            token_file: self.directory.operator_token_file(&spec.name),
        });
        self.gateway.publish(nodes, self.partition.clone());
    }

    /// Prints a new address after the demo, which has pushed the first one off the screen.
    pub(in crate::dev) fn offer_web_console(&self) {
        let line = &format!("Make a conflict yourself in the web console: {}", self.gateway.new_address());
        self.report.event(&Event::Story { line });
    }

    pub(super) async fn handle_web_command(&mut self, (line, outcome): WebCommand) {
        let done = match commands::parse(&line, &self.placed()) {
            Ok(Some(command)) => self.perform(command).await.map_err(|error| format!("{error:#}")),
            Ok(None) => Err("the command is empty".into()),
            Err(error) => Err(error),
        };
        if let Ok(line) = &done {
            self.report.event(&Event::Story { line });
        }
        self.publish();
        // The browser may have left.
        let _ = outcome.send(done);
    }
}
