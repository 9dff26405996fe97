//! Splits a text into lines, and joins the merged lines again.
//!
//! The byte order mark, the kind of line ending and the last newline are merged as three properties of the whole
//! text, so an editor that changes them conflicts with no edit. But if any version mixes both kinds of ending, the
//! endings are data: they are compared as part of their lines, and never converted.

use crate::outline;

/// The most lines that are compared, which bounds the cost of a diff.
pub(crate) const LINES_MAX: usize = 20_000;

pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Lf,
    CrLf,
}

#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    pub(crate) content: &'a [u8],
    /// The content, and the ending too if that is data.
    pub(crate) compared: &'a [u8],
    /// Only the last line may have none.
    ending: Option<Ending>,
    /// What the line stands under in its sibling. Blank lines and those of the base have nothing here.
    pub(crate) section: Option<u64>,
}

impl Line<'_> {
    /// Returns `None` for a blank line.
    pub(crate) fn indent(&self) -> Option<usize> {
        self.content.iter().position(|byte| !byte.is_ascii_whitespace())
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.indent().is_none()
    }
}

impl PartialEq for Line<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.compared == other.compared
    }
}

pub(crate) struct Text<'a> {
    pub(crate) lines: Vec<Line<'a>>,
    has_mark: bool,
}

impl<'a> Text<'a> {
    fn parse(value: &'a [u8]) -> Result<Text<'a>, String> {
        let line = |compared: &'a [u8]| {
            let (content, ending) = match compared {
                [content @ .., b'\r', b'\n'] => (content, Some(Ending::CrLf)),
                [content @ .., b'\n'] => (content, Some(Ending::Lf)),
                content => (content, None),
            };
            Line { content, compared, ending, section: None }
        };
        let unmarked = value.strip_prefix(BYTE_ORDER_MARK);
        let lines = unmarked.unwrap_or(value).split_inclusive(|&byte| byte == b'\n');
        let lines: Vec<_> = lines.take(LINES_MAX + 1).map(line).collect();
        if lines.len() > LINES_MAX {
            return Err(format!("a version has more than {LINES_MAX} lines, which is the limit for a merge"));
        }
        Ok(Text { lines, has_mark: unmarked.is_some() })
    }

    /// Returns the ending of the first line.
    fn ending(&self) -> Option<Ending> {
        self.lines.first()?.ending
    }
}

/// Returns whether the texts have both kinds of ending, other than because a side converted all of the base's.
fn endings_are_data(texts: &[Text<'_>; 3]) -> bool {
    let mixes =
        |text: &Text<'_>| text.lines.iter().any(|line| line.ending.is_some() && line.ending != text.ending());
    let disagree =
        matches!(texts.each_ref().map(Text::ending), [None, Some(one), Some(other)] if one != other);
    disagree || texts.iter().any(mixes)
}

/// Splits the base, the earlier sibling and the later one.
pub(crate) fn read([base, earlier, later]: [&[u8]; 3]) -> Result<[Text<'_>; 3], String> {
    let mut texts = [Text::parse(base)?, Text::parse(earlier)?, Text::parse(later)?];
    if !endings_are_data(&texts) {
        texts.iter_mut().flat_map(|text| &mut text.lines).for_each(|line| line.compared = line.content);
    }
    for Text { lines, .. } in &mut texts[1..] {
        outline::sections(lines).into_iter().zip(lines).for_each(|(section, line)| line.section = section);
    }
    Ok(texts)
}

/// Joins the lines that were merged from these texts: the base, the earlier sibling and the later one.
pub(crate) fn write(lines: &[Line<'_>], texts: &[Text<'_>; 3]) -> Vec<u8> {
    let has_mark = property(texts, |text| Some(text.has_mark)) == Some(true);
    let is_terminated = property(texts, |text| Some(text.lines.last()?.ending.is_some())) != Some(false);
    let usual = property(texts, Text::ending);
    let uniform = usual.filter(|_| !endings_are_data(texts));

    let mut out = if has_mark { BYTE_ORDER_MARK.to_vec() } else { Vec::new() };
    for (index, line) in lines.iter().enumerate() {
        out.extend_from_slice(line.content);
        // Without its newline, an empty last line would vanish.
        if index + 1 < lines.len() || is_terminated || line.content.is_empty() {
            if uniform.or(line.ending).or(usual) == Some(Ending::CrLf) {
                out.push(b'\r');
            }
            out.push(b'\n');
        }
    }
    out
}

/// Merges a property of the texts. One that does not have it, such as an empty text, did not change it.
fn property<'a, T: PartialEq>(texts: &[Text<'a>; 3], of: impl Fn(&Text<'a>) -> Option<T>) -> Option<T> {
    let [base, earlier, later] = texts.each_ref().map(of);
    [later, earlier].into_iter().find(|side| side.is_some() && *side != base).unwrap_or(base)
}
