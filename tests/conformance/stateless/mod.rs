//! The drivers of HTTP and of the command line. Those have no entries, so the drivers do what users do:
//! they keep the context of a read, and build an update from a get and a conditional put.

mod cli;
mod http;

use crate::{
    driver::{Key, with},
    rust::{edit, text},
};
use anyhow::{Result, bail};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};

pub(crate) struct StatelessDriver {
    route: Route,
    /// The command that began the watch. Each `events` runs it anew.
    watch: Value,
}

enum Route {
    Http(http::Http),
    Cli(cli::Cli),
}

impl StatelessDriver {
    pub(crate) fn http(cluster: &LocalCluster) -> Result<StatelessDriver> {
        Ok(StatelessDriver::new(Route::Http(http::Http::new(cluster)?)))
    }

    pub(crate) fn cli(cluster: &LocalCluster) -> Result<StatelessDriver> {
        Ok(StatelessDriver::new(Route::Cli(cli::Cli::new(cluster)?)))
    }

    pub(crate) fn another(&self) -> Result<StatelessDriver> {
        Ok(StatelessDriver::new(match &self.route {
            Route::Http(http) => Route::Http(http.clone()),
            Route::Cli(cli) => Route::Cli(cli.another()?),
        }))
    }

    fn new(route: Route) -> StatelessDriver {
        StatelessDriver { route, watch: Value::Null }
    }

    pub(crate) async fn reply_to(&mut self, command: &Value) -> Result<Value> {
        match text(&command["op"]) {
            "connect" => {
                let addresses: Vec<&str> = list(&command["addresses"]).iter().map(text).collect();
                match &mut self.route {
                    Route::Http(http) => http.address = addresses[0].into(),
                    Route::Cli(cli) => cli.nodes = addresses.join(","),
                }
                Ok(json!({"ok": {}}))
            }
            "document_edit" => self.edit_document(command).await,
            "new_request_id" => {
                Ok(json!({"ok": {"request_id": format!("{:016x}{:016x}", rand::random::<u64>(), 1)}}))
            }
            "watch_partition" => {
                self.watch = command.clone();
                Ok(json!({"ok": {}}))
            }
            "events" => match &self.route {
                Route::Http(http) => http.events(&self.watch).await,
                Route::Cli(cli) => cli.events(&self.watch).await,
            },
            "update" => self.update(command).await,
            _ => self.request(command).await,
        }
    }

    async fn request(&mut self, command: &Value) -> Result<Value> {
        match &mut self.route {
            Route::Http(http) => http.request(command).await,
            Route::Cli(cli) => cli.request(command).await,
        }
    }

    async fn edit_document(&mut self, command: &Value) -> Result<Value> {
        const ROUNDS_MAX: usize = 100;
        let key = Key::new(text(&command["keyspace"]), command["key"].clone());
        for _ in 0..ROUNDS_MAX {
            let read = self.request(&key.get()).await?;
            let (mut document, mode) = match list(&read["ok"]["values"]) {
                _ if read["error"].is_string() => return Ok(read),
                [] => (json!({}), "if_absent"),
                [value] => (serde_json::from_str(text(value))?, "refuse_overlap"),
                siblings if command["resolve"] == true => {
                    let resolution = json!({"siblings": siblings.len()});
                    self.request(&key.put(resolution.to_string(), "if_unchanged")).await?;
                    continue;
                }
                _ => return Ok(json!({"error": "unresolved"})),
            };
            edit(&mut document, command);
            let reply = self.request(&key.put(document.to_string(), mode)).await?;
            if reply["error"] != "changed" {
                return Ok(reply);
            }
        }
        bail!("the document kept changing")
    }

    /// Updates a key that has at most one value.
    async fn update(&mut self, command: &Value) -> Result<Value> {
        let get = json!({"op": "get", "keyspace": command["keyspace"], "key": command["key"]});
        let read = self.request(&get).await?["ok"].take();
        let mut put =
            with(command.clone(), json!({"op": "put", "mode": "if_unchanged", "value": command["append"]}));
        if let Some(value) = read["values"][0].as_str() {
            put["value"] = format!("{value},{}", text(&command["append"])).into();
        }
        if command["ttl_ms"].is_null() {
            put["expires_at_ms"] = read["siblings"][0]["expires_at_ms"].clone();
        }
        if command["content_type"].is_null() {
            put["content_type"] = read["siblings"][0]["content_type"].clone();
        }
        self.request(&put).await
    }
}

/// Returns a field of a command as an argument, if it is present.
fn argument(command: &Value, field: &str) -> Option<String> {
    match &command[field] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Converts the JSON reply to a write, which both routes write alike.
fn written(reply: &Value) -> Value {
    let merge = &reply["merge"];
    json!({
        "siblings": reply["siblings"],
        "revision": reply["revision"],
        "discarded": list(&merge["report"]["discarded"]),
        "log_entry": merge["log_entry"],
        "duplicate": merge["duplicate"] == true,
    })
}

fn list(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}
