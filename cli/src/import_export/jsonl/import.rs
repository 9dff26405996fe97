//! Reads a JSON Lines export for `import`. A line that fails does not stop the others.

use super::{
    format::{End, FORMAT, Header, LINE_BYTES_MAX, Line},
    is_lattice,
};
use crate::{
    args::Global,
    failure::{Exit, Failure},
    import_export::{
        ImportArgs, connect_with_retries,
        load::{Load, Place, Reader, Sink},
        source,
    },
    json_fields::invalid,
    lines::{self, lines},
    output::Output,
};
use anyhow::{Context as _, Result};
use merganser_client::Error;
use std::io;

pub(in crate::import_export) async fn run(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    let (source, bar) = source::open(&args.dir, output)?;
    let unreadable = || format!("failed to read {}", args.dir.display());
    let mut first = lines(source, LINE_BYTES_MAX).with_context(unreadable)?;
    let header = header(first.next().transpose().with_context(unreadable)?)?;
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
    let (path, progress) = (args.dir.clone(), bar.clone());
    let again: Reader = Box::new(move |sink| {
        let mut lines = lines(source::open_with(&path, &progress)?, LINE_BYTES_MAX)?;
        self::header(lines.next().transpose()?)?;
        read(lines, sink)
    });
    let again = source::can_be_read_twice(&args.dir).then_some(again);
    Load::new(&args, &client, settings).run(Box::new(|sink| read(first, sink)), again, bar, output).await
}

fn read(lines: impl Iterator<Item = io::Result<lines::Line>>, sink: &mut Sink) -> Result<()> {
    let (mut keys, mut end) = (0, None);
    for line in lines {
        let line = line.context("failed to read the rest of the input")?;
        let record = match line.text.as_deref().map_err(|why| invalid("line", why)).and_then(Line::parse) {
            Ok(Line::Record(record)) => Ok(record),
            Ok(Line::End(found)) => {
                end = Some(found);
                continue;
            }
            Err(error) => Err(Failure::new(error.code(), error.what(), "").into()),
        };
        keys += 1;
        sink.send(Place::line(line.number), record)?;
    }
    match incomplete(end, keys) {
        Some(why) => Err(anyhow::Error::msg(why)),
        None => Ok(()),
    }
}

fn header(first: Option<lines::Line>) -> Result<Header, Failure> {
    let refuse = |why: String| {
        let hint = "for CSV or JSON, name the field that holds the key with --key FIELD; for another system's export, add \
                    --format dynamodb, mongodb, couchdb, etcd or consul";
        Failure::new("not_an_export", format!("the input is not an export of Merganser: {why}"), hint)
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
        let header = |bytes: &[u8]| header(lines(bytes, 100).unwrap().next().map(Result::unwrap));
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
