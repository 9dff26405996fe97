//! The messages of `merganser.v1`, as far as their JSON form depends on them.
//!
//! `prost-reflect` would add 20,000 lines to the build and replace little, because our JSON form is not protobuf's.

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;
use std::sync::LazyLock;

const PACKAGE: &str = "merganser.v1";
/// The `bytes` fields that only the cluster interprets.
const OPAQUE: [&str; 7] = ["context", "revision", "hash", "plugin_hash", "next", "page", "cursor"];
/// Fields that only matter to gRPC clients.
const HIDDEN: [&str; 5] =
    ["heeds_at_least", "accepts_base", "accepts_reruns", "item_delta", "primary_copies"];
/// Fields that are rarely set, and are left out when they are empty.
const SPARSE: [(&str, &str); 3] =
    [("ScanItem", "context"), ("GetReply", "revision"), ("WriteReply", "revision")];
/// The numbers of `message_type` and `field` in `descriptor.proto`, by which comments are located.
const MESSAGE_TYPE: i32 = 4;
const FIELD: i32 = 2;

pub(crate) struct Message {
    pub(crate) about: String,
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) is_repeated: bool,
    /// Whether the field can be absent, as opposed to having its default value.
    pub(crate) is_optional: bool,
    /// Fields with the same number here exclude one another.
    pub(crate) oneof: Option<i32>,
}

pub(crate) enum Kind {
    Bool,
    /// A number with this maximum.
    Unsigned(u64),
    Signed,
    Double,
    /// A random 64-bit number, too large for JavaScript.
    Id,
    Text,
    Opaque,
    /// A key or value, which may or may not be text.
    Bytes,
    Enum(Vec<(u64, String)>),
    Message(String),
}

/// Returns a message by its name within the package, which must exist.
pub(crate) fn message(name: &str) -> &'static Message {
    static MESSAGES: LazyLock<BTreeMap<String, Message>> = LazyLock::new(load);
    &MESSAGES[name]
}

fn files() -> Vec<FileDescriptorProto> {
    let set =
        FileDescriptorSet::decode(merganser_proto::DESCRIPTORS).expect("the descriptors are compiled in");
    set.file.into_iter().filter(|file| file.package() == PACKAGE).collect()
}

fn load() -> BTreeMap<String, Message> {
    let files = files();
    let mut enums = BTreeMap::new();
    for file in &files {
        enums.extend(file.enum_type.iter().map(|it| (it.name().to_owned(), it)));
        for outer in &file.message_type {
            enums.extend(outer.enum_type.iter().map(|it| (format!("{}.{}", outer.name(), it.name()), it)));
        }
    }
    let mut messages = BTreeMap::new();
    for file in &files {
        let locations = file.source_code_info.iter().flat_map(|info| &info.location);
        let comments: BTreeMap<_, _> = locations.map(|at| (&at.path[..], at.leading_comments())).collect();
        let about = |path: &[i32]| {
            let lines: Vec<_> = comments.get(path).unwrap_or(&"").lines().map(str::trim).collect();
            lines.join("\n")
        };
        for (at, described) in (0..).zip(&file.message_type) {
            let shown = (0..).zip(&described.field).filter(|(_, field)| !HIDDEN.contains(&field.name()));
            let fields = shown.filter_map(|(index, field)| {
                Some(Field {
                    name: field.name().into(),
                    about: about(&[MESSAGE_TYPE, at, FIELD, index]),
                    number: field.number().cast_unsigned(),
                    kind: kind(field, &enums)?,
                    is_repeated: field.label() == Label::Repeated,
                    is_optional: field.oneof_index.is_some()
                        || field.r#type() == Type::Message
                        || SPARSE.contains(&(described.name(), field.name())),
                    oneof: field.oneof_index,
                })
            });
            let message = Message { about: about(&[MESSAGE_TYPE, at]), fields: fields.collect() };
            messages.insert(described.name().to_owned(), message);
        }
    }
    messages
}

/// Returns `None` for a type that has no JSON form. A test checks that no message of the HTTP API has one.
fn kind(field: &FieldDescriptorProto, enums: &BTreeMap<String, &EnumDescriptorProto>) -> Option<Kind> {
    let type_name = field.type_name().get(PACKAGE.len() + 2..).unwrap_or_default();
    Some(match field.r#type() {
        Type::String => Kind::Text,
        Type::Message if !type_name.contains('.') => Kind::Message(type_name.into()),
        Type::Uint32 => Kind::Unsigned(u32::MAX.into()),
        _ if field.label() == Label::Repeated => return None,
        Type::Bool => Kind::Bool,
        Type::Uint64 => Kind::Unsigned(u64::MAX),
        Type::Sint64 => Kind::Signed,
        Type::Double => Kind::Double,
        Type::Fixed64 => Kind::Id,
        Type::Bytes if OPAQUE.contains(&field.name()) => Kind::Opaque,
        Type::Bytes => Kind::Bytes,
        Type::Enum => {
            let described = enums.get(type_name)?;
            let prefix_words = described.name().matches(char::is_uppercase).count();
            let short = |name: &str| name.splitn(prefix_words + 1, '_').last().unwrap_or(name).to_lowercase();
            Kind::Enum(described.value.iter().map(|it| (it.number() as u64, short(it.name()))).collect())
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transports::http::openapi;

    #[test]
    fn every_field_of_a_message_in_the_http_api_has_a_json_form() {
        let document: serde_json::Value = serde_json::from_slice(&openapi::document()).unwrap();
        let is_used = |name: &str| document["components"]["schemas"].get(name).is_some();
        let used: Vec<_> =
            files().into_iter().flat_map(|file| file.message_type).filter(|it| is_used(it.name())).collect();
        assert!(used.len() > 40, "{}", used.len());
        for described in used {
            let expected =
                described.field.iter().map(|field| field.name()).filter(|name| !HIDDEN.contains(name));
            let found = message(described.name()).fields.iter().map(|field| field.name.as_str());
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}
