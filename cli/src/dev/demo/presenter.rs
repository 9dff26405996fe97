//! Presents the demo: prints narration, and runs real commands of this executable with their output shown.
//!
//! All text is emitted as events of the supervisor's report. The demo's script is in the parent module.

use super::super::{
    report::{Event, Tone},
    supervisor::Supervisor,
};
use anyhow::{Context as _, bail};
use merganser_client::{Builder, Error};
use std::{fs, path::PathBuf, process::Output, process::Stdio};
use tokio::process::Command;

/// The exit codes of `merganser` that the demo accepts: success, and unresolved siblings.
const ACCEPTED_EXIT_CODES: [i32; 2] = [0, 4];
/// A command's output is truncated to this many lines, because compiler output can be long.
const LINES_MAX: usize = 24;
/// How many keys are tried. In the largest cluster, one of a few thousand is suitable.
const KEYS_MAX: u32 = 1_000_000;

/// Prints the demo's text and runs its commands.
pub(super) struct Presenter<'a> {
    supervisor: &'a mut Supervisor,
    /// The directory for the demo's files.
    scratch: PathBuf,
    /// Each run uses its own key, so that the demo can be repeated on the same cluster.
    key: String,
    client: String,
}

impl<'a> Presenter<'a> {
    /// Creates the presenter and a new directory for its files.
    pub(super) fn new(supervisor: &'a mut Supervisor) -> anyhow::Result<Presenter<'a>> {
        let runs_dir = supervisor.dir().join("story");
        let run_number = (1..).find(|number| !runs_dir.join(number.to_string()).exists()).unwrap_or_default();
        let scratch = runs_dir.join(run_number.to_string());
        fs::create_dir_all(&scratch).with_context(|| format!("failed to create {}", scratch.display()))?;
        let key = if run_number == 1 { "trip".into() } else { format!("trip-{run_number}") };
        let first = supervisor.names().into_iter().next().unwrap_or_default();
        let client = supervisor.client_address(&first)?;
        Ok(Presenter { supervisor, scratch, key, client })
    }

    /// Returns the supervisor of the nodes.
    pub(super) fn supervisor(&mut self) -> &mut Supervisor {
        self.supervisor
    }

    /// Changes the key, if necessary, to one that the first node stores in all these keyspaces. In a cluster of
    /// more than three nodes, it might otherwise have nothing to read while it is isolated.
    pub(super) async fn choose_key(&mut self, keyspaces: &[&str]) -> anyhow::Result<()> {
        let topology = self.client().follow_topology(true).connect([&self.client]).await?.topology();
        let (first, _) = self.sides();
        for number in 0..KEYS_MAX {
            let key = if number == 0 { self.key.clone() } else { format!("{}.{number}", self.key) };
            let is_stored = |keyspace: &&str| {
                topology.primaries(keyspace, key.as_bytes()).iter().any(|member| member.name == first)
            };
            if keyspaces.iter().all(is_stored) {
                self.key = key;
                return Ok(());
            }
        }
        bail!("node {first} stores too few keys; choose another --dir")
    }

    /// Returns the key that the demo writes.
    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Returns the path of a file in the demo's directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.scratch.join(name)
    }

    /// Returns the names of all nodes.
    pub(super) fn names(&self) -> Vec<String> {
        self.supervisor.names()
    }

    /// Returns the two sides of the network partition: the first node, and the others.
    pub(super) fn sides(&self) -> (String, Vec<String>) {
        let mut names = self.names();
        let left = names.remove(0);
        (left, names)
    }

    /// Returns a node's client address.
    pub(super) fn address(&self, name: &str) -> anyhow::Result<String> {
        self.supervisor.client_address(name)
    }

    /// Returns a builder for a client that contacts only the node that it is given.
    pub(super) fn client(&self) -> Builder {
        self.supervisor.client()
    }

    /// Returns whether the keyspace exists.
    pub(super) async fn has_keyspace(&self, name: &str) -> anyhow::Result<bool> {
        match self.client().connect([self.client.clone()]).await?.admin().keyspace(name).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. } | Error::UnknownKeyspace { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Prints a heading.
    pub(super) fn title(&self, title: &str) {
        self.line("");
        self.line(&self.supervisor.report().paint(Tone::Title, title));
    }

    /// Prints a paragraph of narration.
    pub(super) fn say(&self, words: &str) {
        self.line("");
        words.lines().for_each(|line| self.line(line));
    }

    /// Prints the setup commands with which a reader can run the demo's commands in another terminal.
    pub(super) fn print_setup(&self) {
        let executable = quoted(&self.supervisor.executable().display().to_string());
        self.line("");
        self.command(&format!("alias merganser={executable}"));
        self.command(&format!("export MERGANSER_NODE={}", self.client));
        if let Some(tls) = self.supervisor.client_tls_dir() {
            self.command(&format!("export MERGANSER_TLS={}", quoted(&tls.display().to_string())));
        }
        self.command(&format!("cd {}", quoted(&self.scratch.display().to_string())));
    }

    /// Prints a command of `merganser dev` and its response.
    pub(super) fn console(&self, word: &str, answer: &str) {
        self.line("");
        let report = self.supervisor.report();
        self.line(&format!("  (merganser dev) {}", report.paint(Tone::Command, word)));
        self.answer(answer);
    }

    /// Prints a table.
    pub(super) fn table(&self, header: &[&str], rows: Vec<Vec<String>>) {
        self.line("");
        crate::output::table(header, rows).lines().for_each(|line| self.line(line));
    }

    /// Runs a command, prints it with its output, and returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.command(&command_line(arguments));
        let output = self.output(arguments).await?;
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        self.answer(&out);
        self.answer(&err);
        succeeded(&output, arguments)?;
        Ok(out)
    }

    /// Runs a command and prints it without its output.
    pub(super) async fn run_quietly(&self, arguments: &[&str]) -> anyhow::Result<()> {
        self.command(&command_line(arguments));
        succeeded(&self.output(arguments).await?, arguments)
    }

    /// Runs a command, and fails unless its output is exactly `expected`.
    pub(super) async fn run_and_expect(&self, arguments: &[&str], expected: &str) -> anyhow::Result<()> {
        let answer = self.run(arguments).await?;
        if answer.trim_end() != expected {
            bail!("`{}` should have printed {expected:?}", command_line(arguments));
        }
        Ok(())
    }

    /// Fails unless `answer` contains `part`.
    pub(super) fn expect(&self, answer: &str, part: &str) -> anyhow::Result<()> {
        if !answer.contains(part) {
            bail!("{part:?} is missing in {answer:?}");
        }
        Ok(())
    }

    /// Runs `get`, and writes the value to a file.
    pub(super) async fn get_file(&self, keyspace: &str, file: &str, options: &[&str]) -> anyhow::Result<()> {
        let arguments = [&["get", keyspace, self.key()], options].concat();
        self.command(&format!("{} > {file}", command_line(&arguments)));
        let output = self.output(&arguments).await?;
        succeeded(&output, &arguments)?;
        fs::write(self.file(file), &output.stdout).with_context(|| format!("failed to write {file}"))
    }

    /// Writes `value` to a file, and runs `put` with that file.
    pub(super) async fn put_file(
        &self,
        keyspace: &str,
        file: &str,
        value: &[u8],
        options: &[&str],
    ) -> anyhow::Result<()> {
        fs::write(self.file(file), value).with_context(|| format!("failed to write {file}"))?;
        let arguments = [&["put", keyspace, self.key(), "--file", file], options].concat();
        self.run(&arguments).await.map(|_| ())
    }

    /// Runs a command without printing anything.
    pub(super) async fn output(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        Command::new(self.supervisor.executable())
            .args(arguments)
            .env("MERGANSER_NODE", &self.client)
            .env("MERGANSER_TLS", self.supervisor.client_tls_dir().unwrap_or_else(|| "none".into()))
            .current_dir(&self.scratch)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("failed to run {}", command_line(arguments)))
    }

    /// Prints a command line.
    pub(super) fn command(&self, line: &str) {
        self.line(&format!("  $ {}", self.supervisor.report().paint(Tone::Command, line)));
    }

    /// Prints a command's output, truncated to `LINES_MAX` lines.
    pub(super) fn answer(&self, text: &str) {
        let lines: Vec<&str> = text.trim_end().lines().collect();
        let (shown, rest) = lines.split_at(lines.len().min(LINES_MAX));
        for line in shown {
            self.line(&self.supervisor.report().paint(Tone::Quiet, &format!("    {line}")));
        }
        if !rest.is_empty() {
            self.line(&format!("    … and {} more lines", rest.len()));
        }
    }

    fn line(&self, line: &str) {
        self.supervisor.report().event(&Event::Story { line });
    }
}

/// Formats the arguments as a `merganser` command line, quoted for a Unix shell.
pub(super) fn command_line(arguments: &[&str]) -> String {
    let words = arguments.iter().map(|argument| quoted(argument));
    std::iter::once("merganser".to_owned()).chain(words).collect::<Vec<_>>().join(" ")
}

fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=+,@".contains(c);
    match !word.is_empty() && word.chars().all(plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Returns an error unless the command exited with an accepted code.
fn succeeded(output: &Output, arguments: &[&str]) -> anyhow::Result<()> {
    match output.status.code() {
        Some(code) if ACCEPTED_EXIT_CODES.contains(&code) => Ok(()),
        _ => bail!("`{}` failed ({})\n{}", command_line(arguments), output.status, text(&output.stderr)),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_command_can_be_typed() {
        let shown = command_line(&["put", "carts", "a/b", r#"{"milk":1}"#, "it's", ""]);
        assert_eq!(shown, r#"merganser put carts a/b '{"milk":1}' 'it'\''s' ''"#);
    }
}
