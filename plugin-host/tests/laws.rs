//! Tests of the law checker, with plugins that satisfy the laws and plugins that violate them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use merganser_plugin_host::laws::{
    Corpus, Law, Options, Report, Settings, Verdict, check, check_staged, replay,
};
use merganser_plugin_host::{Host, KeyInfo, Limits, PluginHash, TEMPLATE_CART, World, built_in};

use crate::built_ins::{HOST, plugin, sibling};
use crate::guests::{CONCATENATE_SIBLINGS, FIRST_STATE, lattice, resolver};

fn check_guest(wasm: &[u8], values: &[&'static str]) -> Report {
    let host = Host::new(Limits { fuel_base: 20_000_000, ..Limits::default() }).unwrap();
    let hash = host.load(wasm).unwrap().hash;
    let values = values.iter().map(|value| Bytes::from_static(value.as_bytes())).collect();
    check(&host, &hash, &Corpus { values, ..Corpus::default() }, Options::new(7, 50))
}

fn refused(report: &Report, law: Law) -> &merganser_plugin_host::laws::Counterexample {
    match &report.finding(law).expect("it applies").verdict {
        Verdict::Refused(example) | Verdict::Warned(example) => example,
        other => panic!("{law:?}: {other:?}\n{report}"),
    }
}

#[test]
#[ignore = "long: compiles the built-in plugins"]
fn the_built_in_plugins_obey() {
    for built_in in built_in() {
        let cases = if built_in.name == "automerge" { 20 } else { 60 };
        let report = check(&HOST, &plugin(built_in.name), &Corpus::default(), Options::new(1, cases));
        assert!(!report.refused(), "{}\n{report}", built_in.name);
        assert!(report.budget_needed <= report.budget, "{}\n{report}", built_in.name);
        for finding in &report.findings {
            let expected = match (built_in.name, finding.law) {
                // Its result gets a new timestamp when it is written back; see the header of the plugin's
                // source.
                ("lww", Law::Settling) => matches!(finding.verdict, Verdict::Warned(_)),
                // That law reads only JSON and text.
                (name, Law::Lossless) if !name.contains("-merge") => {
                    matches!(finding.verdict, Verdict::Holds | Verdict::NotTried)
                }
                _ => finding.verdict == Verdict::Holds,
            };
            assert!(expected, "{}: {finding:?}\n{report}", built_in.name);
        }
    }
}

#[test]
#[ignore = "long: runs whole law checks"]
fn the_templates_obey() {
    for wasm in [TEMPLATE_CART, include_bytes!("../../plugins/artifacts/three-way-cart.wasm")] {
        let hash = HOST.load(wasm).unwrap().hash;
        let report = check(&HOST, &hash, &Corpus::default(), Options::new(1, 60));
        assert!(report.findings.iter().all(|finding| finding.verdict == Verdict::Holds), "{report}");
        assert!(report.notes().is_empty(), "{report}");
    }
}

#[test]
fn an_upload_is_checked_with_its_declared_edits() {
    let json = r#"{"deny_warnings":true,"edits":{"/milk":"rises"}}"#;
    let settings: Settings = serde_json::from_str(json).unwrap();
    let host = Arc::new(Host::new(Limits::default()).unwrap());
    let staged = host.stage(&settings.embed_in(&lattice(FIRST_STATE))).unwrap();
    let report = check_staged(&staged, &Corpus::default(), Options::new(1, 1));
    assert_eq!(report.settings, Settings { deny_warnings: false, ..settings });
}

#[test]
#[ignore = "long: runs whole law checks"]
fn the_same_seed_gives_the_same_report() {
    let corpus = Corpus::default();
    let mut reports = [1, 1, 2].map(|seed| check(&HOST, &plugin("or-set"), &corpus, Options::new(seed, 20)));
    for report in &mut reports {
        // Elapsed time is the only nondeterministic part of a report.
        report.most.micros = 0;
    }
    assert_eq!(reports[0], reports[1]);
    assert_ne!(reports[0].most.fuel, reports[2].most.fuel);
}

#[test]
fn concatenation_is_shown_not_to_settle_with_the_smallest_example() {
    let report = check_guest(&resolver(CONCATENATE_SIBLINGS), &["milk and tea", "eggs, a dozen", "bread"]);
    let example = refused(&report, Law::Settling);
    let bytes: usize =
        example.case.items.iter().filter_map(|item| item.content.as_ref()).map(Bytes::len).sum();
    assert!(example.case.items.len() <= 3 && bytes <= 3, "{report}");
    assert!(!report.refused(), "a resolver that does not settle is warned about\n{report}");
    assert!(report.to_string().contains("warn    L4"), "{report}");
}

#[test]
fn a_lattice_that_keeps_the_first_state_is_refused() {
    let report = check_guest(&lattice(FIRST_STATE), &["left hand", "right hand", "foot"]);
    assert_eq!(report.world, Some(World::Lattice));
    assert!(report.refused());
    let example = refused(&report, Law::Order);
    let states: Vec<_> = example.case.items.iter().map(|item| item.content.clone().unwrap()).collect();
    assert!(states.len() == 2 && states.iter().map(Bytes::len).sum::<usize>() <= 1, "{report}");
    assert!(matches!(report.finding(Law::Idempotent).unwrap().verdict, Verdict::Holds), "{report}");
    assert!(report.to_string().contains("BROKEN  L1  merge(a, b) = merge(b, a)"), "{report}");
}

#[test]
fn a_resolver_that_always_keeps_the_empty_value_is_refused() {
    let report = check_guest(&resolver("(global.get $out)"), &["something"]);
    assert!(report.refused());
    assert_eq!(refused(&report, Law::Merges).left, "``", "{report}");
}

#[test]
fn a_trap_on_one_value_is_found_and_shrunk_to_it() {
    // Traps where the first sibling begins with an x.
    let touchy = resolver(
        "(if (i32.eq (i32.load8_u (i32.load (i32.add (local.get $siblings) (i32.const 28)))) (i32.const 120))
           (then (unreachable)))
         (i64.store offset=4 (global.get $out) (i64.load offset=28 (local.get $siblings)))
         (global.get $out)",
    );
    let report = check_guest(&touchy, &["xylophone", "duck"]);
    let example = refused(&report, Law::Resources);
    assert!(report.refused() && example.left.contains("trap"), "{report}");
    assert_eq!(example.case.items.len(), 2, "{report}");
    assert_eq!(example.case.items[0].content.as_deref(), Some(&b"x"[..]), "{report}");
}

#[test]
fn recorded_conflicts_and_samples_are_tried_and_rejected_ones_named() {
    let corpus = Corpus {
        values: vec!["MPN3\0\0".into(), "not a counter".into()],
        operations: vec!["+1".into(), "no number".into()],
        ..Corpus::default()
    };
    let report = check(&HOST, &plugin("pn-counter"), &corpus, Options::new(3, 30));
    assert!(!report.refused(), "{report}");
    assert_eq!(report.rejected_samples.len(), 1);
    assert_eq!(report.rejected_samples[0].0, 1);

    let conflicts = vec![vec![sibling(1, 1, "a"), sibling(2, 2, "b")]];
    let report = check(&HOST, &plugin("lww"), &Corpus { conflicts, ..Corpus::default() }, Options::new(3, 0));
    assert_eq!(report.finding(Law::Deterministic).map(|finding| finding.cases), Some(1), "{report}");
}

#[test]
fn a_plugin_that_is_not_loaded_is_refused() {
    let report = check(&HOST, &PluginHash([9; 32]), &Corpus::default(), Options::new(1, 10));
    assert!(report.refused() && report.findings.is_empty());
}

#[test]
fn a_constant_result_is_replayed_until_the_plugin_is_fixed() {
    let host = Host::new(Limits::default()).unwrap();
    let [constant, fixed] =
        ["(global.get $out)", CONCATENATE_SIBLINGS].map(|body| host.load(&resolver(body)).unwrap().hash);
    let report = check(&host, &constant, &Corpus::default(), Options::new(1, 25));
    let case = &refused(&report, Law::Merges).case;
    let violated =
        |plugin| replay(&host, plugin, &KeyInfo::default(), Law::Merges, case.clone()).map(|(law, _)| law);
    assert_eq!([violated(&constant), violated(&fixed)], [Some(Law::Merges), None]);
}

#[test]
fn the_deadline_stops_a_running_call_and_refuses_nothing() {
    // Neither fuel nor the CPU time limit would end this loop before the test harness gives up.
    let (fuel, cpu_time) = (u64::MAX / 2, Duration::from_secs(3_600));
    let host = Host::new(Limits { fuel_base: fuel, fuel_max: fuel, cpu_time, ..Limits::default() }).unwrap();
    let hash = host.load(&resolver("(loop $again (br $again)) (unreachable)")).unwrap().hash;
    let options = Options { deadline: Some(Duration::from_millis(100)), ..Options::new(1, 10) };
    let report = check(&host, &hash, &Corpus::default(), options);
    assert!(report.deadline_passed && !report.is_complete() && !report.refused(), "{report}");
}

#[test]
fn a_staged_plugin_is_checked_without_being_loaded_and_is_compiled_once() {
    let directory = tempfile::tempdir().unwrap();
    let cache = merganser_plugin_host::Cache::open(directory.path()).unwrap();
    let host = Arc::new(Host::with(Limits::default(), Default::default(), Some(cache)).unwrap());
    let native = || {
        let files = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
        files
            .filter(|file| file.extension().is_some_and(|extension| extension == "native"))
            .collect::<Vec<_>>()
    };
    let wasm = lattice(FIRST_STATE);
    let staged = host.stage(&wasm).unwrap();
    assert!(check_staged(&staged, &Corpus::default(), Options::new(1, 3)).refused());
    drop(staged);
    assert!(host.list().is_empty() && native().is_empty());

    // Compiling again would write the file again.
    let staged = host.stage(&wasm).unwrap();
    std::fs::remove_file(&native()[0]).unwrap();
    let hash = host.load(&wasm).unwrap().hash;
    drop(staged);
    assert!(host.contains(&hash) && native().is_empty());
}
