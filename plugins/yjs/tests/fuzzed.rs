//! Runs the fuzz target on its committed corpus, and on generated states.

#[path = "../../../fuzz/src/yjs.rs"]
#[expect(unreachable_pub, reason = "the fuzz target calls it from outside")]
mod target;

use merganser_plugin_sdk::ReplicatedType;
use merganser_plugin_sdk::testing::key;
use yjs::Yjs;

#[test]
fn corpus_holds_the_invariants() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/yjs");
    let inputs: Vec<_> = std::fs::read_dir(corpus).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(inputs.len() >= 10, "{} inputs", inputs.len());
    for input in inputs {
        println!("{}", input.display());
        target::any_updates(&std::fs::read(input).unwrap());
    }
}

#[test]
fn generated_states_hold_the_invariants() {
    for seed in 0..500_u32 {
        let states = [0, 1, 2].map(|index| Yjs::generate(&(3 * seed + index).to_le_bytes()).unwrap());
        for state in &states {
            assert_eq!(Yjs::validate(&key("k"), state), Ok(()), "seed {seed}");
        }
        target::any_updates(&states.join(target::SEPARATOR));
    }
}
