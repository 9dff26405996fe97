//! Prints a Markdown table with the size, compile time and call time of cart plugins, below the call
//! time of the Rust cart as native code:
//!
//! ```sh
//! cargo run --release -p merganser-plugin-host --example measure_cart -- my-cart/target/plugin.wasm
//! ```
//!
//! A call merges two carts of three items in a fresh instance. Its time is the median of 2,000 calls.

#[path = "../../plugin-sdk/template/three-way/src/lib.rs"]
#[allow(unreachable_pub, reason = "it is a crate of its own in an author's project")]
mod cart;

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use merganser_plugin_host::{Answer, Base, Call, Host, KeyInfo, Limits, Sibling, World};
use merganser_plugin_sdk::{ThreeWay as _, Verdict, testing};

const CALLS: usize = 2_000;
const BASE: &str = r#"{"bread":1,"milk":1}"#;
const SIDES: [&str; 2] = [r#"{"bread":1,"milk":2,"tea":1}"#, r#"{"bread":1,"eggs":6,"milk":1}"#];
const MERGED: &str = r#"{"bread":1,"eggs":6,"milk":2,"tea":1}"#;

fn main() -> Result<(), Box<dyn Error>> {
    println!("| Module | Size | Compilation | Call | Fuel | Memory |\n|---|--:|--:|--:|--:|--:|");
    println!("| Native Rust | | | {:.1} µs | | |", native().as_secs_f64() * 1e6);
    for file in std::env::args().skip(1) {
        let row = measure(&file).map_err(|error| format!("{file}: {error}"))?;
        println!("| {file} | {row} |");
    }
    Ok(())
}

fn native() -> Duration {
    let (key, base) = (testing::key(""), testing::base(BASE));
    let [left, right] = [1, 2].map(|actor| testing::sibling(actor, actor, SIDES[actor as usize - 1]));
    let mut times = [(); CALLS].map(|()| {
        let started = Instant::now();
        let verdict = cart::Cart::merge(&key, black_box(&base), black_box(&left), black_box(&right));
        let time = started.elapsed();
        assert_eq!(verdict, Verdict::keep_as(MERGED, "application/json"));
        time
    });
    times.sort_unstable();
    times[CALLS / 2]
}

fn measure(file: &str) -> Result<String, Box<dyn Error>> {
    let host = Host::new(Limits::default())?;
    let loaded = host.load(&std::fs::read(file)?)?;
    let [left, right] = [1, 2].map(|actor| Sibling {
        dots: vec![(actor, 1)],
        millis: actor,
        logical: 0,
        content: Some(SIDES[actor as usize - 1].into()),
        content_type: None,
    });
    let (key, base) = (KeyInfo::default(), Base::Value { value: BASE.into(), content_type: None });
    let call = match loaded.world {
        World::ThreeWay => Call::ThreeWay { key, base, left, right },
        _ => Call::Resolve { key, siblings: vec![left, right] },
    };
    let mut calls = Vec::new();
    for call in std::iter::repeat_n(call, CALLS) {
        let started = Instant::now();
        let (answer, stats) = host.call(&loaded.hash, call);
        calls.push((started.elapsed(), stats.fuel, stats.memory_bytes));
        match answer? {
            Answer::Value(value) | Answer::Keep { value, .. } if value == MERGED => {}
            wrong => return Err(format!("expected {MERGED}, got {wrong:?}").into()),
        }
    }
    calls.sort_unstable();
    let (time, fuel, memory_bytes) = calls[CALLS / 2];
    Ok(format!(
        "{} KiB | {:.2} s | {} µs | {fuel} | {} KiB",
        loaded.size_bytes.div_ceil(1 << 10),
        loaded.compile_ms as f64 / 1e3,
        time.as_micros(),
        memory_bytes >> 10
    ))
}
