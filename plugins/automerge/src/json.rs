//! Streams an object of a document as JSON, with limits on size and depth.
//!
//! Serialization stops as soon as a limit is exceeded. Paths are resolved in `query`.

use std::io::{Error, Write};

use automerge::{Automerge, ObjId, ObjType, ROOT, ReadDoc, ScalarValueRef, ValueRef};
use merganser_plugin_sdk::Rejection;
use serde::ser::{Error as _, Serialize, SerializeMap, Serializer};

/// The largest result that the host accepts.
pub(crate) const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The largest JSON size of a document that is accepted. Between the two limits a document must be read in
/// parts; joins produce larger documents than any client put.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The maximum nesting depth. Each level uses some of the guest's stack.
const DEPTH_MAX: u32 = 200;

/// Returns an object and its descendants as JSON.
pub(crate) fn of(document: &Automerge, object: &ObjId, kind: ObjType) -> Result<Vec<u8>, Rejection> {
    let mut json = Bounded { written: Vec::new(), length: 0, length_max: ANSWER_BYTES_MAX, keep: true };
    match write(document, object, kind, &mut json) {
        Ok(()) => Ok(json.written),
        Err(reason) => Err(Rejection::too_large(format!("{reason}: read it by its parts"))),
    }
}

/// Checks that the whole document can be read, in parts if necessary.
pub(crate) fn check(document: &Automerge) -> Result<(), Rejection> {
    let mut json = Bounded { written: Vec::new(), length: 0, length_max: DOCUMENT_BYTES_MAX, keep: false };
    write(document, &ROOT, ObjType::Map, &mut json).map_err(Rejection::too_large)
}

fn write(document: &Automerge, object: &ObjId, kind: ObjType, json: &mut Bounded) -> Result<(), String> {
    let length_max = json.length_max;
    let written = serde_json::to_writer(json, &Object { document, object, kind, depth: 0 });
    written.map_err(|error| match error.is_io() {
        true => format!("as JSON it has more than {length_max} bytes"),
        false => error.to_string(),
    })
}

/// A writer that fails beyond `length_max` bytes, and only counts them unless `keep` is set.
struct Bounded {
    written: Vec<u8>,
    length: usize,
    length_max: usize,
    keep: bool,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Error> {
        self.length += bytes.len();
        if self.length > self.length_max {
            return Err(Error::other("too large"));
        }
        if self.keep {
            self.written.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

struct Object<'a> {
    document: &'a Automerge,
    object: &'a ObjId,
    kind: ObjType,
    /// The nesting depth.
    depth: u32,
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.depth >= DEPTH_MAX {
            let reason = format!("more than {DEPTH_MAX} objects are within one another");
            return Err(S::Error::custom(reason));
        }
        let (document, depth) = (self.document, self.depth + 1);
        let inner = |value, id: &dyn Fn() -> ObjId| match value {
            ValueRef::Object(kind) => Inner::Object { document, object: id(), kind, depth },
            ValueRef::Scalar(value) => Inner::Scalar(value),
        };
        match self.kind {
            ObjType::Text => text(&document.text(self.object).map_err(S::Error::custom)?, serializer),
            ObjType::List => {
                let items = document.list_range(self.object, ..);
                serializer.collect_seq(items.map(|item| inner(item.value.clone(), &|| item.id())))
            }
            ObjType::Map | ObjType::Table => {
                let fields = document.map_range(self.object, ..);
                serializer.collect_map(
                    fields.map(|field| (field.key.clone(), inner(field.value.clone(), &|| field.id()))),
                )
            }
        }
    }
}

/// A value within an object.
enum Inner<'a> {
    Object { document: &'a Automerge, object: ObjId, kind: ObjType, depth: u32 },
    Scalar(ScalarValueRef<'a>),
}

impl Serialize for Inner<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Inner::Object { document, object, kind, depth } => {
                Object { document, object, kind: *kind, depth: *depth }.serialize(serializer)
            }
            Inner::Scalar(value) => scalar(value, serializer),
        }
    }
}

/// Serializes a text, which must fit in one result because it cannot be read in parts.
fn text<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    match text.len() <= ANSWER_BYTES_MAX {
        true => serializer.serialize_str(text),
        false => {
            let reason = format!("a text has {} bytes, allowed are {ANSWER_BYTES_MAX}", text.len());
            Err(S::Error::custom(reason))
        }
    }
}

fn scalar<S: Serializer>(value: &ScalarValueRef<'_>, serializer: S) -> Result<S::Ok, S::Error> {
    match value {
        ScalarValueRef::Bytes(bytes) => serializer.collect_seq(bytes.iter()),
        ScalarValueRef::Str(string) => text(string, serializer),
        ScalarValueRef::Int(number) | ScalarValueRef::Counter(number) | ScalarValueRef::Timestamp(number) => {
            serializer.serialize_i64(*number)
        }
        ScalarValueRef::Uint(number) => serializer.serialize_u64(*number),
        ScalarValueRef::F64(number) => serializer.serialize_f64(*number),
        ScalarValueRef::Boolean(truth) => serializer.serialize_bool(*truth),
        ScalarValueRef::Null => serializer.serialize_unit(),
        // A type from a future Automerge release.
        ScalarValueRef::Unknown { type_code, bytes } => {
            let mut map = serializer.serialize_map(Some(2))?;
            map.serialize_entry("type_code", type_code)?;
            map.serialize_entry("bytes", &bytes[..])?;
            map.end()
        }
    }
}
