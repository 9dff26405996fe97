//! Shows a document's content as JSON, with one member for each top-level type that is not empty.

use merganser_plugin_sdk::Rejection;
use serde::Serialize;

use crate::document::Document;
use crate::order::{Item, Order, check_effort};
use crate::run::{Content, Parent};
use crate::values::{shared_type, tag};
use crate::wire::{Reader, kind};
use crate::{MERGED_SIZE_MAX, nesting};

pub(crate) fn content(document: &Document<'_>) -> Result<Vec<u8>, Rejection> {
    let order = Order::of(document)?;
    let mut writer = Writer { order: &order, out: b"{".to_vec(), depth: 0 };
    for name in order.roots() {
        writer.root(name)?;
    }
    writer.raw("}");
    check_effort(writer.out.len(), MERGED_SIZE_MAX, "bytes")?;
    Ok(writer.out)
}

struct Writer<'a> {
    order: &'a Order<'a>,
    out: Vec<u8>,
    /// The number of nested shared types around the current value.
    depth: usize,
}

impl<'a> Writer<'a> {
    /// An update does not say what a top-level type is, so its items decide.
    fn root(&mut self, name: &'a str) -> Result<(), Rejection> {
        let parent = Parent::Root(name);
        let sequence = self.order.sequence(parent);
        if sequence.is_empty() && self.order.entries(parent).is_empty() {
            return Ok(());
        }
        self.key(name);
        let is_text = sequence.iter().any(|item| {
            matches!(
                item.run.content,
                Content::Text(_) | Content::Values { kind: kind::FORMAT | kind::EMBED, .. }
            )
        });
        if is_text {
            self.text(parent);
            Ok(())
        } else if sequence.is_empty() {
            self.map(parent)
        } else {
            self.array(parent)
        }
    }

    fn text(&mut self, parent: Parent<'a>) {
        let mut text = String::new();
        for item in self.order.sequence(parent) {
            if let Content::Text(units) = &item.run.content {
                text += &String::from_utf16_lossy(&units[item.offsets()]);
            }
        }
        self.scalar(text);
    }

    fn array(&mut self, parent: Parent<'a>) -> Result<(), Rejection> {
        self.raw("[");
        for item in self.order.sequence(parent) {
            for offset in item.offsets() {
                self.comma();
                self.value(item, offset)?;
            }
        }
        self.raw("]");
        Ok(())
    }

    fn map(&mut self, parent: Parent<'a>) -> Result<(), Rejection> {
        self.raw("{");
        for (key, item) in self.order.entries(parent) {
            self.key(key);
            self.value(item, item.offsets().end - 1)?;
        }
        self.raw("}");
        Ok(())
    }

    fn value(&mut self, item: &Item<'a>, offset: usize) -> Result<(), Rejection> {
        check_effort(self.out.len(), MERGED_SIZE_MAX, "bytes")?;
        let Content::Values { kind, values } = &item.run.content else {
            self.raw("null");
            return Ok(());
        };
        let reader = &mut Reader::new(values[offset]);
        match *kind {
            kind::ANY => self.any(reader)?,
            kind::TYPE => self.shared_type(reader, Parent::Nested(item.id))?,
            kind::BINARY => self.summary("bytes", reader.bytes()?.len()),
            kind::SUBDOCUMENT => self.summary("guid", reader.string()?),
            kind::JSON | kind::EMBED => match reader.string()? {
                "undefined" => self.raw("null"),
                json => self.raw(json),
            },
            _ => self.raw("null"),
        }
        Ok(())
    }

    fn shared_type(&mut self, reader: &mut Reader<'_>, own: Parent<'a>) -> Result<(), Rejection> {
        self.depth += 1;
        nesting::check(self.depth)?;
        match reader.number()? {
            shared_type::MAP | shared_type::XML_HOOK => self.map(own)?,
            shared_type::TEXT | shared_type::XML_TEXT => self.text(own),
            shared_type::XML_ELEMENT => {
                self.raw("{");
                self.key("name");
                self.scalar(reader.string()?);
                self.key("attributes");
                self.map(own)?;
                self.key("children");
                self.array(own)?;
                self.raw("}");
            }
            _ => self.array(own)?,
        }
        self.depth -= 1;
        Ok(())
    }

    /// Decoding the document has checked the value, including its depth.
    fn any(&mut self, reader: &mut Reader<'_>) -> Result<(), Rejection> {
        match reader.byte()? {
            tag::TRUE => self.raw("true"),
            tag::FALSE => self.raw("false"),
            tag::INTEGER => self.scalar(reader.signed()?),
            tag::FLOAT_32 => self.float(f32::from_be_bytes(reader.array()?).into()),
            tag::FLOAT_64 => self.float(f64::from_be_bytes(reader.array()?)),
            tag::BIG_INTEGER => self.scalar(i64::from_be_bytes(reader.array()?)),
            tag::STRING => self.scalar(reader.string()?),
            tag::BYTES => self.summary("bytes", reader.bytes()?.len()),
            tag::ARRAY => {
                self.raw("[");
                for _ in 0..reader.count()? {
                    self.comma();
                    self.any(reader)?;
                }
                self.raw("]");
            }
            tag::OBJECT => {
                self.raw("{");
                for _ in 0..reader.count()? {
                    self.key(reader.string()?);
                    self.any(reader)?;
                }
                self.raw("}");
            }
            _ => self.raw("null"),
        }
        Ok(())
    }

    /// Yjs writes integers beyond 31 bits, such as timestamps, as floats.
    fn float(&mut self, number: f64) {
        self.scalar(number);
        if self.out.ends_with(b".0") {
            self.out.truncate(self.out.len() - 2);
        }
    }

    /// Writes an object with one member, in place of a value that JSON cannot hold.
    fn summary(&mut self, key: &str, value: impl Serialize) {
        self.raw("{");
        self.key(key);
        self.scalar(value);
        self.raw("}");
    }

    fn key(&mut self, key: &str) {
        self.comma();
        self.scalar(key);
        self.raw(":");
    }

    fn comma(&mut self) {
        if !matches!(self.out.last(), Some(b'[' | b'{')) {
            self.raw(",");
        }
    }

    fn scalar(&mut self, value: impl Serialize) {
        self.out.extend(serde_json::to_vec(&value).expect("strings and numbers can be serialized"));
    }

    fn raw(&mut self, json: &str) {
        self.out.extend_from_slice(json.as_bytes());
    }
}
