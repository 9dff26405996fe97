//! Calls a plugin's exported functions with the signatures of its interface [`Revision`].
//!
//! This is the only adapter for the first revision. Its plugins get the arguments that they were built for,
//! and their answers are completed with the defaults of the second revision.

use bytes::Bytes;
use wasmtime::Store;
use wasmtime::component::types::{ComponentItem, Type};
use wasmtime::component::{
    Component, ComponentExportIndex, ComponentNamedList, ComponentType, Instance, Lift, Lower,
};

use crate::bindings::merganser::plugin::types::{Description, Kept, Rejection, Verdict};
use crate::call::{Answer, Attempt, Call};
use crate::convert;
use crate::error::Error;
use crate::plugin::World;
use crate::report::Report;
use crate::revision::Revision;
use crate::sandbox::Guest;

/// The budget of first-revision plugins: the smallest that gives each call as much fuel as release 0.1.0
/// did.
const FIRST_BUDGET: u32 = 10;

#[derive(ComponentType, Lift)]
#[component(record)]
struct FirstDescription {
    name: String,
    version: String,
    summary: String,
}

#[derive(ComponentType, Lift)]
#[component(variant)]
enum FirstVerdict {
    #[component(name = "keep")]
    Keep(Vec<u8>),
    #[component(name = "delete")]
    Delete,
    #[component(name = "unresolved")]
    Unresolved(String),
}

/// The short names of the interfaces that are not in the package `merganser:plugin`.
pub(crate) const THREE_WAY: &str = "three-way";
pub(crate) const REPORTING: &str = "reporting";
pub(crate) const ATTEMPTS: &str = "attempts";
pub(crate) const SIZE_CHECK: &str = "size-check";

/// Returns the full name of an interface.
pub(crate) fn interface_name(name: &str) -> String {
    match name {
        THREE_WAY => "merganser:three-way/merge@1.0.0".into(),
        REPORTING => "merganser:report/reporting@1.0.0".into(),
        ATTEMPTS | SIZE_CHECK => format!("merganser:lattice/{name}@1.0.0"),
        _ => format!("merganser:plugin/{name}@1.0.0"),
    }
}

/// Returns the world of a plugin, given a function that tells whether it exports an interface.
///
/// A resolver of an earlier release may also export the three-way interface, which that release ignored.
pub(crate) fn world_of(exports: impl Fn(&str) -> bool) -> Result<World, Error> {
    match ["resolve", "merge", "operations", THREE_WAY].map(|name| exports(&interface_name(name))) {
        [true, false, false, _] => Ok(World::Resolver),
        [false, true, false, _] => Ok(World::Lattice),
        [false, true, true, _] => Ok(World::ReplicatedType),
        [false, false, false, true] => Ok(World::ThreeWay),
        _ => Err(Error::WrongExports(
            "exports must be those of one world: resolve, or merge, or merge and operations, or the three-way merge".into(),
        )),
    }
}

/// An exported function, or `None` if the plugin's world or revision lacks it.
type Function = Option<ComponentExportIndex>;

/// The functions of a compiled plugin.
pub(crate) struct Exports {
    pub(crate) world: World,
    pub(crate) revision: Revision,
    describe: Function,
    validate: Function,
    generate: Function,
    resolve: Function,
    three_way: Function,
    take_report: Function,
    merge: Function,
    fingerprint: Function,
    fits: Function,
    set_attempt: Function,
    apply: Function,
    retire: Function,
    query: Function,
    generate_operation: Function,
}

impl Exports {
    /// Looks up all functions of the component's world. Admission has checked that they are of one revision.
    pub(crate) fn find(component: &Component) -> Result<Exports, Error> {
        let interface = |name: &str| component.get_export_index(None, interface_name(name).as_str());
        let function = |of: &str, name: &str| {
            let Some(interface) = interface(of) else { return Ok(None) };
            match component.get_export(Some(&interface), name) {
                Some((ComponentItem::ComponentFunc(function), index)) => Ok(Some((function, index))),
                _ => Err(Error::WrongExports(format!(
                    "interface {} has no function `{name}`",
                    interface_name(of)
                ))),
            }
        };
        let index = |of, name| function(of, name).map(|found| found.map(|(_, index)| index));

        let Some((describe_type, describe)) = function("plugin", "describe")? else {
            return Err(Error::WrongExports("no interface merganser:plugin/plugin@1".into()));
        };
        let revision = match describe_type.results().next() {
            Some(Type::Record(record)) if record.fields().any(|field| field.name == "budget") => {
                Revision::Second
            }
            _ => Revision::First,
        };
        let world = world_of(|name| component.get_export_index(None, name).is_some())?;
        Ok(Exports {
            world,
            revision,
            describe: Some(describe),
            validate: index("plugin", "validate")?,
            generate: index("plugin", "generate")?,
            resolve: index("resolve", "resolve")?,
            three_way: index(THREE_WAY, "merge")?,
            take_report: index(REPORTING, "take-report")?,
            merge: index("merge", "merge")?,
            fingerprint: index("merge", "fingerprint")?,
            fits: index(SIZE_CHECK, "fits")?,
            set_attempt: index(ATTEMPTS, "set-attempt")?,
            apply: index("operations", "apply")?,
            retire: if revision == Revision::First { None } else { index("operations", "retire")? },
            query: index("operations", "query")?,
            generate_operation: index("operations", "generate-operation")?,
        })
    }

    pub(crate) fn has_attempts(&self) -> bool {
        self.set_attempt.is_some()
    }

    pub(crate) fn checks_size(&self) -> bool {
        matches!(self.world, World::Lattice | World::ReplicatedType) && self.fits.is_some()
    }
}

/// An instance of a plugin, which lives for one call.
pub(crate) struct Running<'a> {
    pub(crate) exports: &'a Exports,
    pub(crate) store: &'a mut Store<Guest>,
    pub(crate) instance: Instance,
}

impl Running<'_> {
    pub(crate) fn describe(mut self) -> wasmtime::Result<Description> {
        match self.exports.revision {
            Revision::First => {
                let FirstDescription { name, version, summary } = self.call(self.exports.describe, ())?;
                Ok(Description { name, version, summary, budget: FIRST_BUDGET })
            }
            Revision::Second => self.call(self.exports.describe, ()),
        }
    }

    pub(crate) fn generate(mut self, seed: &[u8]) -> wasmtime::Result<Option<Vec<u8>>> {
        self.call(self.exports.generate, (seed,))
    }

    pub(crate) fn generate_operation(mut self, seed: &[u8]) -> wasmtime::Result<Option<Vec<u8>>> {
        self.call(self.exports.generate_operation, (seed,))
    }

    /// Performs a call, which the plugin's world must support.
    pub(crate) fn invoke(mut self, call: &Call) -> wasmtime::Result<(Answer, Option<Report>)> {
        let answer = self.answer(call)?;
        let has_merged =
            matches!((call, &answer), (Call::ThreeWay { .. }, Answer::Keep { .. } | Answer::Delete));
        if !has_merged || self.exports.take_report.is_none() {
            return Ok((answer, None));
        }
        let report: Option<Report> = self.call(self.exports.take_report, ())?;
        Ok((answer, report.map(Report::bounded)))
    }

    fn answer(&mut self, call: &Call) -> wasmtime::Result<Answer> {
        let (exports, key) = (self.exports, convert::key(call.key()));
        match call {
            Call::Validate { value, .. } => {
                let answer: Result<(), Rejection> = self.call(exports.validate, (key, &value[..]))?;
                Ok(answer.map_or_else(convert::rejected, |()| Answer::Valid))
            }
            Call::Resolve { siblings, .. } => {
                let dots: Vec<_> = siblings.iter().map(convert::dots).collect();
                let siblings: Vec<_> = siblings
                    .iter()
                    .zip(&dots)
                    .map(|(sibling, dots)| convert::sibling(sibling, dots))
                    .collect();
                let arguments = (key, &siblings[..]);
                Ok(convert::verdict(match exports.revision {
                    Revision::First => match self.call(exports.resolve, arguments)? {
                        FirstVerdict::Keep(value) => Verdict::Keep(Kept { value, content_type: None }),
                        FirstVerdict::Delete => Verdict::Delete,
                        FirstVerdict::Unresolved(reason) => Verdict::Unresolved(reason),
                    },
                    Revision::Second => self.call(exports.resolve, arguments)?,
                }))
            }
            Call::ThreeWay { base, left, right, .. } => {
                let (left_dots, right_dots) = (convert::dots(left), convert::dots(right));
                let (left, right) =
                    (convert::sibling(left, &left_dots), convert::sibling(right, &right_dots));
                self.call(exports.three_way, (key, convert::base(base), left, right)).map(convert::verdict)
            }
            Call::Merge { states, .. } => {
                let states: Vec<&[u8]> = states.iter().map(|state| &state[..]).collect();
                self.call(exports.merge, (key, &states[..])).map(convert::value)
            }
            Call::Fingerprint { state, .. } => {
                let answer: Result<Option<Vec<u8>>, Rejection> =
                    self.call(exports.fingerprint, (key, &state[..]))?;
                Ok(answer.map_or_else(convert::rejected, |print| Answer::Fingerprint(print.map(Bytes::from))))
            }
            Call::Fits { .. } if exports.fits.is_none() => Ok(Answer::Valid),
            Call::Fits { state, .. } => {
                let answer: Result<(), Rejection> = self.call(exports.fits, (key, &state[..]))?;
                Ok(answer.map_or_else(convert::rejected, |()| Answer::Valid))
            }
            Call::Apply { state, operation, .. } => {
                self.set_attempt(&operation.attempt)?;
                let seen = operation.seen.as_deref().map(convert::spans);
                let (state, operation) = (state.as_deref(), convert::operation(operation, seen.as_deref()));
                let answer = match exports.revision {
                    Revision::First => {
                        self.call(exports.apply, (key, state, operation.body, operation.dot, operation.op_id))
                    }
                    Revision::Second => self.call(exports.apply, (key, state, operation)),
                };
                answer.map(convert::value)
            }
            Call::Retire { state, actors, .. } => match exports.revision {
                // Compaction is optional: the unchanged state satisfies the laws, and is the SDK's default.
                Revision::First => Ok(Answer::Value(state.clone())),
                Revision::Second => {
                    self.call(exports.retire, (key, &state[..], &actors[..])).map(convert::value)
                }
            },
            Call::Query { state, path, .. } => {
                self.call(exports.query, (key, &state[..], &path[..])).map(convert::value)
            }
        }
    }

    fn set_attempt(&mut self, attempt: &Attempt) -> wasmtime::Result<()> {
        let Some(function) = self.exports.set_attempt else { return Ok(()) };
        let (unseen, missing) = (convert::spans(&attempt.unseen), convert::spans(&attempt.missing));
        let function = self.instance.get_typed_func::<_, ()>(&mut *self.store, function)?;
        function.call(&mut *self.store, (&unseen[..], &missing[..], attempt.is_retry, attempt.may_forget))
    }

    /// The engine checks the Rust types against the component's before it calls.
    fn call<A, R>(&mut self, function: Function, arguments: A) -> wasmtime::Result<R>
    where
        A: ComponentNamedList + Lower,
        R: Lift,
    {
        let function = function.ok_or_else(|| wasmtime::Error::msg("the plugin lacks the function"))?;
        let function = self.instance.get_typed_func::<A, (R,)>(&mut *self.store, function)?;
        function.call(&mut *self.store, arguments).map(|(answer,)| answer)
    }
}
