//! A corpus of hostile plugins that attack admission and calls, each with the error that it must cause.
//!
//! They are compiled in a child process, as on a node. If `MERGANSER_CORPUS_DIR` is set, the modules are also
//! written there, for `merganser-bench beside --modules`.

mod admission;
mod calls;

use std::path::PathBuf;
use std::sync::LazyLock;

use merganser_plugin_host::{Call, Compiler, Error, Host, KeyInfo, Limits};

use crate::built_ins::sibling;

/// The CPU limit for compiling and calling one case, in hundredths of a second.
const CPU_TICKS_MAX: u64 = 200;

static HOST: LazyLock<Host> = LazyLock::new(|| {
    let program = PathBuf::from(env!("CARGO_BIN_EXE_compile-plugin"));
    Host::with(Limits::default(), Compiler::Child { program, args: Vec::new() }, None).expect("an engine")
});

/// A hostile module, and a substring of the outcome that it must cause.
struct Case {
    name: &'static str,
    wasm: Vec<u8>,
    expected: &'static str,
}

fn case(name: &'static str, wasm: Vec<u8>, expected: &'static str) -> Case {
    Case { name, wasm, expected }
}

fn wat(text: &str) -> Vec<u8> {
    wat::parse_str(text).unwrap_or_else(|error| panic!("{error}"))
}

/// Loads and calls a module, and returns the first error or the answer as text.
fn outcome(wasm: &[u8]) -> String {
    let loaded = match HOST.load(wasm) {
        Ok(loaded) => loaded,
        Err(error) => {
            assert!(!matches!(error, Error::Host(_)), "{error}");
            return error.to_string();
        }
    };
    let siblings = vec![sibling(1, 1, "one"), sibling(2, 2, "two")];
    let (answer, stats) = HOST.call(&loaded.hash, Call::Resolve { key: KeyInfo::default(), siblings });
    assert!(stats.memory_bytes <= 64 << 20, "{stats:?}");
    assert!(HOST.unload(&loaded.hash));
    match answer {
        Ok(answer) => format!("answered {answer:?}"),
        Err(failure) => failure.to_string(),
    }
}

/// Returns the CPU time of this thread and of the process's reaped children, in hundredths of a second.
fn cpu_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
    let after_name = stat.rsplit(") ").next().unwrap_or_default();
    let fields: Vec<u64> = after_name.split(' ').map(|field| field.parse().unwrap_or(0)).collect();
    // Fields 14 to 17 in proc(5), which counts from 1. The first two were cut off with the name.
    fields.iter().skip(11).take(4).sum()
}

#[test]
#[ignore = "long: compiles dozens of hostile modules"]
fn each_is_refused_or_ended_by_name_and_soon() {
    let cases: Vec<Case> = admission::cases().into_iter().chain(calls::cases()).collect();
    assert!(cases.len() >= 60, "{} cases", cases.len());
    let _alone = crate::compile::COSTLY_CHILDREN.lock();
    let mut wrong = Vec::new();
    for Case { name, wasm, expected } in &cases {
        if let Some(dir) = std::env::var_os("MERGANSER_CORPUS_DIR") {
            let file = PathBuf::from(dir).join(name.replace(|c: char| !c.is_alphanumeric(), "-") + ".wasm");
            std::fs::write(file, wasm).expect("the directory is there");
        }
        let before = cpu_ticks();
        let outcome = outcome(wasm);
        // The operating system enforces the child's memory limit (256 MiB), so only CPU is checked here.
        let ticks = cpu_ticks() - before;
        if !outcome.contains(expected) || outcome.chars().any(char::is_control) {
            wrong.push(format!("{name} ({} bytes): {outcome:?}, not {expected:?}", wasm.len()));
        }
        if ticks > CPU_TICKS_MAX {
            wrong.push(format!("{name} ({} bytes): {ticks} hundredths of a second", wasm.len()));
        }
    }
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}
