//! Stores a causal context in a file, so that a command-line user can carry it from a get to a put.
//!
//! The file has one line, `merganser-context 1 <keyspace> <key> <context> <crc32>`, with keyspace, key and
//! context in hex. Reading checks that the file is intact and belongs to the requested key. The cluster would
//! also reject another key's context, but later and with a less helpful error.
//!
//! Version 2 has the context's base, also in hex, before the checksum. It is written only if there is a base.

use crate::failure::Failure;
use anyhow::{Context as _, Result};
use merganser_client::{Context, VALUE_BYTES_MAX};
use std::{io::Write, path::Path};

const MAGIC: &str = "merganser-context";
const VERSION: &str = "1";
const VERSION_WITH_BASE: &str = "2";
/// Fits the largest base in hex, even after a shell has converted the file to UTF-16.
const FILE_BYTES_MAX: u64 = 5 * VALUE_BYTES_MAX as u64;

/// Reads the context of this key.
pub(crate) fn read(path: &Path, keyspace: &str, key: &[u8]) -> Result<Context> {
    let text = merganser_server::text::read(path, FILE_BYTES_MAX).map_err(|error| {
        Failure::new(
            "context_file",
            format!("context file {}: {error}", path.display()),
            "get the key with the same --context-file first",
        )
    })?;
    let damaged = |why: &str| {
        Failure::new(
            "context_file",
            format!("context file {}: {why}", path.display()),
            "get the key again with --context-file",
        )
    };
    let parts = text.trim().rsplit_once(' ').filter(|(body, _)| body.starts_with(MAGIC));
    let (body, crc) = parts.ok_or_else(|| damaged("it is not a context file"))?;
    if crc != checksum(body) {
        return Err(damaged("its checksum does not match").into());
    }
    let parts: Vec<&str> = body.split(' ').collect();
    let (of_keyspace, of_key, context, base) = match parts[..] {
        [MAGIC, VERSION, keyspace, key, context] => (keyspace, key, context, None),
        [MAGIC, VERSION_WITH_BASE, keyspace, key, context, base] => (keyspace, key, context, Some(base)),
        _ => return Err(damaged("it is not a context file of this version").into()),
    };
    if of_keyspace != hex::encode(keyspace) || of_key != hex::encode(key) {
        return Err(damaged("it holds the context of another key").into());
    }
    let context = hex::decode(context).map_err(|_| damaged("its context is not hex"))?;
    let context = Context::from_bytes(context);
    let Some(base) = base else { return Ok(context) };
    Ok(context.with_base(hex::decode(base).map_err(|_| damaged("its base is not hex"))?))
}

/// Replaces the file atomically.
pub(crate) fn write(path: &Path, keyspace: &str, key: &[u8], context: &Context) -> Result<()> {
    let base = context.base().filter(|base| base.len() <= VALUE_BYTES_MAX);
    let version = if base.is_some() { VERSION_WITH_BASE } else { VERSION };
    let mut body = format!(
        "{MAGIC} {version} {} {} {}",
        hex::encode(keyspace),
        hex::encode(key),
        hex::encode(context.as_bytes())
    );
    if let Some(base) = base {
        body += &format!(" {}", hex::encode(base));
    }
    let line = format!("{body} {}\n", checksum(&body));
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let write = || {
        let mut file = tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?;
        file.write_all(line.as_bytes())?;
        file.persist(path)?;
        anyhow::Ok(())
    };
    write().with_context(|| format!("failed to write context file {}", path.display()))
}

fn checksum(body: &str) -> String {
    format!("{:08x}", crc32fast::hash(body.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn refusal(text: &str, keyspace: &str, key: &[u8]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("context");
        fs::write(&path, text).unwrap();
        read(&path, keyspace, key).unwrap_err().to_string()
    }

    #[test]
    fn base_is_kept() {
        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        for base in [Vec::new(), vec![0xff; VALUE_BYTES_MAX]] {
            write(&file, "docs", b"k", &Context::from_bytes("c").with_base(base.clone())).unwrap();
            assert_eq!(read(&file, "docs", b"k").unwrap().base(), Some(&base.into()));
        }
    }

    #[test]
    fn a_context_goes_through_a_file_unchanged_and_over_an_older_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("context");
        for context in [&b""[..], &[0, 255, 7]] {
            let context = Context::from_bytes(context.to_vec());
            write(&path, "my carts", b"a key\n\xff", &context).unwrap();
            assert_eq!(read(&path, "my carts", b"a key\n\xff").unwrap(), context);
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no partial file is left");
    }

    #[test]
    fn a_context_file_survives_editors_and_shells() {
        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let context = Context::from_bytes("c");
        write(&file, "carts", b"alice", &context).unwrap();
        let line = fs::read_to_string(&file).unwrap().trim_end().to_owned();
        for text in [format!("{line}\r\n"), format!("\u{feff}{line}\n"), format!("\n{line}  \n\n"), line] {
            let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [utf16, text.into_bytes()] {
                fs::write(&file, bytes).unwrap();
                assert_eq!(read(&file, "carts", b"alice").unwrap(), context);
            }
        }
    }

    #[test]
    fn a_file_of_another_key_or_a_damaged_one_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("context");
        write(&path, "carts", b"alice", &Context::from_bytes("c")).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(refusal(&text, "carts", b"bob").contains("another key"));
        assert!(refusal(&text, "orders", b"alice").contains("another key"));
        for end in 0..text.trim_end().len() {
            let refusal = refusal(&text[..end], "carts", b"alice");
            assert!(refusal.contains("checksum") || refusal.contains("not a context file"), "{refusal}");
        }
        assert!(refusal(&text.replacen('1', "2", 1), "carts", b"alice").contains("checksum"));
        assert!(refusal("hello\n", "carts", b"alice").contains("not a context file"));
        let missing = read(&directory.path().join("none"), "carts", b"alice").unwrap_err();
        assert_eq!(crate::failure::describe(&missing).hint, "get the key with the same --context-file first");
    }
}
