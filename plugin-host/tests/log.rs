//! Lets a test observe the lines that guests log on its thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Once;

use tracing::span::{Attributes, Id, Record};

thread_local! {
    static ON_LINE: RefCell<Option<Rc<dyn Fn()>>> = const { RefCell::new(None) };
}

struct Listener;

impl tracing::Subscriber for Listener {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target() == "merganser::plugin"
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &tracing::Event<'_>) {
        if let Some(on_line) = ON_LINE.with_borrow(Clone::clone) {
            on_line();
        }
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Runs `work`. `on_line` is called inside the host function through which a guest logs.
pub(crate) fn listen<T>(on_line: impl Fn() + 'static, work: impl FnOnce() -> T) -> T {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Listener).expect("the only subscriber"));
    ON_LINE.set(Some(Rc::new(on_line)));
    let done = work();
    ON_LINE.set(None);
    done
}

/// Runs `work` and counts the logged lines.
pub(crate) fn count<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let lines = Rc::new(Cell::new(0));
    let counted = Rc::clone(&lines);
    (listen(move || counted.update(|lines| lines + 1), work), lines.get())
}
