//! Tests that `merganser.v1` is stable: everything that a release has offered to applications is still there.

use merganser_proto::DESCRIPTORS;
use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use std::{collections::BTreeSet, fs, path::Path};

const PACKAGE: &str = "merganser.v1";

/// The parts of the API that applications may rely on.
#[derive(Default)]
struct Api {
    lines: BTreeSet<String>,
}

fn descriptors() -> Vec<FileDescriptorProto> {
    let set = FileDescriptorSet::decode(DESCRIPTORS).unwrap();
    set.file.into_iter().filter(|file| file.package() == PACKAGE).collect()
}

/// Strips the package prefix from a name.
fn short(name: &str) -> &str {
    name.strip_prefix('.').and_then(|name| name.strip_prefix(PACKAGE)?.strip_prefix('.')).unwrap_or(name)
}

impl Api {
    fn of(files: &[FileDescriptorProto]) -> Api {
        let mut api = Api::default();
        for file in files {
            file.message_type.iter().for_each(|message| api.add_message("", message));
            file.enum_type.iter().for_each(|values| api.add_enum("", values));
            for service in &file.service {
                for call in &service.method {
                    let stream = |is_stream| if is_stream { "stream " } else { "" };
                    api.lines.insert(format!(
                        "{}.{}({}{}) returns ({}{})",
                        service.name(),
                        call.name(),
                        stream(call.client_streaming()),
                        short(call.input_type()),
                        stream(call.server_streaming()),
                        short(call.output_type()),
                    ));
                }
            }
        }
        api
    }

    fn add_message(&mut self, within: &str, message: &DescriptorProto) {
        let name = format!("{within}{}", message.name());
        for field in &message.field {
            self.lines.insert(format!(
                "{name}.{} = {}: {}",
                field.name(),
                field.number(),
                kind(field, message)
            ));
        }
        let within = format!("{name}.");
        message.nested_type.iter().for_each(|message| self.add_message(&within, message));
        message.enum_type.iter().for_each(|values| self.add_enum(&within, values));
    }

    fn add_enum(&mut self, within: &str, values: &EnumDescriptorProto) {
        let name = format!("{within}{}", values.name());
        let line = |value: &prost_types::EnumValueDescriptorProto| {
            format!("{name}.{} = {}: value", value.name(), value.number())
        };
        self.lines.extend(values.value.iter().map(line));
    }

    /// Returns the lines of an earlier release that the API no longer has.
    fn broken<'a>(&self, released: &'a str) -> Vec<&'a str> {
        released.lines().filter(|line| !line.starts_with('#') && !self.lines.contains(*line)).collect()
    }
}

/// Returns the field's type as written in the `.proto` file.
fn kind(field: &FieldDescriptorProto, message: &DescriptorProto) -> String {
    let kind = match field.r#type() {
        Type::Message | Type::Enum => short(field.type_name()).to_owned(),
        plain => plain.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
    match (field.label(), oneof) {
        (Label::Repeated, _) => format!("repeated {kind}"),
        _ if field.proto3_optional() => format!("optional {kind}"),
        (_, Some(oneof)) => format!("{kind}, one of `{}`", oneof.name()),
        _ => kind,
    }
}

#[test]
fn released_fields_values_and_calls_are_still_there() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/compatibility/releases");
    let api = Api::of(&descriptors());
    if let Some(release) = std::env::var_os("MERGANSER_RECORD").filter(|name| !name.is_empty())
        && !releases.join(&release).join("proto.txt").exists()
    {
        let lines: String = api.lines.iter().map(|line| format!("{line}\n")).collect();
        fs::create_dir_all(releases.join(&release)).unwrap();
        fs::write(releases.join(&release).join("proto.txt"), lines).unwrap();
    }
    let directories = fs::read_dir(&releases).unwrap().map(|entry| entry.unwrap().path());
    let directories: Vec<_> = directories.filter(|path| path.is_dir()).collect();
    assert!(!directories.is_empty(), "no release is recorded");
    for release in directories {
        let released = fs::read_to_string(release.join("proto.txt")).unwrap();
        let broken = api.broken(&released).join("\n");
        assert!(broken.is_empty(), "programs of {} rely on these lines:\n{broken}", release.display());
    }
}

#[test]
fn what_programs_would_notice_is_found() {
    type Change = fn(&mut DescriptorProto);
    let blind = "PutRequest.blind = 5: bool";
    let rows: [(&str, Change, &[&str]); 6] = [
        ("nothing", |_| {}, &[]),
        (
            "a new field",
            |put| put.field.push(FieldDescriptorProto { number: Some(900), ..put.field[4].clone() }),
            &[],
        ),
        ("gone", |put| drop(put.field.remove(4)), &[blind]),
        ("another number", |put| put.field[4].number = Some(900), &[blind]),
        ("another type", |put| put.field[4].set_type(Type::Uint32), &[blind]),
        (
            "gone and reserved",
            |put| {
                put.field.remove(4);
                put.reserved_name.push("blind".into());
                let range = prost_types::descriptor_proto::ReservedRange { start: Some(5), end: Some(6) };
                put.reserved_range.push(range);
            },
            &[blind],
        ),
    ];
    let released: Vec<String> = Api::of(&descriptors()).lines.into_iter().collect();
    let released = released.join("\n");
    for (change, make, expected) in rows {
        let mut files = descriptors();
        let put = files.iter_mut().flat_map(|file| &mut file.message_type);
        make(put.into_iter().find(|message| message.name() == "PutRequest").unwrap());
        assert_eq!(Api::of(&files).broken(&released), expected, "{change}");
    }
}

/// Checks buf's naming rules, with two exceptions: service names have no `Service` suffix, and an enum's zero
/// value may have a meaning.
#[test]
fn names_are_of_one_form() {
    let is_pascal = |name: &str| name.starts_with(|c: char| c.is_ascii_uppercase()) && !name.contains('_');
    let snake = |name: &str| {
        name.chars().enumerate().fold(String::new(), |mut snake, (at, c)| {
            if c.is_ascii_uppercase() && at > 0 {
                snake.push('_');
            }
            snake.push(c.to_ascii_lowercase());
            snake
        })
    };
    let mut wrong = Vec::new();
    for line in Api::of(&descriptors()).lines {
        let name = line.split([' ', '(']).next().unwrap_or_default();
        let mut parts: Vec<&str> = name.split('.').collect();
        let last = parts.pop().unwrap_or_default();
        let is_right = match (parts.last(), line.ends_with(": value"), line.contains(" = ")) {
            (Some(of), true, _) => {
                last.starts_with(&(snake(of).to_uppercase() + "_")) && last == last.to_uppercase()
            }
            (_, _, true) => last == last.to_lowercase(),
            _ => is_pascal(last),
        };
        if !is_right || !parts.iter().all(|part| is_pascal(part)) {
            wrong.push(line);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
