//! Replays the committed fuzz corpus through the fuzz targets' functions, on stable Rust and in seconds. Add
//! inputs that a fuzzer finds to the corpus as regression tests; see docs/internals/testing.md.

#[path = "../../fuzz/src/admission.rs"]
#[expect(unreachable_pub, reason = "the fuzz targets call it from outside")]
mod admission;
#[path = "../../fuzz/src/answers.rs"]
#[expect(unreachable_pub, reason = "the fuzz targets call it from outside")]
mod answers;

/// Runs every corpus input of a target, which panics if an invariant is violated.
fn replay(target: &str, run: fn(&[u8])) {
    let corpus = format!("{}/../fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
    let inputs: Vec<_> =
        std::fs::read_dir(&corpus).expect("a corpus").map(|entry| entry.unwrap().path()).collect();
    assert!(inputs.len() >= 10, "{} inputs of {target}", inputs.len());
    for input in inputs {
        let bytes = std::fs::read(&input).unwrap();
        if std::panic::catch_unwind(|| run(&bytes)).is_err() {
            panic!("{} violates an invariant; see above", input.display());
        }
    }
}

#[test]
fn uploads_that_a_fuzzer_made_are_admitted_or_refused_by_name() {
    replay("admission", admission::any_bytes);
}

#[test]
fn answers_that_a_fuzzer_made_are_read_within_limits_or_called_malformed() {
    replay("answers", answers::any_answer);
}
