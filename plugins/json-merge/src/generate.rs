//! Generates documents for the law checker. They share few names and values, so that they often conflict.

use merganser_plugin_sdk::testing::Choices;

const NAMES: [&[&str]; 5] = [&["a"], &["b"], &["tags"], &["items"], &["é", r"\u00e9"]];
const SCALARS: [&str; 10] =
    ["0", "1", "1.0", "-2.5e3", "true", "null", r#""""#, r#""x""#, r#""\u0078""#, r#""y""#];

pub(crate) fn document(seed: &[u8]) -> String {
    let mut choices = Choices::new(seed);
    if choices.below(16) == 0 { value(&mut choices, 1) } else { object(&mut choices, 0) }
}

fn object(choices: &mut Choices, depth: u32) -> String {
    let mut members = Vec::new();
    for spellings in NAMES {
        if choices.below(2) == 0 {
            let member = format!(r#""{}":{}"#, choices.pick(spellings), value(choices, depth + 1));
            members.insert(choices.below(members.len() as u64 + 1) as usize, member);
        }
    }
    format!("{{{}}}", members.join(if choices.below(3) > 0 { "," } else { ", " }))
}

fn value(choices: &mut Choices, depth: u32) -> String {
    let elements: Vec<String> = match choices.below(6) {
        0 | 1 if depth < 3 => return object(choices, depth),
        2 => (0..choices.below(4)).map(|_| choices.pick(&SCALARS).to_string()).collect(),
        3 => (choices.below(3)..3)
            .map(|id| format!(r#"{{"id":{id},"a":{}}}"#, choices.pick(&SCALARS)))
            .collect(),
        _ => return choices.pick(&SCALARS).to_string(),
    };
    format!("[{}]", elements.join(","))
}
