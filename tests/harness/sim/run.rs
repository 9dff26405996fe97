//! Executes one run and returns its report. A panic in production code is reported as a violation.
//!
//! `seeds` executes many runs.

use super::options::Options;
use super::world::{Coverage, World};
use crate::exemptions::Exemption;
use crate::properties::{Check, Violation};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::sync::Once;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The complete options of the run.
    pub options: Options,
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// The hash of the trace, which is equal for identical runs.
    pub trace_hash: u64,
    /// The lines of the trace, if requested.
    pub lines: Vec<String>,
    /// How often each notable event occurred.
    pub coverage: Coverage,
    /// The number of events processed.
    pub events: u64,
    /// Simulated time.
    pub virtual_us: u64,
}

thread_local! {
    /// `Some` while this thread runs a simulation. It receives the message of a panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Installs a panic hook that captures panics during a simulation and prints all others.
fn install_hook() {
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info: &PanicHookInfo<'_>| {
            let simulates = PANIC.with_borrow_mut(|message| match message {
                Some(text) => {
                    *text = format!("{info}");
                    true
                }
                None => false,
            });
            if !simulates {
                before(info);
            }
        }));
    });
}

/// Calls `body`, and converts a panic into a violation.
pub fn catch_panic(body: impl FnOnce() -> Check) -> Check {
    install_hook();
    PANIC.set(Some(String::new()));
    let result = catch_unwind(AssertUnwindSafe(body));
    let panic = PANIC.take();
    result.unwrap_or_else(|_| Err(Violation { property: "panic", text: panic.unwrap_or_default() }))
}

/// Executes a run. `lines` selects whether the trace's lines are kept.
pub fn run(options: Options, lines: bool) -> Report {
    assert!(cfg!(debug_assertions) || options.bug.is_none(), "mutants need a build with debug assertions");
    let mut world = World::new(options.clone(), lines);
    let violation = catch_panic(|| world.run()).err();
    for (exemption, uses) in Exemption::take_uses() {
        world.coverage.insert(format!("exemption {exemption:?}"), uses);
    }
    Report {
        violation,
        trace_hash: world.trace.hash(),
        lines: world.trace.lines.take().unwrap_or_default(),
        coverage: std::mem::take(&mut world.coverage),
        events: world.events,
        virtual_us: world.now_us,
        // Later stages of a run change the world's copy.
        options,
    }
}
