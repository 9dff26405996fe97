//! `import FILE` and `import -`: each line of an export is stored as it arrives. A line that fails does not stop the others.

use super::{
    Failures,
    format::{End, FORMAT, Header, LINE_BYTES_MAX, Line},
    is_lattice,
    store::{Outcome, Store},
};
use crate::{
    args::Global,
    connect::writer,
    failure::{Exit, Failure},
    import_export::{ImportArgs, connect_with_retries},
    input::{self, InputLine},
    json_fields::invalid,
    key,
    output::Output,
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use merganser_client::Error;
use serde_json::json;
use std::time::Instant;
use tokio::sync::Mutex;

/// The number of locks among which keys are spread. It is far above the concurrency, so few lines wait.
const TURNS: usize = 1 << 14;

/// The outcome of importing one line.
enum Done {
    Key(Option<Bytes>, Result<Outcome>),
    End(End),
    Unread(std::io::Error),
}

pub(in crate::import_export) async fn run(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut input = input::lines(&args.dir, LINE_BYTES_MAX)?;
    let first =
        input.recv().await.transpose().with_context(|| format!("failed to read {}", args.dir.display()))?;
    let header = header(first.map(|first| first.line))?;
    let client = connect_with_retries(global).await?;
    let settings = match client.admin().keyspace(&args.keyspace).await {
        Err(error @ (Error::UnknownKeyspace { .. } | Error::NotFound { .. }))
            if !header.policy.is_empty() =>
        {
            let (name, policy) = (&args.keyspace, crate::output::clean(&header.policy));
            let hint = format!("create it: merganser keyspace create {name} --policy {policy}");
            return Err(Failure::new(error.code(), error.what(), hint).into());
        }
        keyspace => keyspace?.settings.unwrap_or_default(),
    };
    check_policies(&header.policy, &settings.policy)?;
    let store = Store {
        keys: writer(&client, &args.keyspace, &args.write),
        settings,
        overwrite: args.overwrite,
        merges: true,
        is_preview: false,
    };
    let turns = Vec::from_iter((0..TURNS).map(|_| Mutex::new(())));
    let began = Instant::now();
    let bar = output.bar(0, "{human_pos} keys {per_sec}");

    let lines = stream::poll_fn(|context| input.poll_recv(context));
    let done = lines.map(async |line| match line {
        Ok(line) => (line.line.number, import_line(&store, &turns, &line).await),
        Err(error) => (0, Done::Unread(error)),
    });
    let mut done = std::pin::pin!(done.buffer_unordered(args.concurrency.into()));
    let (mut stored, mut unchanged, mut expired, mut failures) = (0, 0, 0, Failures::default());
    let (mut superseded, mut end, mut unread) = (0, None, None);
    while let Some((number, done)) = done.next().await {
        match done {
            Done::Key(_, Ok(Outcome::Stored | Outcome::Replaced)) => stored += 1,
            Done::Key(_, Ok(Outcome::Superseded)) => {
                (unchanged, superseded) = (unchanged + 1, superseded + 1)
            }
            Done::Key(_, Ok(Outcome::Unchanged)) => unchanged += 1,
            Done::Key(_, Ok(Outcome::Expired)) => expired += 1,
            Done::Key(key, Err(error)) => {
                let shown = key.as_ref().map(|key| format!(" ({})", key::shown(key))).unwrap_or_default();
                let json = json!({ "line": number, "key": key.as_deref().map(String::from_utf8_lossy) });
                bar.suspend(|| failures.add(&format!("line {number}{shown}"), json, &error, output));
            }
            Done::End(found) => end = Some(found),
            Done::Unread(error) => unread = Some(format!("failed to read the rest of the input: {error}")),
        }
        bar.inc(1);
    }
    bar.finish_and_clear();

    let (failed, seconds) = (failures.count, began.elapsed().as_secs_f64());
    let incomplete = unread.or_else(|| incomplete(end, stored + unchanged + expired + failed));
    if let Some(why) = &incomplete {
        output.note(format!("merganser: {why}"));
    }
    if superseded > 0 {
        output.note(format!(
            "warning: {superseded} of the unchanged keys have later changes, which a merge does not undo; \
             to take them back to the exported state, add --overwrite"
        ));
    }
    output.result(
        || {
            format!(
                "{stored} keys stored, {unchanged} unchanged, {expired} expired, {failed} failed, in {seconds:.1} s"
            )
        },
        || {
            json!({
                "stored": stored,
                "unchanged": unchanged,
                "superseded": superseded,
                "expired": expired,
                "seconds": seconds,
                "failed": failures.listed,
                "failed_count": failed,
                "incomplete": incomplete,
            })
        },
    )?;
    Ok(if failed == 0 && incomplete.is_none() { Exit::Ok } else { Exit::Error })
}

async fn import_line(store: &Store, turns: &[Mutex<()>], InputLine { line, .. }: &InputLine) -> Done {
    match line.text.as_deref().map_err(|why| invalid("line", why)).and_then(Line::parse) {
        Ok(Line::Record(record)) => {
            // The lock is fair, so several lines for one key are stored in their order.
            let _turn = turns[crc32fast::hash(&record.key) as usize % turns.len()].lock().await;
            Done::Key(Some(record.key.clone()), store.store(record).await)
        }
        Ok(Line::End(end)) => Done::End(end),
        Err(error) => Done::Key(None, Err(Failure::new(error.code(), error.what(), "").into())),
    }
}

fn header(first: Option<merganser_text::Line>) -> Result<Header, Failure> {
    let refuse = |why: String| {
        let hint = "give a directory, or an uncompressed file that `merganser export FILE.jsonl --keyspace NAME` wrote";
        Failure::new("not_an_export", format!("the input is not an export: {why}"), hint)
    };
    let first = first.ok_or_else(|| refuse("it is empty".into()))?;
    let text = first.text.map_err(|why| refuse(format!("line {}: {why}", first.number)))?;
    let header: Header = serde_json::from_str(&text).map_err(|_| {
        refuse(format!(r#"its first line is not a header like {{"merganser_export":{FORMAT}}}"#))
    })?;
    if header.merganser_export != FORMAT {
        let what =
            format!("the export has format {}, and this release reads {FORMAT}", header.merganser_export);
        return Err(Failure::new(
            "unknown_format",
            what,
            "import it with the release that wrote it, or a later one",
        ));
    }
    Ok(header)
}

fn check_policies(exported: &str, target: &str) -> Result<(), Failure> {
    if is_lattice(exported) && !is_lattice(target) {
        let what = format!("the export holds states of {exported}, which a {target} keyspace cannot use");
        return Err(Failure::new("wrong_policy", what, "import it into a keyspace with the same policy"));
    }
    Ok(())
}

/// Returns why an input with `keys` key lines is not a complete export, if it is not.
fn incomplete(end: Option<End>, keys: u64) -> Option<String> {
    match end {
        None => Some(format!("the input is truncated: it has no end record after {keys} keys")),
        Some(end) if end.keys != keys => {
            Some(format!("the end record counts {} keys, but the input has {keys}", end.keys))
        }
        Some(End { failed: 0, .. }) => None,
        Some(End { failed, .. }) => Some(format!("the export lacks {failed} keys that it failed to read")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_header_of_this_format_is_accepted() {
        let header = |bytes: &[u8]| header(merganser_text::Lines::new(bytes, 100).next().map(Result::unwrap));
        assert_eq!(
            header(b"\xef\xbb\xbf{\"merganser_export\":1,\"policy\":\"lww\"}\r\n").unwrap().policy,
            "lww"
        );
        for (bytes, reason) in [
            (&b"\n"[..], "empty"),
            (b"{\"merganser_export\":2,\"more\":1}", "format 2"),
            (b"{\"op\":\"put\"}", "not a header"),
            (b"\x1f\x8b\x08", "line 1"),
        ] {
            let error = header(bytes).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn missing_lines_are_noticed() {
        let end = |keys, failed| Some(End { keys, failed });
        assert_eq!(incomplete(end(2, 0), 2), None);
        assert!(incomplete(None, 2).unwrap().contains("truncated"));
        assert!(incomplete(end(3, 0), 2).unwrap().contains("counts 3 keys"));
        assert!(incomplete(end(2, 1), 2).unwrap().contains("lacks 1 keys"));
    }
}
