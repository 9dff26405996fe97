//! Recognizes the cells that a spreadsheet could run as formulas.
//!
//! CSV cannot mark a cell as text, so a cell such as `=A1` is either changed or run. The export changes it by default,
//! because the values may come from anyone. Escaping every leading `-` would turn negative numbers into text. The
//! import never removes the added apostrophe, because it cannot tell one from data.

/// Excel begins a formula with each of these. The full-width forms are for East Asian locales.
const STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// What a formatted number has besides digits. None of these can form a name, a reference or a call.
const NUMBER_MARKS: &str = ".,%$€£¥ \u{a0}\u{202f}";

pub(super) fn could_run(cell: &str) -> bool {
    // A spreadsheet may drop these characters before it looks at the cell.
    let cell =
        cell.trim_matches(|c: char| c.is_whitespace() || c.is_control() || c == merganser_server::text::MARK);
    let Some(rest) = cell.strip_prefix(STARTS) else { return false };
    if cell.starts_with(['+', '-']) {
        // Placeholders such as `-`, `--` and `+/-` have no operand.
        return !(is_number(rest) || rest.chars().all(|c| "+-/".contains(c)));
    }
    !rest.is_empty()
}

fn is_number(text: &str) -> bool {
    if text.contains(['e', 'E']) {
        // This tells `1E5` from the reference `E5`.
        return text.replace(',', ".").parse::<f64>().is_ok();
    }
    text.chars().all(|c| c.is_ascii_digit() || NUMBER_MARKS.contains(c))
}
