use merganser_plugin_sdk::laws;
use merganser_plugin_sdk::testing::{base, key, sibling, tombstone};

use super::*;
use crate::text::LINES_MAX;

/// Merges in both orders, and returns the answer as text. A side that is `deleted` is a tombstone.
pub(crate) fn merge(overlap: &str, base: Base, earlier: &str, later: &str) -> String {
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
fn edits_that_are_apart_all_apply() {
    for [old, earlier, later, result] in [
        ["abcd", "acd", "abcD", "acD"],
        ["abcde", "Abcde", "abcdEf", "AbcdEf"],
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
        (["abc", "ac", "abC"], 2, "abC", "acbC"),
        (["ab", "axb", "ayb"], 2, "ayb", "axyb"),
        (["abc", "aBc", "ac"], 2, "ac", "aBc"),
        (["abcd", "abxcd", "ad"], 2, "ad", "abxcd"),
        (["ab", "apxqb", "apyqb"], 2, "apyqb", "apxyqb"),
        (["ab", "axb", "Axb"], 1, "Axb", "aAxb"),
        (["ab", "axb", "aB"], 2, "aB", "axbB"),
        (["ab", "aB", "abx"], 2, "abx", "aBbx"),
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
        ["a\nb\nc\n", "\u{feff}a\r\nB\r\nc\r\n", "a\nb\nc\nd\n", "\u{feff}a\r\nB\r\nc\r\nd\r\n"],
        ["a\r\nb\nc\r\n", "A\r\nb\nc\r\n", "a\r\nb\nC\r\n", "A\r\nb\nC\r\n"],
        ["a\nb", "A\nb", "a\nb\nc", "A\nb\nc"],
        ["a\r\nb", "A\r\nb", "a\r\nb\r\nc", "A\r\nb\r\nc"],
        ["a\nb", "a\nb\n", "a\nB", "a\nB\n"],
        ["a\nb\n", "A\nb", "a\nb\n\n", "A\nb\n\n"],
    ] {
        assert_eq!(merge("unresolved", base(old), earlier, later), result);
    }
}

/// Asserts the result of a merge and whether it coincided, whichever side is the later one. `None` is an overlap.
#[track_caller]
fn assert_merges([old, one, other]: [&str; 3], expected: Option<(&str, bool)>) {
    for (earlier, later) in [(one, other), (other, one)] {
        let merged = merge("unresolved", base(old), earlier, later);
        let Report { discarded, coincided } = Report::take().unwrap();
        let answer = (!merged.starts_with("both sides")).then_some((&merged[..], !coincided.is_empty()));
        assert_eq!((answer, discarded), (expected, vec![]), "{old:?} {earlier:?} {later:?}");
    }
}

/// Asserts that a merge is reported as a guess at this line of the base.
#[track_caller]
fn assert_guesses([old, earlier, later, result]: [&str; 4], line: usize) {
    assert_eq!(merge("unresolved", base(old), earlier, later), result);
    assert_eq!(Report::take().unwrap().discarded, [format!("line {line}")], "{result:?}");
}

#[test]
fn a_line_under_another_heading_is_reported() {
    // In the base, `@` stands for the first text. One side puts the second there, and the other adds a line at `+`.
    for (text, [old, new], added, line) in [
        ("@\n\n- one\n+", ["## Unreleased", "## 1.1"], "- two\n", 4),
        ("@\n### Fixed\n- one\n+", ["## Unreleased", "## 1.1"], "- two\n", 4),
        ("## Unreleased\n@\n- one\n+", ["", "\n## 1.1\n"], "- two\n", 4),
        ("## 1.1\nnew\n@old\n+", ["## 1.0\n", ""], "older\n", 5),
        ("@\n=====\nIt is faster.\n+", ["Next", "1.1"], "It is smaller.\n", 4),
        ("@\n* one\n+", ["Unreleased", "1.1"], "* two\n", 3),
        ("@\nport=80\n+", ["[dev]", "[prod]"], "debug=on\n", 3),
        ("- name: ada\n@  age: 7\n+", ["- name: ben\n", ""], "  admin: true\n", 4),
        ("@\n  age: 7\n+", ["- name: ben", "- name: cy"], "  admin: true\n", 3),
    ] {
        let texts = [(old, ""), (new, ""), (old, added), (new, added)];
        let [old, one, other, result] = texts.map(|(at, plus)| text.replace('@', at).replace('+', plus));
        assert_guesses([&old, &one, &other, &result], line);
        assert_guesses([&old, &other, &one, &result], line);
    }
    assert_guesses(["## Next\n\nold\n", "## 1.1\n\nold\n", "## Next\n\nnew\n", "## 1.1\n\nnew\n"], 3);
}

#[test]
fn a_heading_concerns_only_the_new_lines_of_its_section() {
    for [old, one, other, result] in [
        ["# A\na\n# B\nb\n", "# C\na\n# B\nb\n", "# A\na\n# B\nb\nx\n", "# C\na\n# B\nb\nx\n"],
        ["# A\na\nb\n", "# C\na\nb\n", "# A\na\n", "# C\na\n"],
        // Nothing marks the first line as a heading. The second text is a plain list with the same edits.
        ["Next\none\n", "1.1\none\n", "Next\none\ntwo\n", "1.1\none\ntwo\n"],
        ["milk\none\n", "tea\none\n", "milk\none\ntwo\n", "tea\none\ntwo\n"],
    ] {
        assert_merges([old, one, other], Some((result, false)));
    }
}

#[test]
fn a_block_is_no_part_of_the_paragraph_above() {
    let text = |end: &str, block: &str| format!("ada:\n  age: 7\n{end}\n{block}cy:\n  age: 9\n");
    let (user, ben) = ("  admin: false\n", "ben:\n  admin: false\n\n");
    for end in ["", "  admin: true\n", "  admin: false\n  team: red\n"] {
        assert_merges([&text(user, ""), &text(end, ""), &text(user, ben)], Some((&text(end, ben), false)));
    }
    assert_merges([&text("", ben), &text(user, ben), &text("", "")], Some((&text(user, ""), false)));

    // These lines stand under Ada, or may do so.
    for block in ["  roles:\n    admin: true\n\n", "  admin: true\n\n"] {
        assert_merges([&text("", ""), "\ncy:\n  age: 9\n", &text("", block)], None);
    }
}

#[test]
fn a_block_that_touches_another_edit_is_reported() {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| format!("{name}:\n  on: true\n"));
    let guesses = |texts: [&[&str]; 4], line| {
        assert_guesses(texts.map(|blocks| blocks.join("\n")).each_ref().map(String::as_str), line);
    };
    guesses([&[&a, &d], &[&a, &b, &d], &[&a, &c, &d], &[&a, &b, &c, &d]], 4);
    guesses([&[&a], &[&a, &c], &[&a, &b], &[&a, &c, &b]], 3);
    guesses([&[&a, &b, &d], &[&a, &d], &[&a, &b, &c, &d], &[&a, &c, &d]], 7);

    // Both sides added one block.
    let text = |middle: &str| format!("{a}\n{middle}\n{d}");
    for other in [format!("\n{b}\n"), format!("{b}  port: 80\n\n"), format!("{c}\n{b}")] {
        assert_merges([&text(""), &text(&format!("{b}\n")), &text(&other)], None);
    }
    // A block does not come between a new line and the block that it leads.
    let (public, added) = (format!("{a}\n\n@public\n{d}"), text(&format!("\n{b}\n")));
    assert!(merge("unresolved", base(text("")), &public, &added).starts_with("both sides"));
    assert_guesses([&text(""), &added, &public, &format!("{a}\n\n{b}\n\n@public\n{d}")], 5);
}

#[test]
fn an_insertion_overlaps_an_edit_of_its_neighbor() {
    let users = "- name: ada\n- name: ben\n";
    let promoted = "- name: ada\n- name: ben\n  admin: true\n";
    for texts in [
        [users, "- name: ada\n", promoted],
        [users, "- name: ada\n- name: cy\n", promoted],
        ["a()\nb()\n", "b()\n", "@public\na()\nb()\n"],
        // The insertion is part of a replacement, or takes the place of another line.
        ["ada\nben\ncy\n", "ada\ncy\n", "ada\nben\nand his dog\nCy\n"],
        ["- ada\n- ben\n- cy\n", "- ada\n- cy\n", "- ada\n- ben\n  admin\n"],
        // The neighbor is there, but may be another copy.
        ["- ada\n  dev\n", "- ada\n  dev\n- ben\n  dev\n", "- ada\n  dev\n  admin\n"],
        ["- ada\n  dev\n- ben\n  dev\n", "- ada\n  dev\n", "- ada\n  dev\n- ben\n  dev\n  admin\n"],
        // A blank line does not part a paragraph from its heading.
        ["## Next\n\n## 1.0\n", "## 1.1\n\n## 1.0\n", "## Next\n\n- fix\n\n## 1.0\n"],
        ["ada\n\nben\n\n", "ada\n\n", "ada\n\nben\n\nadmin\n"],
        ["## Ada\n## Ben\n\n## Cy\n", "## Ada\n\n## Cy\n", "## Ada\n## Ben\n\n### Admin\n\n## Cy\n"],
        ["## Next\n\n## 1.0\n", "## 1.1\n\n## 1.0\n", "## Next\n\n### Fixed\n- crash\n\n## 1.0\n"],
        [
            "Host a\nUser x\nHost b\nUser y\n\nHost c\n",
            "Host a\nUser x\n\nHost c\n",
            "Host a\nUser x\nHost b\nUser y\n\nForwardAgent yes\n\nHost c\n",
        ],
        // Only Markdown's rules tell this harmless case from the renamed heading above.
        ["## A\n\nold\n\n## C\n", "## A\n\nnew\n\n## C\n", "## A\n\nold\n\n## B\n\n## C\n"],
        // The insertion may belong to what follows it.
        ["@test\na()\n@test\nb()\n", "@test\nb()\n", "@skip\n@test\na()\n@test\nb()\n"],
        // The other side's insertion may come between it and its heading.
        ["## Ada\n\n## Cy\n", "## Ada\n## Ben\n\n## Cy\n", "## Ada\n\n### Admin\n\n## Cy\n"],
    ] {
        assert_merges(texts, None);
    }
    for overlap in ["latest", "both"] {
        assert_eq!(merge(overlap, base(users), "- name: ada\n", promoted), promoted);
        assert_eq!(Report::take().unwrap().discarded, ["line 2"]);
    }
}

#[test]
fn a_change_overlaps_an_edit_of_its_neighbor() {
    let users = "- name: ada\n- name: ben\n  admin: false\n";
    let promoted = "- name: ada\n- name: ben\n  admin: true\n";
    for texts in [
        [users, "- name: ada\n  admin: false\n", promoted],
        [users, "- name: ada\n- name: cy\n  admin: false\n", promoted],
        ["@private\na()\nb()\n", "@private\nb()\n", "@public\na()\nb()\n"],
        // The edits are neighbors once the line that both sides removed is gone.
        ["ada\nben\nage 7\nuser\n", "ada\nuser\n", "ada\nben\nadmin\n"],
    ] {
        assert_merges(texts, None);
    }
}

#[test]
fn repeated_lines_may_have_moved_with_a_unique_one() {
    let section = |name: &str, debug: &str| format!("[{name}]\nssl=on\ndebug={debug}\nport=80\n");
    let (dev, prod, debugged) = (section("dev", "off"), section("prod", "off"), section("dev", "on"));
    for gap in ["\n", ""] {
        let texts = [[&dev, &prod], [&prod, &dev], [&debugged, &prod]];
        assert_merges(
            texts.map(|[one, other]| format!("{one}{gap}{other}")).each_ref().map(|it| &it[..]),
            None,
        );
    }
    // The unique line ends its record.
    assert_merges(["xyzAxyzB", "xyzBxyzA", "xYzAxyzB"].map(lines).each_ref().map(String::as_str), None);
    // A unique line that stayed limits the move.
    let [old, one, other, result] = ["AxyBxyCxy", "BxyAxyCxy", "AxyBxyCxY", "BxyAxyCxY"].map(lines);
    assert_merges([&old, &one, &other], Some((&result, false)));
}

#[test]
fn one_kept_line_parts_edits_and_removals_need_none() {
    for [old, one, other, result] in [
        ["a\nb\nc\n", "b\nc\n", "a\nb\nx\nc\n", "b\nx\nc\n"],
        ["one\n\ntwo\n", "One\n\ntwo\n", "one\n\nTwo\n", "One\n\nTwo\n"],
        ["a\nb\nc\nd\n", "a\nc\nd\n", "a\nb\nd\n", "a\nd\n"],
        ["a\nm\nm\nb\n", "a\nm\nb\n", "m\nm\n", "m\n"],
    ] {
        assert_merges([old, one, other], Some((result, false)));
    }
}

#[test]
fn an_equal_removal_among_repeated_lines_applies_once() {
    let list = ["Shopping\nmilk\nmilk\ntea\n", "Shopping\nmilk\ntea\n", "Groceries\nmilk\ntea\n"];
    assert_merges(list, Some(("Groceries\nmilk\ntea\n", true)));
    assert_merges(["a\n\n\nb\n", "A\n\nb\n", "a\n\nB\n"], Some(("A\n\nB\n", true)));
    for [old, one, other, result] in [
        ["smmt", "Smt", "smT", "SmT"],
        ["smmmt", "mmt", "smmt", "mmt"],
        ["sxyxyt", "Sxyt", "sxyt", "Sxyt"],
        ["abcd", "ad", "ab", "a"],
        ["abc", "AXc", "aXC", "AXC"],
    ] {
        assert_merges([&lines(old), &lines(one), &lines(other)], Some((&lines(result), true)));
    }
}

#[test]
fn edits_with_two_outcomes_overlap() {
    for texts in [
        // The sides may or may not mean the same copy.
        ["smmmt", "smt", "smmt"],
        ["smmt", "sXmt", "smt"],
        ["smmt", "sXmt", "smYt"],
        // Two slots of a rota changed, or one line moved.
        ["1011", "1101", "1010"],
        // One side moved the line that the other removed.
        ["abcd", "bcda", "bcd"],
    ] {
        assert_merges(texts.map(lines).each_ref().map(String::as_str), None);
    }
}

#[test]
fn both_keeps_appends_that_repeat_the_last_line() {
    assert_eq!(merge("both", base(lines("ax")), &lines("axyx"), &lines("axz")), lines("axyxz"));
    assert_eq!(Report::take(), Some(Report::empty()));
}

#[test]
fn mixed_line_endings_are_data() {
    for [old, one, other, result] in [
        ["1,\"x\ny\"\r\n2,b\r\n", "2,b\r\n", "1,\"x\ny\"\r\n2,b\r\n3,\"p\nq\"\r\n", "2,b\r\n3,\"p\nq\"\r\n"],
        ["a\nb\nc\n", "a\r\nb\nc\n", "a\nb\nC\n", "a\r\nb\nC\n"],
        ["a\r\nb\nc\n", "a\nb\nc\n", "a\r\nb\nc\nd\r\n", "a\nb\nc\nd\r\n"],
        ["a\r\nb\r\n", "A\r\nb\r\n", "a\r\nb\r\n\"p\nq\"\r\n", "A\r\nb\r\n\"p\nq\"\r\n"],
    ] {
        assert_merges([old, one, other], Some((result, false)));
    }
    assert_merges(["a\nb\n", "a\nb\nx\r\ny\n", "a\nb\nx\ny\n"], None);
    assert_merges(["a", "x\r\na", "a\ny"], None);
    assert_merges(["a\nb\n", "a\r\nb\r\n", "a\nb\nx\r\ny\n"], None);
}

#[test]
fn long_texts_merge_despite_many_edits_and_large_moves() {
    // Each record is a line of its own and `ends` repeated ones.
    let text = |title: &str, ends: usize| {
        let records = (0..3_000).map(|n| format!("{n}\n{}", "end\n".repeat(ends)));
        format!("{title}\n{}", String::from_iter(records))
    };
    assert_merges([&text("old", 2), &text("old", 1), &text("new", 2)], Some((&text("new", 1), false)));

    let (old, new) = (text("old", 1), text("new", 1));
    let moved = |text: &str| {
        let [start, middle, end] = ["\n100\n", "\n900\n", "\n2900\n"].map(|line| text.find(line).unwrap());
        [&text[..start], &text[middle..end], &text[start..middle], &text[end..]].concat()
    };
    let edited = |text: &str| text.replace("\n2000\n", "\nedited\n");
    assert_merges([&old, &moved(&old), &edited(&new)], Some((&moved(&edited(&new)), false)));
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
