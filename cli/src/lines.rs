//! Splits a text into lines, without waiting for more input than one line needs.

use merganser_server::text::{self, HAS_NUL, MARK};
use std::io::{self, BufRead as _, BufReader, Read};

const BUFFER_BYTES: usize = 64 << 10;

/// A line that is not blank.
#[derive(Debug)]
pub(crate) struct Line {
    /// The line number, counted from 1 and including blank lines.
    pub(crate) number: u64,
    /// The text without its line end, or why the line cannot be read.
    pub(crate) text: Result<String, String>,
    /// False for a last line that has no line end.
    pub(crate) has_newline: bool,
}

/// Returns the lines of a stream. One that is too long or is not text does not affect the others, and an I/O error
/// is the last item.
pub(crate) fn lines(
    source: impl Read,
    bytes_max: usize,
) -> io::Result<impl Iterator<Item = io::Result<Line>>> {
    let mut text = BufReader::with_capacity(BUFFER_BYTES, text::stream(source, None)?);
    let (mut number, mut has_ended) = (0, false);
    let all = std::iter::from_fn(move || {
        if has_ended {
            return None;
        }
        number += 1;
        let line = next(&mut text, number, bytes_max);
        has_ended = !line.as_ref().is_ok_and(|line| line.has_newline);
        Some(line)
    });
    Ok(all.filter(|line| !matches!(line, Ok(Line { text: Ok(text), .. }) if text.trim().is_empty())))
}

fn next(text: &mut BufReader<impl Read>, number: u64, bytes_max: usize) -> io::Result<Line> {
    let mut bytes = Vec::new();
    text.by_ref().take(bytes_max as u64 + 1).read_until(b'\n', &mut bytes)?;
    let has_newline = bytes.pop_if(|last| *last == b'\n').is_some();
    if bytes.len() > bytes_max {
        text.skip_until(b'\n')?;
        let text = Err(format!("the line is longer than {bytes_max} bytes"));
        return Ok(Line { number, text, has_newline: true });
    }
    let text = match std::str::from_utf8(&bytes) {
        _ if bytes.contains(&0) => Err(HAS_NUL.into()),
        // Any line may begin with a mark, because files get concatenated.
        Ok(text) => Ok(text.trim_start_matches(MARK).trim_end_matches('\r').into()),
        Err(error) => {
            Err(format!("byte 0x{:02X} is not UTF-8; save the text as UTF-8", bytes[error.valid_up_to()]))
        }
    };
    Ok(Line { number, text, has_newline })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_or_long_line_does_not_affect_the_others() {
        let bytes = [&b"12345678\n\xe9\n\r\n"[..], &[b'x'; 1000], b"\n\xef\xbb\xbfok\r\nlast"].concat();
        let shown = |Line { number, text, .. }| format!("{number} {}", text.unwrap_or_else(|why| why));
        assert_eq!(
            Vec::from_iter(lines(&bytes[..], 8).unwrap().map(|line| shown(line.unwrap()))),
            [
                "1 12345678",
                "2 byte 0xE9 is not UTF-8; save the text as UTF-8",
                "4 the line is longer than 8 bytes",
                "5 ok",
                "6 last"
            ]
        );
    }

    #[test]
    fn half_a_line_is_not_returned_after_an_error() {
        let mut lines = lines(&b"\xff\xfea\0\n\0b\0\x00\xd8\n\0"[..], 8).unwrap();
        assert_eq!(lines.next().unwrap().unwrap().text.unwrap(), "a");
        assert!(lines.next().unwrap().is_err() && lines.next().is_none());
    }
}
