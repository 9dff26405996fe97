//! Measures calls of the shipped plugins, each in a fresh instance, and `json-merge` as native code beside them.
//!
//! Run `cargo run --release -p merganser-plugin-host --example merge_speed` on an idle machine.

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::Bytes;
use json_merge::JsonMerge;
use merganser_plugin_host::{Answer, Base, Call, Host, KeyInfo, Limits, Sibling, built_in};
use merganser_plugin_sdk::{ThreeWay, Verdict, testing};

/// How long each row is measured.
const DURATION: Duration = Duration::from_millis(400);

const THREE_WAY_CART: &[u8] = include_bytes!("../../plugins/artifacts/three-way-cart.wasm");

fn main() -> Result<(), Box<dyn Error>> {
    let host = Host::new(Limits::default())?;
    let module = |name| built_in().iter().find(|plugin| plugin.name == name).map(|plugin| plugin.wasm);
    let [lww, json, text] = ["lww", "json-merge", "text-merge"].map(|name| module(name).ok_or(name));
    let (lww, json, text) = (lww?, json?, text?);

    let row = |name: &str, wasm: &[u8], call: Call, native: Option<f64>| {
        let plugin = host.load(wasm)?.hash;
        let (answer, stats) = host.call(&plugin, call.clone());
        let answer = answer?;
        if !matches!(answer, Answer::Keep { .. } | Answer::Valid) {
            return Err(format!("{name}: {answer:?}").into());
        }
        let micros = median_micros(|| host.call(&plugin, call.clone()));
        let beside = native.map_or(String::new(), |native| format!("{native:11.1} {:6.2}", micros / native));
        println!("{name:34} {:10} {:7} {micros:9.1} {beside}", stats.fuel, stats.memory_bytes >> 10);
        Ok::<_, Box<dyn Error>>(())
    };

    println!("{:34} {:>10} {:>7} {:>9} {:>11} {:>6}", "", "fuel", "KiB", "Wasm, µs", "native, µs", "ratio");
    let siblings = vec![sibling(1, "a".repeat(100)), sibling(2, "b".repeat(100))];
    row("lww, two siblings of 100 B", lww, Call::Resolve { key: KeyInfo::default(), siblings }, None)?;
    let carts = versions(8, |n, changed| format!(r#""product-{n}":{}"#, 1 + changed));
    row("cart, two siblings of 100 B", THREE_WAY_CART, three_way(&carts), None)?;

    let record = |n, changed| {
        let address = r#"{"street":"12 Harbor Road","city":"Oslo"}"#;
        format!(r#""user-{n}":{{"visits":{changed},"tags":["new","vip"],"address":{address}}}"#)
    };
    let documents = [("100 B", carts), ("10 KB", versions(102, record)), ("1 MB", versions(10_000, record))];
    let item = |n, changed| format!(r#"{{"id":{n},"text":"item number {n}","count":{changed}}}"#);
    let as_array = |object: String| format!("[{}]", &object[1..object.len() - 1]);
    let arrays = [
        ("an array of 10 KB", versions(230, item)),
        ("100,000 numbers", versions(100_000, |n, changed| (2 * n + changed).to_string())),
    ];
    for (name, versions) in arrays {
        row(&format!("json-merge, {name}"), json, three_way(&versions.map(as_array)), None)?;
    }
    for (size, versions) in &documents {
        let (key, base) = (testing::key(""), testing::base(&versions[0]));
        let [left, right] = [1, 2].map(|side| testing::sibling(side, side, &versions[side as usize]));
        let merge = || JsonMerge::merge(&key, &base, &left, &right);
        assert!(matches!(merge(), Verdict::Keep(_)));
        let name = format!("json-merge, two siblings of {size}");
        row(&name, json, three_way(versions), Some(median_micros(merge)))?;
    }
    let [_, (_, documents), _] = documents;
    let native = median_micros(|| JsonMerge::validate(&testing::key(""), documents[0].as_bytes()));
    let validate = Call::Validate { key: KeyInfo::default(), value: documents[0].clone().into() };
    row("json-merge, validating 10 KB", json, validate, Some(native))?;
    let texts = documents.map(|document| document.replace("},", "},\n"));
    row("text-merge, two siblings of 10 KB", text, three_way(&texts), None)
}

/// Returns a base with `count` members, and two siblings. Each changes one member and removes another.
fn versions(count: usize, member: impl Fn(usize, usize) -> String) -> [String; 3] {
    [None, Some(count / 4), Some(count * 3 / 4)].map(|changed| {
        let kept = (0..count).filter(|n| Some(n + 1) != changed);
        let members: Vec<_> = kept.map(|n| member(n, usize::from(Some(n) == changed))).collect();
        format!("{{{}}}", members.join(","))
    })
}

fn sibling(actor: u64, value: String) -> Sibling {
    let content = Some(Bytes::from(value));
    Sibling { dots: vec![(actor, 1)], millis: actor, logical: 0, content, content_type: None }
}

fn three_way(versions: &[String; 3]) -> Call {
    let [base, left, right] = versions.clone();
    let base = Base::Value { value: base.into(), content_type: None };
    Call::ThreeWay { key: KeyInfo::default(), base, left: sibling(1, left), right: sibling(2, right) }
}

fn median_micros<T>(work: impl Fn() -> T) -> f64 {
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < DURATION {
        let started = Instant::now();
        black_box(work());
        times.push(started.elapsed());
    }
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}
