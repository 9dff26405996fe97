//! Reads the outline that headings, indentation and bullets give a text, whatever its format.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::text::Line;

/// The rank of a line that is no heading, and is not indented. Headings have their level.
const PLAIN: usize = 7;

/// Returns for each line a hash of all the lines that it stands under, or `None` if it is blank.
pub(crate) fn sections(lines: &[Line<'_>]) -> Vec<Option<u64>> {
    let (mut open, mut previous) = (Vec::<(usize, u64)>::new(), None);
    let section = |(at, line): (usize, &Line<'_>)| {
        let rank = rank(line, lines.get(at + 1))?;
        if let Some((above, at)) = previous.replace((rank, at)).filter(|&(above, _)| above < rank) {
            let mut hasher = DefaultHasher::new();
            (open.last().map(|it| it.1), lines[at].content.trim_ascii()).hash(&mut hasher);
            open.push((above, hasher.finish()));
        }
        open.truncate(open.partition_point(|it| it.0 < rank));
        Some(open.last().map_or(0, |it| it.1))
    };
    lines.iter().enumerate().map(section).collect()
}

/// Returns whether a *block* begins here: a paragraph that stands under no line of the one before it. Only a text
/// that indents what belongs together shows that, so one of the two must have a line that is indented further.
pub(crate) fn begins_block(lines: &[Line<'_>], at: usize) -> bool {
    let end = lines[..at].iter().rposition(|line| !line.is_blank()).map_or(0, |last| last + 1);
    if end == at {
        return false;
    }
    let is_filled = |&at: &usize| !lines[at].is_blank();
    let (above, own) = ((0..end).rev().take_while(is_filled), (at..lines.len()).take_while(is_filled));
    let rank = |at: usize| rank(&lines[at], lines.get(at + 1));
    above.clone().all(|other| rank(other) >= rank(at))
        && above.chain(own).any(|other| lines[other].indent() > lines[at].indent())
}

/// A line stands under the last one with a lower rank. A blank line has none.
fn rank(line: &Line<'_>, next: Option<&Line<'_>>) -> Option<usize> {
    let indent = line.indent()?;
    let marks = line.content.iter().take_while(|&&byte| byte == b'#').count();
    let underline = next.map(|next| next.content.trim_ascii_end()).filter(|next| next.len() >= 3);
    let is_underlined = |mark: &u8| underline.is_some_and(|next| next.iter().all(|byte| byte == mark));
    Some(match line.content.trim_ascii() {
        _ if (1..PLAIN).contains(&marks) && line.content.get(marks) == Some(&b' ') => marks,
        [b'-' | b'*' | b'+', b' ', ..] => PLAIN + 2 * indent + 1,
        _ if indent > 0 => PLAIN + 2 * indent,
        [b'[', .., b']'] => 1,
        _ => b"=-~".iter().position(is_underlined).map_or(PLAIN, |level| level + 1),
    })
}
