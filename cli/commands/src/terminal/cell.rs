//! Measures, pads and cuts text by its width on a terminal.
//!
//! A Chinese character or an emoji has the width 2, and a combining mark has the width 0. A control
//! character has the width of its escape, such as `\n`.

use std::borrow::Cow;

use unicode_width::UnicodeWidthStr;

/// Escapes the control characters in `text`. They would break a row, or command the terminal.
pub(super) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    text.chars().map(|c| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() }).collect()
}

/// Returns the width of `text` in a table.
pub(crate) fn width(text: &str) -> usize {
    escaped(text).width()
}

/// Appends spaces to `text` until it has the width `width_min`. `format!` would count characters.
pub(crate) fn padded(text: &str, width_min: usize) -> String {
    format!("{}{}", escaped(text), " ".repeat(width_min.saturating_sub(width(text))))
}

/// Cuts a text that is wider than `width_max`, and marks the cut with an ellipsis.
pub(super) fn cut(text: &str, width_max: usize) -> String {
    if width(text) <= width_max {
        return text.to_owned();
    }
    // Measure whole prefixes, because several characters can join into one emoji.
    let prefixes: Vec<&str> = text.char_indices().map(|(at, _)| &text[..at]).collect();
    let fitting = prefixes.partition_point(|prefix| width(prefix) < width_max);
    format!("{}…", prefixes[fitting.saturating_sub(1)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three emoji that a terminal joins into one.
    const FAMILY: &str = "👨\u{200d}👩\u{200d}👧";

    #[test]
    fn text_is_padded_to_its_width_on_the_terminal() {
        assert_eq!(padded("订单", 6), "订单  ");
        assert_eq!(padded("e\u{301}", 3), "e\u{301}  ");
        assert_eq!(padded(FAMILY, 3), format!("{FAMILY} "));
        assert_eq!(padded("a\n", 4), "a\\n ");
        assert_eq!(padded("订单", 3), "订单");
    }

    #[test]
    fn a_cut_splits_no_wide_character_and_drops_no_mark() {
        assert_eq!(cut("订单已付", 8), "订单已付");
        assert_eq!(cut("订单已付", 7), "订单已…");
        assert_eq!(cut("订单已付", 6), "订单…");
        assert_eq!(cut(&"e\u{301}".repeat(4), 3), "e\u{301}e\u{301}…");
        assert_eq!(cut(&FAMILY.repeat(3), 4), format!("{FAMILY}…"));
        assert_eq!(cut("a\x1b[2J", 5), "a…");
    }
}
