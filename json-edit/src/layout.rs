//! Writes a changed object or array with the whitespace of the stored one.

use crate::Error;
use merganser_json::{Kind, Value};

/// Far more than can be stored. Each new child repeats the whitespace of a stored one, which may be of any length.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// Writes an object or array. The child at each index gets the whitespace that `stored` has there, and further
/// children get that of its last.
pub(crate) fn write_container<T>(
    kind: Kind,
    stored: Option<Value<'_>>,
    children: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write_child: impl FnMut(T, &mut Vec<u8>) -> Result<(), Error>,
) -> Result<(), Error> {
    let [open, close] = if kind == Kind::Object { *b"{}" } else { *b"[]" };
    let mut gaps = stored.into_iter().flat_map(Value::gaps);
    let mut leading = stored.into_iter().flat_map(Value::children).map_while(|_| gaps.next());
    let (mut gap, mut has_comma, mut is_empty): (&[u8], _, _) = (b"", false, true);
    out.push(open);
    for child in children {
        if let Some(next) = leading.next() {
            (gap, has_comma) = (next, !is_empty);
        }
        if !is_empty && !has_comma {
            out.push(b',');
        }
        out.extend_from_slice(gap);
        write_child(child, out)?;
        if out.len() > OUTPUT_BYTES_MAX {
            return Err(Error::TooMuchWork);
        }
        is_empty = false;
    }
    drop(leading);
    if !is_empty && stored.is_some_and(|stored| stored.children().next().is_some()) {
        out.extend_from_slice(gaps.last().unwrap_or_default());
    }
    out.push(close);
    Ok(())
}

/// Writes a member's name and colon as they are written. An element of an array has none.
pub(crate) fn write_name(member: Value<'_>, out: &mut Vec<u8>) {
    let (name, colon) = member.name_and_colon();
    out.extend_from_slice(name);
    out.extend_from_slice(colon);
}

/// Writes a name in quotes, and a colon with the whitespace that the stored object has around its first.
pub(crate) fn write_new_name(quoted: &[u8], stored: Option<Value<'_>>, out: &mut Vec<u8>) {
    out.extend_from_slice(quoted);
    let first = stored.and_then(|object| object.children().next());
    out.extend_from_slice(first.map_or(b":", |member| member.name_and_colon().1));
}

/// Returns what `write` writes, between the byte order mark and whitespace that surround `root` in `text`.
pub(crate) fn replace_root(
    text: &[u8],
    root: Value<'_>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
) -> Result<Vec<u8>, Error> {
    let end = text.trim_ascii_end().len();
    // The room lets a small edit grow the text without copying it again.
    let mut out = Vec::with_capacity(text.len() + 256);
    out.extend_from_slice(&text[..end - root.text().len()]);
    write(&mut out)?;
    out.extend_from_slice(&text[end..]);
    Ok(out)
}
