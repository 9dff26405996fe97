//! Tests of compilation in a child process, and of the disk cache.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use merganser_plugin_host::{BuiltIn, Cache, Compiler, Error, Host, Limits, PluginHash, built_in};

use crate::guests::resolver;

/// The CPU time of children is counted per process, so the corpus must not be timed while another test runs
/// expensive children.
pub(crate) static COSTLY_CHILDREN: Mutex<()> = Mutex::new(());

fn child() -> Compiler {
    Compiler::Child { program: PathBuf::from(env!("CARGO_BIN_EXE_compile-plugin")), args: Vec::new() }
}

/// Returns a compiler that always fails, so that only cached plugins can be loaded.
fn no_compiler() -> Compiler {
    Compiler::Child { program: PathBuf::from("/nonexistent/compiler"), args: Vec::new() }
}

#[test]
#[ignore = "exhaustive: compiles every built-in module"]
fn exhaustive_what_ships_compiles_within_the_childs_limits() {
    let _alone = COSTLY_CHILDREN.lock();
    let host = Host::with(Limits::default(), child(), None).unwrap();
    for plugin in built_in() {
        let loaded = host.load(plugin.wasm).unwrap_or_else(|error| panic!("{}: {error}", plugin.name));
        assert_eq!(loaded.world, plugin.world);
    }
}

#[test]
fn the_next_start_reads_native_code_that_its_own_key_vouches_for_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let wasm = resolver("(i32.store8 (global.get $out) (i32.const 1)) (global.get $out)");
    let start =
        |compiler| Host::with(Limits::default(), compiler, Some(Cache::open(dir.path()).unwrap())).unwrap();
    let missing = start(no_compiler()).load(&wasm).unwrap_err();
    assert!(matches!(missing, Error::Host(_)) && missing.is_transient(), "{missing:?}");
    let loaded = start(child()).load(&wasm).unwrap();
    assert_eq!(start(no_compiler()).load(&wasm).unwrap().hash, loaded.hash);

    let mut files = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let native = files.find(|path| path.extension().is_some_and(|extension| extension == "native")).unwrap();
    let mut bytes = std::fs::read(&native).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&native, bytes).unwrap();
    assert!(matches!(start(no_compiler()).load(&wasm), Err(Error::Host(_))));
    // The plugin is recompiled and cached again. Unloading it removes the cached file.
    let host = start(child());
    assert_eq!(host.load(&wasm).unwrap().hash, loaded.hash);
    assert!(native.exists() && host.unload(&loaded.hash) && !native.exists());
}

#[test]
fn a_compiler_without_output_is_a_transient_host_error() {
    for script in ["exit 0", "exit 1"] {
        let compiler =
            Compiler::Child { program: PathBuf::from("/bin/sh"), args: vec!["-c".into(), script.into()] };
        let host = Host::with(Limits::default(), compiler, None).unwrap();
        let error = host.load(&resolver("(unreachable)")).unwrap_err();
        assert!(error.is_transient(), "{error:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn an_upload_is_compiled_at_the_lowest_priority_and_at_the_nodes_own_where_that_starves() {
    // A child at the lowest priority makes no progress, as on a busy machine. Any other child compiles.
    let script = r#"[ "$(nice)" = 19 ] && exec tail -f /dev/null; exec "$0""#;
    let args = ["-c", script, env!("CARGO_BIN_EXE_compile-plugin")].map(String::from).into();
    let compiler = Compiler::Child { program: PathBuf::from("/bin/sh"), args };
    let (host, wasm) = (Host::with(Limits::default(), compiler, None).unwrap(), resolver("(unreachable)"));
    let began = std::time::Instant::now();
    host.load(&wasm).unwrap();
    assert!(began.elapsed().as_secs() >= 1, "the lowest-priority attempt was skipped");
}

#[cfg(target_os = "linux")]
#[test]
fn an_upload_that_a_keyspace_waits_for_is_not_compiled_at_the_lowest_priority() {
    use merganser_plugin_host::Priority;
    let script = r#"[ "$(nice)" = 19 ] && exit 1; exec "$0""#;
    let args = ["-c", script, env!("CARGO_BIN_EXE_compile-plugin")].map(String::from).into();
    let compiler = Compiler::Child { program: PathBuf::from("/bin/sh"), args };
    let (host, wasm) = (Host::with(Limits::default(), compiler, None).unwrap(), resolver("(unreachable)"));
    assert!(host.load_with(&wasm, Priority::Idle).is_err());
    assert!(host.load_with(&wasm, Priority::Background).is_err());
    host.load_with(&wasm, Priority::Caller).unwrap();
}

#[test]
fn a_built_in_plugin_is_never_quarantined() {
    let dir = tempfile::tempdir().unwrap();
    let lww = built_in().iter().find(|plugin| plugin.name == "lww").unwrap();
    std::fs::write(dir.path().join(format!("compiling-{}", lww.hash)), [2]).unwrap();
    let cache = Cache::open(dir.path()).unwrap();
    let host = Host::with(Limits::default(), Compiler::ThisProcess, Some(cache)).unwrap();
    assert_eq!(host.load(lww.wasm).unwrap().hash, lww.hash);
}

/// Returns a module that is too small for the tests' shared cache, as if it were built in.
fn tiny_built_in() -> BuiltIn {
    let wasm: &[u8] = Vec::leak(resolver("(unreachable)"));
    BuiltIn { wasm, hash: PluginHash::of(wasm), ..built_in()[0] }
}

fn caching(compiler: Compiler, dir: &Path) -> Host {
    Host::with(Limits::default(), compiler, Some(Cache::open(dir).unwrap())).unwrap()
}

#[test]
fn a_precompiled_module_needs_no_compiler() {
    let (dir, plugin) = (tempfile::tempdir().unwrap(), tiny_built_in());
    let host = caching(Compiler::ThisProcess, dir.path());
    assert_eq!(host.precompile(&plugin, None), Ok(true));
    assert!(!host.contains(&plugin.hash), "it takes memory");
    let host = caching(no_compiler(), dir.path());
    assert_eq!(host.precompile(&plugin, None), Ok(true));
    assert_eq!(host.load(plugin.wasm).unwrap().hash, plugin.hash);
}

#[test]
fn hosts_share_what_they_precompile() {
    let (dir, plugin) = (tempfile::tempdir().unwrap(), tiny_built_in());
    let shared = Some(dir.path());
    let first = caching(Compiler::ThisProcess, &dir.path().join("first"));
    let second = caching(no_compiler(), &dir.path().join("second"));
    let lock = std::fs::File::create(dir.path().join(format!("{}.lock", plugin.hash))).unwrap();
    lock.lock().unwrap();
    assert_eq!(second.precompile(&plugin, shared), Ok(false));
    lock.unlock().unwrap();
    assert_eq!(first.precompile(&plugin, shared), Ok(true));
    assert_eq!(second.precompile(&plugin, shared), Ok(true));
    assert_eq!(second.load(plugin.wasm).unwrap().hash, plugin.hash);
}

#[test]
fn loads_share_only_built_in_modules() {
    let dir = tempfile::tempdir().unwrap();
    let host =
        |compiler| Host::with(Limits::default(), compiler, None).unwrap().sharing(Some(dir.path().into()));
    let (first, second) = (host(Compiler::ThisProcess), host(no_compiler()));
    let lww = built_in().iter().find(|plugin| plugin.name == "lww").unwrap();
    first.load(lww.wasm).unwrap();
    assert_eq!(second.load(lww.wasm).unwrap().hash, lww.hash);
    let upload = resolver("(unreachable)");
    first.load(&upload).unwrap();
    assert!(matches!(second.load(&upload), Err(Error::Host(_))));
}
