//! `batch`: runs many gets and writes. It reads one JSON object per line and prints one outcome per line, in
//! the same order.
//!
//! ```text
//!   {"op":"put","key":"ada","value":"3 apples","blind":true}
//!   {"op":"get","key":"orders","sort":"2026-11-30"}
//!   {"op":"del","key":"ada","context":"0201…"}             the context that a get or a put returned
//! ```
//!
//! The lines that have arrived, at most a few hundred, are sent together; the command never waits for more.
//! All input is processed even if standard output is closed. A batch is not a transaction.

mod request;

use crate::{
    args::{Global, Write},
    connect::writer,
    failure::{self, Exit},
    input::{self, InputLine, LINES_AHEAD},
    json_fields::invalid,
    kv::{entry_json, written_json},
    output::Output,
};
use anyhow::{Context as _, Result};
use clap::Args;
use futures::{FutureExt as _, future::join_all};
use merganser_client::{Error, Keyspace, VALUE_BYTES_MAX};
use request::{Call, Op, Request};
use serde_json::{Value, json};
use std::{collections::HashMap, path::PathBuf};

/// The maximum line length. It fits the largest value even if JSON escapes each of its bytes.
const LINE_BYTES_MAX: usize = 8 * VALUE_BYTES_MAX;

#[derive(Debug, Args)]
#[command(after_help = r#"The input is one JSON object per line, such as
  {"op":"put","key":"ada","value":"3 apples","blind":true}
  {"op":"get","key":"orders","sort":"2026-11-30"}
  {"op":"del","key":"ada","context":"0201…"}
  {"op":"apply","key":"cart","value":{"add":"milk"}}
Use key_hex, sort_hex and value_hex for bytes that are not text. A value that
is not a string is sent as the JSON that you wrote. A put or del needs the
"context" of an earlier outcome, or "blind":true, which is like --blind. In a
put, "base" or "base_hex" may hold the value that was read, for a three-way
merge. If the keyspace merges at write, such a put needs no valid context.

Lines for the same key take effect in order, except that consecutive applies
are sent together. A line that fails does not stop the others: its outcome has
"error" and "line", and the exit code is 1."#)]
pub(crate) struct BatchArgs {
    /// The name of the keyspace.
    keyspace: String,
    /// The input file; `-` is standard input.
    #[arg(long, value_name = "FILE", default_value = "-")]
    file: PathBuf,
    #[command(flatten)]
    write: Write,
}

type Outcome = Result<Value, Error>;

#[derive(Default)]
struct Summary {
    done: u64,
    failed: u64,
    /// Failed writes that may nevertheless have been stored.
    uncertain: u64,
    first_failure: Option<String>,
    last_line: u64,
}

impl Summary {
    /// Counts an outcome and returns the JSON to print for it.
    fn count(&mut self, line: u64, outcome: Outcome) -> Value {
        self.last_line = line;
        self.done += u64::from(outcome.is_ok());
        outcome.unwrap_or_else(|error| {
            let lacks_context = matches!(error, Error::ContextRequired);
            let mut told = failure::describe(&error.into());
            if lacks_context {
                told.message += r#"; add the "context" of an earlier get, or "blind":true"#;
            }
            self.failed += 1;
            self.uncertain += u64::from(told.exit == Exit::Uncertain);
            self.first_failure.get_or_insert_with(|| format!("line {line}: {}", told.message));
            json!({ "error": told.code, "message": told.message, "line": line })
        })
    }

    fn text(&self) -> String {
        let mut text = format!("{} lines succeeded, {} failed", self.done, self.failed);
        if self.uncertain > 0 {
            text += &format!(" ({} of them may have been written)", self.uncertain);
        }
        if let Some(first) = &self.first_failure {
            text += &format!("; the first failure is {first}");
        }
        text
    }
}

pub(crate) async fn batch(args: BatchArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut input = input::lines(&args.file, LINE_BYTES_MAX)?;
    let keys = writer(&global.connect().await?, &args.keyspace, &args.write);
    let mut summary = Summary::default();
    let mut arrived = Vec::new();
    while input.recv_many(&mut arrived, LINES_AHEAD).await > 0 {
        let (mut lines, mut read) = (Vec::new(), Ok(()));
        for line in arrived.drain(..) {
            match line {
                Ok(line) => lines.push(line),
                Err(error) => read = Err(error),
            }
        }
        let mut printed = String::new();
        for (InputLine { line, .. }, outcome) in lines.iter().zip(execute(&keys, &lines).await) {
            printed += &format!("{}\n", summary.count(line.number, outcome));
        }
        let read = read.with_context(|| format!("failed to read {}", args.file.display()));
        let printed = if lines.is_empty() { Ok(()) } else { output.raw(printed.as_bytes()) };
        printed.map_err(anyhow::Error::from).and(read).with_context(|| {
            format!(
                "stopped after line {} ({}); later lines were not sent",
                summary.last_line,
                summary.text()
            )
        })?;
    }
    if output.is_stdout_lost() {
        output.warn("standard output was closed: all input was processed, but not all outcomes were printed");
    }
    output.warn(summary.text());
    Ok(if summary.failed == 0 { Exit::Ok } else { Exit::Error })
}

/// Executes the lines and returns an outcome for each, in order.
async fn execute(keys: &Keyspace, lines: &[InputLine]) -> Vec<Outcome> {
    let (mut requests, mut outcomes) = (Vec::new(), Vec::new());
    for (position, InputLine { line, .. }) in lines.iter().enumerate() {
        match line.text.as_deref().map_err(|why| invalid("line", why)).and_then(request::parse) {
            Ok(request) => requests.push((position, request)),
            Err(error) => outcomes.push((position, Err(error))),
        }
    }
    for round in rounds(requests) {
        outcomes.extend(send(keys, round).await);
    }
    outcomes.sort_by_key(|(position, _)| *position);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Splits the requests into groups that are sent one after the other, so that a line sees what earlier lines
/// did to its key. Consecutive gets of a key share a group, and so do consecutive applies: a counter would
/// otherwise take a round trip for each line.
fn rounds(requests: Vec<(usize, Request)>) -> Vec<Vec<(usize, Request)>> {
    let mut rounds: Vec<Vec<_>> = Vec::new();
    let mut latest = HashMap::new();
    for (position, request) in requests {
        let round = match latest.get(&request.key) {
            None => 0,
            Some(&(round, op)) if op == request.op && matches!(op, Op::Get | Op::Apply) => round,
            Some(&(round, _)) => round + 1,
        };
        latest.insert(request.key.clone(), (round, request.op));
        rounds.resize_with(rounds.len().max(round + 1), Vec::new);
        rounds[round].push((position, request));
    }
    rounds
}

async fn send(keys: &Keyspace, round: Vec<(usize, Request)>) -> Vec<(usize, Outcome)> {
    let (mut gets, mut writes, mut singles) = (Vec::new(), Vec::new(), Vec::new());
    for (position, Request { key, call, .. }) in round {
        match call {
            Call::Get => gets.push((position, key)),
            Call::Write(write) => writes.push((position, write)),
            // The client's batch calls do not support these two.
            Call::GetAfter(context) => singles.push(
                async move { (position, keys.get_after(key, &context).await.map(|entry| entry_json(&entry))) }
                    .left_future(),
            ),
            Call::ApplyAfter(op, context) => singles.push(
                async move { (position, keys.apply_after(key, op, &context).await.map(|it| written_json(&it))) }
                    .right_future(),
            ),
        }
    }
    let (get_places, gets): (Vec<usize>, Vec<_>) = gets.into_iter().unzip();
    let (write_places, writes): (Vec<usize>, Vec<_>) = writes.into_iter().unzip();
    let (got, written, mut outcomes) =
        futures::join!(keys.batch_get(gets), keys.batch_write(writes), join_all(singles));
    let got = got.into_iter().map(|entry| entry.map(|entry| entry_json(&entry)));
    let written = written.into_iter().map(|written| written.map(|written| written_json(&written)));
    outcomes.extend(get_places.into_iter().zip(got).chain(write_places.into_iter().zip(written)));
    outcomes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_waits_only_for_earlier_lines_of_its_key() {
        let lines = ["put a", "put a", "get a", "get a", "put b", "apply c", "apply c", "get c", "del a"];
        let requests = lines.map(|line| {
            let (op, key) = line.split_once(' ').unwrap();
            request::parse(&json!({ "op": op, "key": key, "value": "", "context": "" }).to_string()).unwrap()
        });
        let rounds = rounds(requests.into_iter().enumerate().collect());
        let positions: Vec<Vec<usize>> =
            rounds.iter().map(|round| round.iter().map(|(position, _)| *position).collect()).collect();
        assert_eq!(positions, [vec![0, 4, 5, 6], vec![1, 7], vec![2, 3], vec![8]]);
    }
}
