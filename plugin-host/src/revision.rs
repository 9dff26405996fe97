//! Finds out which revision of the plugin contract an upload was built for.
//!
//! Two revisions share the name `merganser:plugin@1.0.0` and differ in `describe`, `resolve`, `apply` and `retire`.
//! A component declares the types of its functions. A core module does not, because the core signatures of `describe`
//! and `resolve` are equal in both revisions, so the types are read from the metadata that `wit-bindgen` embeds.
//!
//! The metadata is only validated and compared. It is never decoded into WIT, which recurses without a bound.
//!
//! A resolver or lattice without metadata runs as the first revision, because refusing it would break stored
//! plugins.

use wasmparser::component_types::{ComponentEntityType, ComponentInstanceTypeId};
use wasmparser::types::Types;
use wasmparser::{Parser, Payload, Validator};
use wit_component::StringEncoding;

use crate::admission;
use crate::error::Error;
use crate::exports::{ATTEMPTS, REPORTING, SIZE_CHECK, THREE_WAY, interface_name, world_of};
use crate::load::{REASON_BYTES_MAX, malformed};
use crate::plugin::World;
use crate::text::printable;

/// The prefix of the name of every interface of the contract.
const PACKAGE: &str = "merganser:plugin/";

/// The three-way package, which builds on the second revision.
pub(crate) const THREE_WAY_WIT: &str = include_str!("../../plugin-sdk/wit-three-way/three-way.wit");

/// The package with the optional report of a three-way merge.
pub(crate) const REPORT_WIT: &str = include_str!("../../plugin-sdk/wit-report/report.wit");

/// The package with the optional interfaces of lattices and replicated types.
pub(crate) const LATTICE_WIT: &str = include_str!("../../plugin-sdk/wit-lattice/lattice.wit");

/// The SDK embeds about ten metadata sections.
const METADATA_SECTIONS_MAX: usize = 64;

/// A revision of the contract `merganser:plugin@1.0.0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revision {
    /// The contract of release 0.1.0, which has no budget, no content type in a verdict, and no `retire`.
    First,
    /// The contract in `plugin-sdk/wit/plugin.wit`.
    Second,
}

impl Revision {
    pub(crate) const ALL: [Revision; 2] = [Revision::First, Revision::Second];

    pub(crate) fn wit(self) -> &'static str {
        match self {
            Revision::First => include_str!("../wit/revision-1.wit"),
            Revision::Second => include_str!("../../plugin-sdk/wit/plugin.wit"),
        }
    }

    /// Returns the functions of all worlds. Types are comparable only if they come from the same validator.
    fn functions(self, validator: &mut Validator) -> Result<Functions, Error> {
        let three_way = if self == Revision::Second {
            "export merganser:three-way/merge@1.0.0; export merganser:report/reporting@1.0.0;"
        } else {
            ""
        };
        let every = format!(
            "package merganser:host; world every {{ include merganser:plugin/replicated-type@1.0.0; export \
             merganser:plugin/resolve@1.0.0; export merganser:lattice/attempts@1.0.0; export \
             merganser:lattice/size-check@1.0.0; {three_way} }}"
        );
        let encode = || {
            let mut wit = wit_parser::Resolve::default();
            wit.push_str("plugin.wit", self.wit())?;
            wit.push_str("lattice.wit", LATTICE_WIT)?;
            if self == Revision::Second {
                wit.push_str("three-way.wit", THREE_WAY_WIT)?;
                wit.push_str("report.wit", REPORT_WIT)?;
            }
            let package = wit.push_str("every.wit", &every)?;
            let world = wit.select_world(&[package], Some("every"))?;
            wit_component::metadata::encode(&wit, world, StringEncoding::UTF8, None, false)
        };
        let metadata = encode().map_err(|error| Error::Engine(format!("the contract: {error:#}")))?;
        Functions::of_metadata(validator, &metadata)
    }
}

/// Validates an upload and returns its revision. Fails if its functions match neither revision.
pub(crate) fn validate(wasm: &[u8], is_core_module: bool) -> Result<Revision, Error> {
    let mut validator = Validator::new_with_features(admission::for_validation());
    let types = validator.validate_all(wasm).map_err(malformed)?;
    let outline = Outline::of(wasm)?;
    let declared = match is_core_module {
        true => {
            outline.metadata.iter().map(|section| Functions::of_metadata(&mut validator, section)).collect()
        }
        false => Ok(vec![Functions::of_component(types, &outline.exports)]),
    };
    let declared: Vec<Functions> = declared?;
    let mut mismatch = |revision: Revision| {
        let contract = revision.functions(&mut validator)?;
        Ok::<_, Error>(declared.iter().find_map(|functions| functions.mismatch(&contract)))
    };
    let retires = outline.exports.contains(&"merganser:plugin/operations@1.0.0#retire");
    let exports =
        |interface: &str| outline.exports.iter().any(|name| name.split('#').next() == Some(interface));
    let is_three_way = matches!(world_of(exports), Ok(World::ThreeWay));
    match (mismatch(Revision::First)?, mismatch(Revision::Second)?) {
        (_, None) if is_three_way => Ok(Revision::Second),
        (_, Some(function)) if is_three_way => {
            let reason =
                format!("the type of `{function}` is not that of the world merganser:three-way@1.0.0");
            Err(Error::WrongExports(printable(&reason, REASON_BYTES_MAX)))
        }
        (None, Some(_)) => Ok(Revision::First),
        (Some(_), None) => Ok(Revision::Second),
        (None, None) if retires => Ok(Revision::Second),
        // The revision is ambiguous. The second revision only appends fields to the answers of resolvers and
        // lattices, so the first can read what a module of either revision writes.
        (None, None) => Ok(Revision::First),
        (Some(first), Some(second)) => {
            let reason = format!(
                "it was built for an unknown revision of merganser:plugin@1.0.0: the type of `{second}` is not that \
                 of this release, and the type of `{first}` is not that of release 0.1.0; build it with the SDK \
                 that `merganser plugin new` writes"
            );
            Err(Error::WrongExports(printable(&reason, REASON_BYTES_MAX)))
        }
    }
}

/// The export names and metadata sections of an upload, without those of nested modules and components.
#[derive(Default)]
struct Outline<'a> {
    exports: Vec<&'a str>,
    metadata: Vec<&'a [u8]>,
}

impl<'a> Outline<'a> {
    fn of(wasm: &'a [u8]) -> Result<Outline<'a>, Error> {
        let (mut outline, mut depth) = (Outline::default(), 0);
        for payload in Parser::new(0).parse_all(wasm) {
            match payload.map_err(malformed)? {
                Payload::Version { .. } => depth += 1,
                Payload::End(_) => depth -= 1,
                _ if depth > 1 => {}
                Payload::ExportSection(section) => {
                    for export in section {
                        outline.exports.push(export.map_err(malformed)?.name);
                    }
                }
                Payload::ComponentExportSection(section) => {
                    for export in section {
                        outline.exports.push(export.map_err(malformed)?.name.name);
                    }
                }
                // Ignore metadata that libraries embed for other packages.
                Payload::CustomSection(section)
                    if section.name().starts_with("component-type")
                        && section.data().windows(PACKAGE.len()).any(|bytes| bytes == PACKAGE.as_bytes()) =>
                {
                    outline.metadata.push(section.data());
                }
                _ => {}
            }
        }
        if outline.metadata.len() > METADATA_SECTIONS_MAX {
            let (count, limit) = (outline.metadata.len() as u64, METADATA_SECTIONS_MAX as u64);
            return Err(Error::OverLimit { what: "WIT metadata sections".into(), count, limit });
        }
        Ok(outline)
    }
}

/// The exported functions of the contract's interfaces, named like `resolve#resolve`, and their types.
struct Functions {
    types: Types,
    functions: Vec<(String, ComponentEntityType)>,
}

impl Functions {
    fn of_component(types: Types, exports: &[&str]) -> Functions {
        let instance = |name| match types.component_item_for_export(name)?.ty {
            ComponentEntityType::Instance(instance) => Some((name, instance)),
            _ => None,
        };
        let instances = exports.iter().copied().filter_map(instance);
        let functions = instances.flat_map(|(name, instance)| functions_of(&types, name, instance)).collect();
        Functions { types, functions }
    }

    /// Metadata is a component that exports one type: a package, which exports the world.
    fn of_metadata(validator: &mut Validator, metadata: &[u8]) -> Result<Functions, Error> {
        let unreadable = |error: Error| malformed(format_args!("its WIT metadata cannot be read ({error})"));
        admission::scan(metadata).map_err(unreadable)?;
        validator.reset();
        let types = validator.validate_all(metadata).map_err(|error| unreadable(malformed(error)))?;
        let world = || {
            let name = *Outline::of(metadata).ok()?.exports.first()?;
            let ComponentEntityType::Type { referenced, .. } = types.component_item_for_export(name)?.ty
            else {
                return None;
            };
            let wasmparser::component_types::ComponentAnyTypeId::Component(package) = referenced else {
                return None;
            };
            match types[package].exports.values().next()?.ty {
                ComponentEntityType::Component(world) => Some(world),
                _ => None,
            }
        };
        let world = world().ok_or_else(|| malformed("its WIT metadata describes no world"))?;
        let mut functions = Vec::new();
        for (name, item) in &types[world].exports {
            if let ComponentEntityType::Instance(instance) = item.ty {
                functions.extend(functions_of(&types, name, instance));
            }
        }
        Ok(Functions { types, functions })
    }

    /// Returns the name of the first function whose type differs in `contract`. Functions that `contract`
    /// lacks are ignored, because they are never called.
    fn mismatch(&self, contract: &Functions) -> Option<String> {
        let differs = |(name, own): &&(String, ComponentEntityType)| {
            let expected = contract.functions.iter().find(|(known, _)| known == name);
            expected.is_some_and(|(_, expected)| !self.has_type(own, contract, expected))
        };
        self.functions.iter().find(differs).map(|(name, _)| name.clone())
    }

    /// Compares the parameters by position, as the engine does, because their names do not affect a call.
    fn has_type(
        &self,
        own: &ComponentEntityType,
        contract: &Functions,
        expected: &ComponentEntityType,
    ) -> bool {
        let (ComponentEntityType::Func(own), ComponentEntityType::Func(expected)) = (own, expected) else {
            return false;
        };
        let (own, expected) = (&self.types[*own], &contract.types[*expected]);
        let same = |own, expected| {
            let (own, expected) = (ComponentEntityType::Value(own), ComponentEntityType::Value(expected));
            ComponentEntityType::is_subtype_of(&own, self.types.as_ref(), &expected, contract.types.as_ref())
        };
        own.params.len() == expected.params.len()
            && own.params.iter().zip(&expected.params).all(|(own, expected)| same(own.1, expected.1))
            && own.result.is_some() == expected.result.is_some()
            && own.result.zip(expected.result).is_none_or(|(own, expected)| same(own, expected))
    }
}

/// Returns the functions of an exported instance, if it is one of the contract's interfaces.
fn functions_of(
    types: &Types,
    name: &str,
    instance: ComponentInstanceTypeId,
) -> Vec<(String, ComponentEntityType)> {
    let interface = match name.strip_prefix(PACKAGE).and_then(|name| name.split_once("@1.")) {
        Some((interface, _)) => interface,
        None if name == interface_name(THREE_WAY) => THREE_WAY,
        None if name == interface_name(REPORTING) => REPORTING,
        None if name == interface_name(ATTEMPTS) => ATTEMPTS,
        None if name == interface_name(SIZE_CHECK) => SIZE_CHECK,
        None => return Vec::new(),
    };
    let functions =
        types[instance].exports.iter().filter(|(_, item)| matches!(item.ty, ComponentEntityType::Func(_)));
    functions.map(|(function, item)| (format!("{interface}#{function}"), item.ty)).collect()
}
