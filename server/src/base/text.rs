//! Turns the bytes of a file into text: UTF-8, unless a byte order mark or the caller names another encoding.
//!
//! Values, operations and plugin configuration are bytes, and never pass through here.

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Cursor, Read},
    path::Path,
};

/// The byte order mark.
pub const MARK: char = '\u{feff}';
/// A size limit that suits a configuration file or a bundle of certificates.
pub const SMALL_FILE_BYTES_MAX: u64 = 4 << 20;
/// Why a text with NUL bytes is refused.
pub const HAS_NUL: &str =
    "it has NUL bytes, like binary data, UTF-32, or UTF-16 without a byte order mark; save the text as UTF-8";

/// Returns the stream in UTF-8. Bytes that are invalid in another encoding are an error. UTF-8 passes unchecked and
/// with its mark, so that the caller can refuse a single line.
pub fn stream(mut source: impl Read, named: Option<&'static Encoding>) -> io::Result<impl Read> {
    let mut start = Vec::new();
    source.by_ref().take(MARK.len_utf8() as u64).read_to_end(&mut start)?;
    // The library does not say whether it converts, and only then does U+FFFD stand for invalid bytes.
    let converted = Encoding::for_bom(&start).map(|(marked, _)| marked).or(named).filter(|it| *it != UTF_8);
    let mut builder = DecodeReaderBytesBuilder::new();
    let text = builder.encoding(converted).bom_sniffing(false).build(Cursor::new(start).chain(source));
    Ok(Strict { text: BufReader::new(text), converted })
}

/// Fails where the decoder has put U+FFFD for invalid bytes, after returning the text before that.
struct Strict<R> {
    /// Each fill holds whole characters.
    text: BufReader<R>,
    converted: Option<&'static Encoding>,
}

impl<R: Read> Read for Strict<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(encoding) = self.converted else { return self.text.read(buffer) };
        let replacement = "\u{fffd}".as_bytes();
        let mut ahead = self.text.fill_buf()?.windows(replacement.len()).take(buffer.len());
        match ahead.position(|bytes| bytes == replacement) {
            Some(0) => Err(invalid(format!(
                "the text is not valid {}, or has the replacement character U+FFFD; save it as UTF-8",
                encoding.name()
            ))),
            Some(valid) => self.text.read(&mut buffer[..valid]),
            None => self.text.read(buffer),
        }
    }
}

/// Reads a file of at most `bytes_max` bytes and [`decode`]s it. Errors do not name the path.
pub fn read(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(path, bytes_max)?)
}

/// Reads a file of at most `bytes_max` bytes. The limit also holds for pipes and devices.
pub(crate) fn read_bytes(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let problem = format!("the file is larger than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

/// Reads a file of PEM certificates or keys. Text between the blocks may be in any encoding, because parsers skip it.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let text = converted(&read_bytes(path, SMALL_FILE_BYTES_MAX)?)?;
    let text = plain(&String::from_utf8_lossy(&text))?;
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes())
}

/// Returns the text without byte order marks, and with LF line ends.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    plain(&as_written(bytes)?)
}

/// Like [`decode`], but keeps every character.
pub(crate) fn as_written(bytes: &[u8]) -> io::Result<String> {
    String::from_utf8(converted(bytes)?).map_err(|error| {
        let (before, after) = error.as_bytes().split_at(error.utf8_error().valid_up_to());
        let line = before.split(|byte| *byte == b'\n').count();
        invalid(format!("line {line}: byte 0x{:02X} is not UTF-8; save the text as UTF-8", after[0]))
    })
}

fn converted(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    stream(bytes, None)?.read_to_end(&mut text)?;
    Ok(text)
}

/// Any line may begin with a mark, because files get concatenated.
fn plain(text: &str) -> io::Result<String> {
    if text.contains('\0') {
        return Err(invalid(HAS_NUL.into()));
    }
    Ok(text.replace("\r\n", "\n").split_inclusive('\n').map(|line| line.trim_start_matches(MARK)).collect())
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_line_ends_do_not_change_the_text() {
        for text in ["name = \"zoë\"\n\n\u{10a}\u{a0a} 🦆\nlast", ""] {
            let saved = format!("{MARK}{}", text.replace('\n', "\r\n"));
            let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(saved.encode_utf16().flat_map(unit));
            for form in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), saved.clone().into(), text.into()]
            {
                assert_eq!(decode(&form).unwrap(), text, "{form:02x?}");
            }
        }
        assert_eq!(decode("\u{feff}a\n\u{feff}\u{fffd}".as_bytes()).unwrap(), "a\n\u{fffd}");
    }

    #[test]
    fn nothing_is_substituted() {
        let rows: [(&[u8], &str); 5] = [
            (b"a\nzo\xeb\n", "line 2: byte 0xEB is not UTF-8"),
            (b"\xff\xfea\0b", "the text is not valid UTF-16LE"),
            (b"\xff\xfe\x00\xd8a\0", "the text is not valid UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0", HAS_NUL),
            (b"a\0b\0", HAS_NUL),
        ];
        for (bytes, message) in rows {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(message), "{error}");
        }
    }

    #[test]
    fn a_mark_beats_the_named_encoding() {
        let read = |bytes: &[u8]| io::read_to_string(stream(bytes, Some(encoding_rs::SHIFT_JIS)).unwrap());
        assert_eq!(read(b"\x88\x9f").unwrap(), "亜");
        assert_eq!(read("\u{feff}é".as_bytes()).unwrap(), "\u{feff}é");
        assert!(read(b"a\x88").unwrap_err().to_string().contains("not valid Shift_JIS"));
    }

    #[test]
    fn a_file_without_an_end_is_refused_at_the_limit() {
        assert_eq!(read("/dev/zero", 100).unwrap_err().to_string(), "the file is larger than 100 bytes");
    }

    #[test]
    fn pem_may_be_indented_and_have_comments_in_any_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"Z\xfcrich\r\n  -----BEGIN X----- \r\n  AAAA\r\n  -----END X-----").unwrap();
        assert!(read_pem(&file).unwrap().ends_with(b"\n-----BEGIN X-----\nAAAA\n-----END X-----\n"));
    }
}
