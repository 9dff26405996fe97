//! The block of tagged fields that ends a version's head. A new field gets a new tag, and no new kind of record.
//!
//! ```text
//!   per field:  tag │ length │ bytes                                      and a final 0
//!   tag 1       dots │ head of the edit log │ length and digest of its body, unless that is empty
//! ```

use super::{Values, put_dots, put_value, read_dots, read_value};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::{StoredLog, Version};
use bytes::{BufMut, Bytes, BytesMut};

const END: u8 = 0;
const EDIT_LOG: u8 = 1;

pub(super) fn put(head: &mut BytesMut, values: &mut Vec<Bytes>, version: &Version) {
    if let Some(log) = &version.log {
        let mut field = BytesMut::with_capacity(log.head.len() + 128);
        put_dots(&mut field, &log.dots);
        field.bytes(&log.head);
        if !log.body.is_empty() {
            put_value(&mut field, values, &log.body);
        }
        head.put_u8(EDIT_LOG);
        head.bytes(&field);
    }
    head.put_u8(END);
}

/// Fails on an unknown tag, because a node that stored the version again would lose that field.
pub(super) fn read(head: &mut Reader, values: &mut Values, version: &mut Version) -> Result<(), Malformed> {
    loop {
        match head.u8("tag")? {
            END => return Ok(()),
            EDIT_LOG if !version.has_history() => {
                let mut field = Reader::new(head.bytes("edit log")?);
                let (dots, head) = (read_dots(&mut field)?, field.bytes("edit log")?);
                let body = if field.remaining() > 0 { read_value(&mut field, values)? } else { Bytes::new() };
                field.end("edit log")?;
                version.log = Some(Box::new(StoredLog { dots, head, body }));
            }
            _ => return Err(Malformed("version: one of its fields is unknown to this release")),
        }
    }
}
