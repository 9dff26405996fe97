use merganser_plugin_sdk::laws;
use merganser_plugin_sdk::testing::{base, key, sibling, tombstone};

use super::*;
use crate::text::LINES_MAX;

/// Merges in both orders, and returns the answer as text. A side that is `deleted` is a tombstone.
fn merge(overlap: &str, base: Base, earlier: &str, later: &str) -> String {
    let side = |n, value: &str| if value == "deleted" { tombstone(n, n) } else { sibling(n, n, value) };
    let key = KeyInfo { config: format!(r#"{{"overlap":"{overlap}"}}"#).into(), ..key("k") };
    let verdict = TextMerge::merge(&key, &base, &side(1, earlier), &side(2, later));
    assert_eq!(verdict, TextMerge::merge(&key, &base, &side(2, later), &side(1, earlier)));
    match verdict {
        Verdict::Keep(kept) => String::from_utf8(kept.value).unwrap(),
        Verdict::Delete => "deleted".into(),
        Verdict::Unresolved(reason) => reason,
    }
}

/// Returns a text with one line for each letter.
fn lines(letters: &str) -> String {
    letters.chars().flat_map(|letter| [letter, '\n']).collect()
}

#[test]
fn edits_of_different_lines_all_apply() {
    for [old, earlier, later, result] in [
        ["abc", "ac", "abC", "aC"],
        ["abcde", "Abcde", "abcdEf", "AbcdEf"],
        ["ab", "axb", "aB", "axB"],
        ["ab", "aB", "abx", "aBx"],
        ["ab", "xab", "aby", "xaby"],
        ["abc", "aXc", "aXcd", "aXcd"],
        ["aaabc", "aabc", "aabC", "aabC"],
        ["ab", "a", "b", ""],
    ] {
        assert_eq!(merge("unresolved", base(lines(old)), &lines(earlier), &lines(later)), lines(result));
    }
}

#[test]
fn overlapping_edits_follow_the_configuration() {
    for ([old, earlier, later], line, latest, both) in [
        (["abcde", "aXcdE", "aYcde"], 2, "aYcdE", "aXYcdE"),
        (["ab", "axb", "ayb"], 2, "ayb", "axyb"),
        (["abc", "aBc", "ac"], 2, "ac", "aBc"),
        (["abcd", "abxcd", "ad"], 2, "ad", "abxcd"),
        (["ab", "apxqb", "apyqb"], 2, "apyqb", "apxyqb"),
        (["ab", "axb", "Axb"], 1, "Axb", "aAxb"),
        (["", "x", "y"], 1, "y", "xy"),
    ] {
        let merged = |overlap| merge(overlap, base(lines(old)), &lines(earlier), &lines(later));
        assert_eq!(merged("unresolved"), format!("both sides changed the text at line {line} of the base"));
        assert_eq!([merged("latest"), merged("both")], [lines(latest), lines(both)], "{old}");
    }
}

#[test]
fn line_endings_and_the_byte_order_mark_conflict_with_no_edit() {
    for [old, earlier, later, result] in [
        ["a\r\nb\r\n", "A\r\nb\r\n", "a\r\nb\r\nc\r\n", "A\r\nb\r\nc\r\n"],
        ["a\nb\n", "\u{feff}a\r\nB\r\n", "A\nb\nc\n", "\u{feff}A\r\nB\r\nc\r\n"],
        ["a\r\nb\nc\r\n", "A\r\nb\nc\r\n", "a\r\nb\nC\r\n", "A\r\nb\nC\r\n"],
        ["a\nb", "A\nb", "a\nb\nc", "A\nb\nc"],
        ["a\r\nb", "a\r\nB", "a\r\nb\r\nc", "a\r\nB\r\nc"],
        ["a\nb", "a\nb\n", "a\nB", "a\nB\n"],
        ["a\nb\n", "A\nb", "a\nb\n\n", "A\nb\n\n"],
    ] {
        assert_eq!(merge("unresolved", base(old), earlier, later), result);
    }
}

#[test]
fn deletes_and_missing_bases() {
    assert_eq!(merge("unresolved", base("a"), "deleted", "a"), "deleted");
    assert_eq!(merge("unresolved", Base::None, "a", "deleted"), "a");
    assert!(merge("unresolved", base("a"), "b", "deleted").ends_with("the other deleted it"));
    assert_eq!(merge("latest", base("a"), "b", "deleted"), "deleted");
    assert_eq!(merge("both", base("a"), "b", "deleted"), "b");
    assert_eq!(merge("both", Base::None, "a", "b"), "a\nb");
    for later in ["b", "deleted"] {
        assert!(merge("latest", Base::Lost, "a", later).contains("ancestor is lost"));
    }
}

#[test]
fn binary_values_bad_configurations_and_excess_are_named() {
    assert!(TextMerge::validate(&key("k"), b"\xff\xfea\0").unwrap_err().message.contains("UTF-16"));
    assert_eq!(TextMerge::validate(&key("k"), b"caf\xe9"), Ok(()));
    for config in ["both", r#"{"overlap":"all"}"#, r#"{"overlap":1}"#, r#"{"lost":"union"}"#] {
        let rejection = TextMerge::validate(&KeyInfo { config: config.into(), ..key("k") }, b"").unwrap_err();
        assert!(rejection.message.contains(r#"is invalid: expected {"overlap""#), "{config}");
    }
    assert!(merge("both", base("a"), "b", &"\n".repeat(LINES_MAX + 1)).contains("more than 20000 lines"));
    let half = |letter: &str| letter.repeat(VALUE_BYTES_MAX / 2);
    assert!(merge("both", Base::None, &half("a"), &half("b")).ends_with("the limit is 1048576"));
}

#[test]
fn random_edits_lose_no_added_line_and_restore_no_line_that_both_removed() {
    let mut choices = Choices::new(&[]);
    for case in 0..1000u32 {
        let old = "abcdefgh";
        let [earlier, later] = ["012", "789"].map(|added| {
            let mut text: Vec<char> = old.chars().filter(|_| choices.below(5) > 0).collect();
            for line in added.chars().take(choices.below(4) as usize) {
                text.insert(choices.below(text.len() as u64 + 1) as usize, line);
            }
            String::from_iter(text)
        });
        let merged = |overlap| merge(overlap, base(lines(old)), &lines(&earlier), &lines(&later));
        let (both, strict) = (merged("both"), merged("unresolved"));
        for line in old.chars().chain("012789".chars()) {
            let sides = usize::from(earlier.contains(line)) + usize::from(later.contains(line));
            let is_kept = sides == if old.contains(line) { 2 } else { 1 };
            assert!(if is_kept { both.contains(line) } else { sides > 0 || !both.contains(line) }, "{case}");
            if !strict.starts_with("both sides") {
                assert_eq!(strict.matches(line).count(), usize::from(is_kept), "{earlier} {later}");
            }
        }
    }
}

#[test]
fn laws_hold_for_generated_texts() {
    let texts: Vec<_> = (0..10).filter_map(|seed| TextMerge::generate(&[seed])).collect();
    assert_eq!(laws::three_way::<TextMerge>(&texts.iter().map(Vec::as_slice).collect::<Vec<_>>()), Ok(()));
}

#[test]
fn overlaps_are_reported() {
    for [overlap, old, earlier, later, discarded, coincided] in [
        ["unresolved", "abc", "Abc", "abC", "", ""],
        ["unresolved", "abc", "aXc", "aXcd", "", "line 2"],
        ["unresolved", "abc", "bc", "bcd", "", "line 1"],
        ["latest", "abc", "aXc", "aYc", "line 2", ""],
        ["both", "a", "ax", "ay", "", ""],
        ["both", "a", "axy", "ax", "", "line 2"],
        ["both", "abc", "aXc", "aYc", "", "line 2"],
        ["both", "abcd", "aXd", "abYd", "line 2", ""],
    ] {
        merge(overlap, base(lines(old)), &lines(earlier), &lines(later));
        let report = Report::take().unwrap();
        assert_eq!(report.discarded.join(","), discarded, "{earlier} {later}");
        assert_eq!(report.coincided.join(","), coincided, "{earlier} {later}");
    }
    merge("unresolved", base("5"), "6", "6");
    assert_eq!(Report::take().unwrap().coincided, [""]);
    merge("latest", base("5"), "6", "deleted");
    assert_eq!(Report::take().unwrap().discarded, [""]);
}
