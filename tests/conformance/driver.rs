//! Starts a client's driver and exchanges commands with it.

use crate::{rust::RustDriver, say, stateless::StatelessDriver};
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};
use std::{path::PathBuf, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

pub(crate) const CLIENTS: [&str; 5] = ["rust", "python", "python-asyncio", "typescript", "go"];
/// The manual's recipe for generated stubs. Its driver can only connect and increment.
pub(crate) const JAVA: &str = "java";

/// The exit status of a `run` script whose language is not prepared.
const UNPREPARED: i32 = 77;
/// How long a command or an example may take on a loaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the absolute path of a file in the repository. Cargo runs this test in `cli`.
pub(crate) fn file(path: &str) -> PathBuf {
    std::env::current_dir().unwrap().with_file_name(path)
}

pub(crate) struct Driver {
    pub(crate) client: &'static str,
    kind: Kind,
}

enum Kind {
    Rust(Box<RustDriver>),
    Stateless(Box<StatelessDriver>),
    Process(Box<(Child, Lines<BufReader<ChildStdout>>)>),
}

impl Driver {
    pub(crate) fn stateless(client: &'static str, driver: StatelessDriver) -> Driver {
        Driver { client, kind: Kind::Stateless(Box::new(driver)) }
    }

    /// Starts the driver of one of [`CLIENTS`] or of [`JAVA`], or says why it is skipped.
    pub(crate) async fn start(client: &'static str) -> Option<Driver> {
        if let Ok(chosen) = std::env::var("MERGANSER_CLIENTS") {
            let is_known = |name| CLIENTS.contains(&name) || name == JAVA;
            assert!(chosen.split(',').all(is_known), "the clients are {CLIENTS:?} and {JAVA}");
            if chosen.split(',').all(|name| name != client) {
                say(&format!("skipped the {client} client: it is not in MERGANSER_CLIENTS"));
                return None;
            }
        }
        if client == "rust" {
            return Some(Driver { client, kind: Kind::Rust(Box::default()) });
        }
        // A driver without input ends at once.
        let status = program(client).stdin(Stdio::null()).status().await.unwrap();
        if status.code() == Some(UNPREPARED) {
            let reason = format!("the {client} client: run {}/check first", directory(client));
            let variable = if client == JAVA { "MERGANSER_JAVA" } else { "MERGANSER_TOOLCHAINS" };
            let is_required = std::env::var(variable).is_ok_and(|value| value == "required");
            assert!(!is_required, "cannot test {reason}");
            say(&format!("skipped {reason}"));
            return None;
        }
        assert!(status.success(), "the {client} driver ended with {status}");
        Some(Driver::spawn(client))
    }

    /// Starts a further driver of the same route.
    pub(crate) fn another(&self) -> Result<Driver> {
        Ok(match &self.kind {
            Kind::Rust(_) => Driver { client: self.client, kind: Kind::Rust(Box::default()) },
            Kind::Stateless(driver) => Driver::stateless(self.client, driver.another()?),
            Kind::Process(_) => Driver::spawn(self.client),
        })
    }

    fn spawn(client: &'static str) -> Driver {
        let mut child = program(client).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let replies = BufReader::new(child.stdout.take().unwrap()).lines();
        Driver { client, kind: Kind::Process(Box::new((child, replies))) }
    }

    /// Performs a command and returns the whole reply.
    pub(crate) async fn send(&mut self, command: &Value) -> Result<Value> {
        let (child, replies) = match &mut self.kind {
            Kind::Rust(driver) => {
                return tokio::time::timeout(TIMEOUT, driver.reply_to(command))
                    .await
                    .context("the driver hangs");
            }
            Kind::Stateless(driver) => {
                return tokio::time::timeout(TIMEOUT, driver.reply_to(command))
                    .await
                    .context("the driver hangs")?;
            }
            Kind::Process(process) => &mut **process,
        };
        child.stdin.as_mut().unwrap().write_all(format!("{command}\n").as_bytes()).await?;
        let line = tokio::time::timeout(TIMEOUT, replies.next_line()).await.context("the driver hangs")??;
        let line = line.context("the driver ended")?;
        serde_json::from_str(&line).with_context(|| format!("the driver printed {line:.500}"))
    }

    /// Performs a command that must succeed, and returns its result.
    pub(crate) async fn ok(&mut self, command: Value) -> Result<Value> {
        let mut reply = self.send(&command).await?;
        match reply.get_mut("ok") {
            Some(result) => Ok(result.take()),
            None => bail!("{:.500} failed: {reply}", command.to_string()),
        }
    }

    /// Performs a command, and returns its error code or `ok`.
    pub(crate) async fn code(&mut self, command: Value) -> Result<String> {
        Ok(self.send(&command).await?["error"].as_str().unwrap_or("ok").to_owned())
    }

    /// Connects and performs a command, and returns the first error code or `ok`. A client may notice a
    /// problem with its connection at either step.
    pub(crate) async fn code_after(&mut self, connect: Value, command: Value) -> Result<String> {
        let code = self.code(connect).await?;
        if code == "ok" { self.code(command).await } else { Ok(code) }
    }
}

/// Returns the directory of a client's `check` and `run` scripts.
fn directory(client: &str) -> String {
    match client {
        JAVA => "examples/java".to_owned(),
        _ => format!("clients/{}", client.trim_end_matches("-asyncio")),
    }
}

fn program(client: &str) -> Command {
    let variant = client.find('-').map_or("", |start| &client[start..]);
    let mut command = Command::new(file(&format!("{}/run", directory(client))));
    command.arg(format!("driver{variant}")).kill_on_drop(true);
    command
}

/// Returns `command` with further fields.
pub(crate) fn with(mut command: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else { panic!("{fields} is not an object") };
    command.as_object_mut().unwrap().extend(fields);
    command
}

/// A key, for building the commands on it.
#[derive(Clone)]
pub(crate) struct Key(pub(crate) Value);

impl Key {
    pub(crate) fn new(keyspace: &str, key: impl Into<Value>) -> Key {
        Key(json!({"keyspace": keyspace, "key": key.into()}))
    }

    /// Returns this key with fields that all its commands get.
    pub(crate) fn with(&self, fields: Value) -> Key {
        Key(with(self.0.clone(), fields))
    }

    pub(crate) fn op(&self, op: &str, fields: Value) -> Value {
        with(self.with(json!({"op": op})).0, fields)
    }

    pub(crate) fn get(&self) -> Value {
        self.op("get", json!({}))
    }

    pub(crate) fn put(&self, value: impl Into<Value>, mode: &str) -> Value {
        self.op("put", json!({"value": value.into(), "mode": mode}))
    }

    pub(crate) fn delete(&self, mode: &str) -> Value {
        self.op("delete", json!({"mode": mode}))
    }

    pub(crate) fn apply(&self, operation: &str) -> Value {
        self.op("apply", json!({"operation": operation}))
    }
}
