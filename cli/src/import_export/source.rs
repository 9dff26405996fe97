//! Opens the input of an import: a file or standard input, which may be compressed with gzip.

use crate::{input, output::Output};
use anyhow::{Context as _, Result};
use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;
use std::{
    io::{self, Cursor, Read},
    path::Path,
};

const GZIP: &[u8] = b"\x1f\x8b";
const PEEK_STEP_BYTES: usize = 4 << 10;

pub(super) type Source = Box<dyn Read + Send>;

/// Returns the uncompressed bytes of the input, and a progress bar that follows them.
pub(super) fn open(path: &Path, output: Output) -> Result<(Source, ProgressBar)> {
    let bar = bar([path], output);
    Ok((open_with(path, &bar)?, bar))
}

/// Returns whether opening the path again gives the same bytes. `/dev/stdin` may share its position in a file.
pub(super) fn can_be_read_twice(path: &Path) -> bool {
    !input::is_dash(path) && !path.starts_with("/dev") && path.is_file()
}

/// Returns one progress bar for all inputs. It has a total if they are all regular files.
pub(super) fn bar<'a>(paths: impl IntoIterator<Item = &'a Path>, output: Output) -> ProgressBar {
    let mut total = 0;
    for path in paths {
        match std::fs::metadata(path) {
            Ok(file) if file.is_file() && !input::is_dash(path) => total += file.len(),
            _ => return output.bar(0, "{bytes} {bytes_per_sec} {wide_msg}"),
        }
    }
    output.bar(total, "{bar:32} {bytes}/{total_bytes} {bytes_per_sec} {eta} {wide_msg}")
}

/// Returns the uncompressed bytes of the input. Reading them advances the bar.
pub(super) fn open_with(path: &Path, bar: &ProgressBar) -> Result<Source> {
    let mut source: Source = Box::new(bar.wrap_read(input::open(path)?));
    let start = peek(&mut source, &|start| start.len() >= GZIP.len());
    if start.with_context(|| format!("failed to read {}", path.display()))?.starts_with(GZIP) {
        source = Box::new(Gzip(MultiGzDecoder::new(source)));
    }
    Ok(source)
}

/// Returns the first bytes of the source without consuming them. It reads until they are enough, or to the end.
pub(super) fn peek(source: &mut Source, are_enough: &dyn Fn(&[u8]) -> bool) -> io::Result<Vec<u8>> {
    let (mut start, mut step) = (Vec::new(), [0; PEEK_STEP_BYTES]);
    while !are_enough(&start) {
        match source.read(&mut step) {
            Ok(0) => {
                // A terminal would wait for more input if it were read again.
                *source = Box::new(io::empty());
                break;
            }
            Ok(count) => start.extend_from_slice(&step[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let rest = std::mem::replace(source, Box::new(io::empty()));
    *source = Box::new(Cursor::new(start.clone()).chain(rest));
    Ok(start)
}

/// Names the compression in errors, which would otherwise say only "unexpected end of file".
struct Gzip(MultiGzDecoder<Source>);

impl Read for Gzip {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            io::Error::new(error.kind(), format!("the gzip data is truncated or damaged: {error}"))
        })
    }
}
