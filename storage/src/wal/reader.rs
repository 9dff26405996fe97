//! Reads a log's valid frames in order, and distinguishes a torn tail from corruption.

use std::path::Path;

use bytes::Bytes;

use super::format::{
    ALIGNMENT, FRAME_HEADER_BYTES, FrameHeader, HEADER_BYTES, LogHeader, LoggedOp, PAYLOAD_BYTES_MAX,
    decode_payload, link_at, looks_like_frame, payload_checksum,
};
use crate::error::Error;

/// A valid frame.
pub(crate) struct Frame {
    pub(crate) offset: u64,
    pub(crate) header: FrameHeader,
    pub(crate) payload: Bytes,
}

impl Frame {
    /// Decodes the frame's writes. The checksum matched, so a decoding failure means an unknown format.
    pub(crate) fn writes(&self, path: &Path) -> Result<Vec<Vec<LoggedOp>>, Error> {
        decode_payload(&self.payload, self.header.writes)
            .ok_or_else(|| Error::unknown_format(path, self.offset, "the frame"))
    }

    /// Removes the empty writes that pad the frame. The header's checksum no longer applies.
    pub(crate) fn remove_padding(&mut self, path: &Path) -> Result<(), Error> {
        let padding = self.header.writes - self.writes(path)?.len() as u32;
        self.header.writes -= padding;
        self.header.payload_len -= padding;
        self.payload.truncate(self.header.payload_len as usize);
        Ok(())
    }
}

/// The valid part of a log.
pub(crate) struct LogContents {
    pub(crate) frames: Vec<Frame>,
    /// The offset at which the valid frames end.
    pub(crate) end: u64,
    /// The log that the link at `end` names, if there is one.
    pub(crate) next: Option<u64>,
    /// Bytes after `end` that belong to writes that were never durable.
    pub(crate) dropped_tail_bytes: u64,
}

/// Reads all frames. `sealed_len` is the log's length as recorded by its successor, and everything below it
/// must be valid. Without it, the log must be valid up to the durable offset that its header and frames
/// record.
pub(crate) fn read_frames(
    bytes: &Bytes,
    header: &LogHeader,
    path: &Path,
    sealed_len: Option<u64>,
) -> Result<LogContents, Error> {
    let mut frames = Vec::new();
    let mut offset = HEADER_BYTES;
    let mut durable = sealed_len.unwrap_or(0).max(header.durable_len);
    while sealed_len.is_none_or(|len| offset < len)
        && let Some(frame) = frame_at(bytes, header, offset)
    {
        offset += frame.header.frame_len();
        durable = durable.max(frame.header.durable_below);
        frames.push(frame);
    }
    let mut tail_end = tail_claim(bytes, header, offset);
    if sealed_len.is_none() {
        for (at, later) in later_headers(bytes, header, offset) {
            durable = durable.max(later.durable_below);
            tail_end = tail_end.max(at + later.frame_len());
        }
    }
    if offset < durable {
        let what = format!("corrupt log frame below the durable offset {durable}");
        return Err(Error::corruption(path, offset, what));
    }
    let dropped_tail_bytes =
        if sealed_len.is_some() { 0 } else { tail_end.min(bytes.len() as u64).saturating_sub(offset) };
    Ok(LogContents { frames, end: offset, next: link_at(bytes, header.salt, offset), dropped_tail_bytes })
}

/// Fails if the file is shorter than the log's writer left it. The valid frames end at `end`.
pub(crate) fn check_length(bytes: &Bytes, header: &LogHeader, path: &Path, end: u64) -> Result<(), Error> {
    let len_min = header.file_len.max(tail_claim(bytes, header, end) + FRAME_HEADER_BYTES as u64);
    let len = bytes.len() as u64;
    if header.file_len != 0 && len < len_min {
        return Err(Error::corruption(
            path,
            len,
            format!("log is truncated: it had at least {len_min} bytes"),
        ));
    }
    Ok(())
}

/// Returns the frame at `offset` if its header and payload are valid.
pub(crate) fn frame_at(bytes: &Bytes, header: &LogHeader, offset: u64) -> Option<Frame> {
    let here = bytes.get(offset as usize..)?;
    let frame = FrameHeader::decode(here, header.number, header.salt, offset)?;
    let len = frame.payload_len as usize;
    // Require the padding too, because a write that was truncated anywhere was reported as failed.
    if len > PAYLOAD_BYTES_MAX || (here.len() as u64) < frame.frame_len() {
        return None;
    }
    let start = offset as usize + FRAME_HEADER_BYTES;
    let payload = bytes.slice(start..start + len);
    if payload_checksum(header.salt, [payload.as_ref()].into_iter()) != frame.payload_checksum {
        return None;
    }
    Some(Frame { offset, header: frame, payload })
}

/// Returns all valid frame headers after an offset. They are used only as evidence of what was durable, never
/// as data.
pub(crate) fn later_headers<'a>(
    bytes: &'a Bytes,
    header: &'a LogHeader,
    after: u64,
) -> impl Iterator<Item = (u64, FrameHeader)> + 'a {
    let first = after + ALIGNMENT;
    (first..bytes.len() as u64).step_by(ALIGNMENT as usize).filter_map(move |at| {
        let frame = FrameHeader::decode(&bytes[at as usize..], header.number, header.salt, at)?;
        Some((at, frame))
    })
}

/// Returns the end offset that an invalid frame claims, or `offset` if the bytes do not look like a frame of
/// this log.
fn tail_claim(bytes: &Bytes, header: &LogHeader, offset: u64) -> u64 {
    let Some(here) = bytes.get(offset as usize..) else { return offset };
    if !looks_like_frame(here, header.number) {
        return offset;
    }
    let claimed =
        FrameHeader::decode(here, header.number, header.salt, offset).map(|frame| frame.frame_len());
    offset + claimed.unwrap_or(FRAME_HEADER_BYTES as u64)
}
