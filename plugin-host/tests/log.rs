//! Tests of a plugin's recent log entries, and a way to observe the lines that guests log on a thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Once;

use merganser_plugin_host::laws::{Corpus, Options, check};
use merganser_plugin_host::{Call, Host, KeyInfo, Limits, PluginHash};
use tracing::span::{Attributes, Id, Record};

use crate::built_ins::sibling;
use crate::guests::resolver_with;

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

/// Loads a resolver that logs a line with an escape character, and traps on three siblings.
fn chatty() -> (Host, PluginHash) {
    let wasm = resolver_with(
        r#"(data (i32.const 512) "hi\1b")
           (func $_ZN4core9panicking9panic_fmt17h0123456789abcdefE (unreachable))
           (func $_ZN4cart5parse17h0123456789abcdefE (call $_ZN4core9panicking9panic_fmt17h0123456789abcdefE))"#,
        "(call $log (i32.const 1) (i32.const 512) (i32.const 3))
         (if (i32.eq (local.get $count) (i32.const 3)) (then (call $_ZN4cart5parse17h0123456789abcdefE)))
         (global.get $out)",
    );
    let host = Host::new(Limits::default()).unwrap();
    let hash = host.load(&wasm).unwrap().hash;
    (host, hash)
}

fn resolve(siblings: u64) -> Call {
    let key = KeyInfo { keyspace: "carts".into(), key: "ada".into(), ..KeyInfo::default() };
    Call::Resolve { key, siblings: (0..siblings).map(|actor| sibling(actor, 1, "a")).collect() }
}

#[test]
fn a_trap_is_kept_with_function_names_however_much_is_logged_later() {
    let (host, hash) = chatty();
    host.call(&hash, resolve(3)).0.unwrap_err();
    let [line, trap] = &host.logs(&hash)[..] else { panic!("{:?}", host.logs(&hash)) };
    assert_eq!((line.level, &*line.message, line.function), ("info", "hi\u{FFFD}", "resolve"));
    assert_eq!((trap.level, &*trap.keyspace, &trap.key[..]), ("failure", "carts", &b"ada"[..]));
    assert_eq!(trap.backtrace, ["cart::parse"]);

    for _ in 0..1_000 {
        host.call(&hash, resolve(2)).0.unwrap();
    }
    let entries = host.logs(&hash);
    assert!(entries[0] == *trap && (100..1_000).contains(&entries.len()), "{}", entries.len());
    host.forget_logs("carts");
    assert_eq!(host.logs(&hash), []);
}

#[test]
fn a_law_check_logs_nothing() {
    let (host, hash) = chatty();
    let (report, lines) = count(|| check(&host, &hash, &Corpus::default(), Options::new(1, 3)));
    assert!(report.refused() && report.to_string().contains("in cart::parse"), "{report}");
    assert_eq!((lines, host.logs(&hash)), (0, Vec::new()));
}
