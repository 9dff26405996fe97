//! Sanitizes untrusted text, so that it cannot control a terminal or forge log lines.

/// The replacement for unsafe characters.
const REPLACEMENT: char = '\u{FFFD}';

/// Returns `text` truncated to `bytes_max` bytes at a character boundary, without characters that move the
/// cursor, end a line or change the text direction. Line feeds and tabs become spaces, and the others become
/// `U+FFFD`.
pub fn printable(text: &str, bytes_max: usize) -> String {
    let mut shown = String::with_capacity(text.len().min(bytes_max));
    for character in text.chars() {
        let character = match character {
            '\n' | '\t' => ' ',
            character if is_unsafe(character) => REPLACEMENT,
            character => character,
        };
        if shown.len() + character.len_utf8() > bytes_max {
            break;
        }
        shown.push(character);
    }
    shown
}

/// Returns whether `character` is a control character (C0, DEL, C1), a line or paragraph separator, or one
/// that reorders, joins or hides text.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61C}'
                | '\u{200B}'..='\u{200F}'
                | '\u{2028}'..='\u{202E}'
                | '\u{2060}'..='\u{206F}'
                | '\u{FEFF}'
                | '\u{FFF9}'..='\u{FFFB}'
                | '\u{E0000}'..='\u{E007F}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        let forged = "a\x1b[2J\n2026-01-01 ERROR gone\r\u{9b}31m\u{202e}\u{2066}\u{7f}é漢";
        let shown = printable(forged, 1_000);
        assert_eq!(shown, "a\u{FFFD}[2J 2026-01-01 ERROR gone\u{FFFD}\u{FFFD}31m\u{FFFD}\u{FFFD}\u{FFFD}é漢");
        assert!(!shown.chars().any(is_unsafe));
    }

    #[test]
    fn truncates_at_a_character_boundary() {
        assert_eq!(printable("né", 2), "n");
        assert_eq!(printable("né", 3), "né");
        // The replacement character takes three bytes.
        assert_eq!(printable("\x1b\x1b", 5), "\u{FFFD}");
    }
}
