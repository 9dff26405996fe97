//! Decodes the columnar tables that Automerge documents and changes consist of.
//!
//! ```text
//!   table    column count │ for each: id, kind, whether deflated │ length │ … the data, in the same order
//!   column   runs: one value repeated, or a number of literal values, or a number of nulls
//! ```
//!
//! A column that is missing or has ended yields nulls. This module only decodes numbers and strings:
//! `operations` interprets them, and `weight` counts the rows so that they can be limited.

use std::borrow::Cow;
use std::io::Read;

use flate2::bufread::DeflateDecoder;
use merganser_plugin_sdk::Rejection;

/// The maximum unpacked size of a chunk.
pub(crate) const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// Kinds of columns.
pub(crate) const GROUP: u8 = 0;
pub(crate) const ACTOR: u8 = 1;
pub(crate) const NUMBER: u8 = 2;
/// Each value is encoded as its difference from the previous one.
pub(crate) const DIFFERENCE: u8 = 3;
pub(crate) const BOOLEAN: u8 = 4;
pub(crate) const TEXT: u8 = 5;
pub(crate) const SHAPE: u8 = 6;
pub(crate) const RAW: u8 = 7;

pub(crate) struct Column<'a> {
    pub(crate) id: u64,
    pub(crate) kind: u8,
    is_deflated: bool,
    length: u64,
    pub(crate) data: Cow<'a, [u8]>,
}

/// Columns, in order.
#[derive(Default)]
pub(crate) struct Table<'a>(pub(crate) Vec<Column<'a>>);

impl<'a> Table<'a> {
    /// Consumes the column metadata at the start of `bytes`.
    pub(crate) fn announced(bytes: &mut &[u8]) -> Option<Self> {
        let count = number(bytes)?;
        let column = |_| {
            let what = number(bytes)?;
            let (id, kind, is_deflated) = (what >> 4, what as u8 & 7, what & 8 != 0);
            Some(Column { id, kind, is_deflated, length: number(bytes)?, data: Cow::default() })
        };
        (0..count).map(column).collect::<Option<_>>().map(Table)
    }

    /// Consumes the columns' data at the start of `bytes`.
    pub(crate) fn fill(mut self, bytes: &mut &'a [u8]) -> Result<Self, Rejection> {
        let mut unpacked = 0;
        for column in &mut self.0 {
            let data =
                take(bytes, column.length).ok_or_else(|| Rejection::malformed("a column ends too early"))?;
            column.data = if column.is_deflated { Cow::Owned(inflate(data)?) } else { Cow::Borrowed(data) };
            unpacked += column.data.len();
            if unpacked > UNPACKED_BYTES_MAX {
                return Err(too_large());
            }
        }
        Ok(self)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|column| column.data.len() as u64).sum()
    }

    pub(crate) fn data(&self, id: u64, kind: u8) -> &[u8] {
        let found = self.0.iter().find(|column| (column.id, column.kind) == (id, kind));
        found.map_or(&[], |column| &column.data)
    }

    pub(crate) fn column(&self, id: u64, kind: u8) -> Cursor<'_> {
        Cursor::new(kind, self.data(id, kind))
    }
}

/// Inflates data, and fails if it exceeds [`UNPACKED_BYTES_MAX`].
pub(crate) fn inflate(deflated: &[u8]) -> Result<Vec<u8>, Rejection> {
    let mut inflated = Vec::new();
    DeflateDecoder::new(deflated)
        .take(UNPACKED_BYTES_MAX as u64 + 1)
        .read_to_end(&mut inflated)
        .map_err(|error| Rejection::malformed(format!("cannot be inflated: {error}")))?;
    match inflated.len() <= UNPACKED_BYTES_MAX {
        true => Ok(inflated),
        false => Err(too_large()),
    }
}

fn too_large() -> Rejection {
    Rejection::too_large(format!("a chunk unpacks to more than {UNPACKED_BYTES_MAX} bytes"))
}

/// A position in a column.
#[derive(Default)]
pub(crate) struct Cursor<'t> {
    kind: u8,
    data: &'t [u8],
    /// The number of literal values that remain in this run.
    different: u64,
    /// The number of remaining rows to which `value` applies.
    left: u64,
    value: Option<i64>,
    text: &'t [u8],
    /// The running total of a column of differences.
    sum: i64,
}

impl<'t> Cursor<'t> {
    pub(crate) fn new(kind: u8, data: &'t [u8]) -> Self {
        Cursor { kind, data, ..Cursor::default() }
    }

    /// Returns for how many rows, at least one, the next value repeats or grows by the same step.
    pub(crate) fn run(&mut self) -> u64 {
        while self.left == 0 {
            self.read_run();
        }
        self.left
    }

    fn read_run(&mut self) {
        if self.different > 0 {
            self.different -= 1;
            self.left = 1;
            self.value = self.read_value();
        } else if self.data.is_empty() {
            self.left = u64::MAX;
            self.value = None;
        } else if self.kind == BOOLEAN {
            // The first run is of false values, and may be empty.
            self.value = Some(i64::from(self.value == Some(0)));
            self.left = number(&mut self.data).unwrap_or_default();
        } else {
            match signed(&mut self.data).unwrap_or_default() {
                0 => {
                    self.left = number(&mut self.data).unwrap_or_default();
                    self.value = None;
                }
                run @ 1.. => {
                    self.left = run.unsigned_abs();
                    self.value = self.read_value();
                }
                run => self.different = run.unsigned_abs(),
            }
        }
    }

    fn read_value(&mut self) -> Option<i64> {
        let value = match self.kind {
            DIFFERENCE => signed(&mut self.data),
            TEXT => sized(&mut self.data).map(|text| {
                self.text = text;
                0
            }),
            _ => number(&mut self.data).and_then(|number| i64::try_from(number).ok()),
        };
        if value.is_none() {
            (self.data, self.different) = (&[], 0);
        }
        value
    }

    /// Returns the value of the next row, or `None` for a null.
    pub(crate) fn next(&mut self) -> Option<i64> {
        self.run();
        self.left -= 1;
        let value = self.value?;
        if self.kind != DIFFERENCE {
            return Some(value);
        }
        self.sum = self.sum.wrapping_add(value);
        Some(self.sum)
    }

    pub(crate) fn next_text(&mut self) -> Option<&'t [u8]> {
        self.next().map(|_| self.text)
    }

    /// Returns the difference between consecutive values in the run.
    pub(crate) fn step(&self) -> i64 {
        if self.kind == DIFFERENCE { self.value.unwrap_or_default() } else { 0 }
    }

    pub(crate) fn skip(&mut self, mut rows: u64) {
        while rows > 0 {
            let skipped = rows.min(self.run());
            self.left -= skipped;
            self.sum = self.sum.wrapping_add(self.step().wrapping_mul(skipped as i64));
            rows -= skipped;
        }
    }

    /// Counts the rows whose value satisfies the predicate.
    pub(crate) fn count(mut self, is_such: impl Fn(i64) -> bool) -> u64 {
        let mut count = 0;
        while !self.is_over() {
            let run = if self.kind == DIFFERENCE { 1 } else { self.run() };
            count += if self.next().is_some_and(&is_such) { run } else { 0 };
            self.skip(run - 1);
        }
        count
    }

    /// Returns whether the column has ended.
    pub(crate) fn is_over(&mut self) -> bool {
        self.run() > u64::MAX / 2
    }
}

/// Consumes an unsigned LEB128 number.
pub(crate) fn number(bytes: &mut &[u8]) -> Option<u64> {
    // Most are small.
    if let Some((&byte @ ..0x80, rest)) = bytes.split_first() {
        *bytes = rest;
        return Some(byte.into());
    }
    let mut number = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Consumes a signed LEB128 number.
pub(crate) fn signed(bytes: &mut &[u8]) -> Option<i64> {
    let before = *bytes;
    let number = number(bytes)?;
    let bits = 7 * (before.len() - bytes.len()) as u32;
    let is_negative = bits < 64 && number >> (bits - 1) & 1 == 1;
    Some(if is_negative { (number | u64::MAX << bits) as i64 } else { number as i64 })
}

pub(crate) fn take<'a>(bytes: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(usize::try_from(length).ok()?)?;
    *bytes = rest;
    Some(taken)
}

pub(crate) fn sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = number(bytes)?;
    take(bytes, length)
}
