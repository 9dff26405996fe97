use super::*;
use std::collections::VecDeque;

/// U+010A and U+0A0A hold the byte of a line feed in UTF-16, and the duck needs a surrogate pair.
const TEXT: &str = "name = \"zoë\"\n\n  \n\u{10a}\u{a0a} 🦆\nlast";

/// Returns the text in every encoding and line ending that must decode to the same string.
fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        for text in [format!("{MARK}{text}"), text] {
            forms.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
            forms.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            forms.push(text.into_bytes());
        }
    }
    forms
}

/// Returns one piece for each read, and then fails where an idle pipe would block.
struct Pipe(VecDeque<Vec<u8>>);

impl io::Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let piece = self.0.pop_front().ok_or(io::ErrorKind::WouldBlock)?;
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

fn pipe(bytes: &[u8], piece_bytes: usize) -> Pipe {
    Pipe(bytes.chunks(piece_bytes).map(<[u8]>::to_vec).collect())
}

fn summary(line: io::Result<Line>) -> (u64, String, bool) {
    let line = line.unwrap();
    (line.number, line.text.unwrap_or_else(|error| error.to_string()), line.has_newline)
}

#[test]
fn every_saved_form_decodes_to_the_same_text() {
    for text in [TEXT, "one line\n", ""] {
        for form in saved_forms(text) {
            assert_eq!(decode(&form).as_deref(), Ok(text), "{form:02x?}");
        }
    }
}

#[test]
fn concatenated_files_lose_each_byte_order_mark() {
    assert_eq!(decode("\u{feff}a\r\n\u{feff}b\u{feff}\n".as_bytes()).unwrap(), "a\nb\u{feff}\n");
}

#[test]
fn other_encodings_are_refused_with_the_line_and_the_cause() {
    let rows: [(&[u8], &str); 5] = [
        (b"a\nzo\xeb\n", "line 2: byte 0xEB is not UTF-8; save the text as UTF-8"),
        (b"\xff\xfea\0\n\0b", "line 2: the text begins as UTF-16 but is not valid UTF-16"),
        (b"\xff\xfe\x00\xd8a\0", "line 1: the text begins as UTF-16 but is not valid UTF-16"),
        (b"\xff\xfe\0\0a\0\0\0", "line 1: it has NUL bytes, like binary data, UTF-32"),
        (b"ab\nc\0d\0", "line 2: it has NUL bytes"),
    ];
    for (bytes, message) in rows {
        let error = decode(bytes).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn a_stream_gives_the_same_lines_however_it_is_split() {
    let expected = [(1, "name = \"zoë\"", true), (4, "\u{10a}\u{a0a} 🦆", true), (5, "last", false)];
    for form in saved_forms(TEXT) {
        for piece_bytes in 1..=form.len() {
            let mut pipe = pipe(&form, piece_bytes);
            pipe.0.push_back(Vec::new());
            let lines: Vec<_> = Lines::new(pipe, 100).map(summary).collect();
            assert_eq!(lines, expected.map(|(number, text, ends)| (number, text.to_owned(), ends)));
        }
    }
}

#[test]
fn a_complete_line_is_not_held_back_while_the_pipe_is_idle() {
    for form in saved_forms("a\nb\n\nunfinished") {
        let mut lines = Lines::new(pipe(&form, form.len()), 100);
        assert!(!lines.is_ready());
        assert_eq!(summary(lines.next().unwrap()).1, "a");
        assert!(lines.is_ready());
        assert_eq!(summary(lines.next().unwrap()).1, "b");
        assert!(!lines.is_ready(), "a blank line and half a line are not worth waiting for");
        assert!(lines.next().unwrap().is_err());
        assert!(lines.next().is_none(), "half a line is not returned after an error");
    }
}

#[test]
fn a_bad_or_long_line_does_not_affect_the_others_and_memory_stays_bounded() {
    let bytes = [&b"12345678\n\xe9\n"[..], &[b'x'; 1000], b"\nok\n123456789"].concat();
    for piece_bytes in [1, 7, bytes.len()] {
        let mut pipe = pipe(&bytes, piece_bytes);
        pipe.0.push_back(Vec::new());
        let texts: Vec<_> = Lines::new(pipe, 8).map(|line| summary(line).1).collect();
        let long = "the line is longer than 8 bytes";
        assert_eq!(texts, ["12345678", "byte 0xE9 is not UTF-8; save the text as UTF-8", long, "ok", long]);
    }
    let mut endless = Lines::new(io::repeat(b'x').take(4 << 20), 8);
    assert!(endless.next().unwrap().unwrap().text.is_err());
    assert!(endless.buffer.capacity() < 1 << 20);
}

#[test]
fn a_file_without_an_end_is_refused_at_the_limit() {
    assert_eq!(read("/dev/zero", 100).unwrap_err().to_string(), "the file is larger than 100 bytes");
}

#[test]
fn pem_may_be_indented_and_have_comments_in_any_encoding() {
    let pem = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
    for form in saved_forms("  -----BEGIN X----- \n\n  AAAA\n  -----END X-----") {
        assert_eq!(decode_pem(&form), pem.as_bytes());
    }
    assert_eq!(decode_pem(&[b"Issuer: Z\xfcrich\n", pem.as_bytes()].concat()), pem.as_bytes());
}

#[test]
fn the_note_names_marks_and_utf16_but_not_binary_data() {
    assert_eq!(encoding_note(b"\xef\xbb\xbf{}"), Some("it begins with a byte order mark"));
    for utf16 in [&b"\xff\xfe{\0}\0"[..], b"\xfe\xff\0{\0}", b"{\0}\0"] {
        assert_eq!(encoding_note(utf16), Some("it is UTF-16"));
    }
    for other in [&b"{}"[..], b"", b"\0asm\x01\0\0\0", b"\x01\0\x02\0"] {
        assert_eq!(encoding_note(other), None, "{other:?}");
    }
}
