//! Turns help texts into Markdown that GitHub and the site show alike.

const COLUMNS_MAX: usize = 120;

pub(super) fn code(text: &str) -> String {
    format!("`{text}`")
}

/// A link to a heading of the same page.
pub(super) fn link(text: &str, heading: &str) -> String {
    format!("[{text}](#{})", heading.to_lowercase().replace(' ', "-"))
}

/// Escapes plain text. The site's Markdown has no backslash escape for angle brackets.
fn escaped(text: &str) -> String {
    let escape = |letter| match letter {
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        '&' => "&amp;".to_owned(),
        '*' | '[' | ']' | '\\' => format!("\\{letter}"),
        _ => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Sets a word as code if it is an option, a key, a variable or an address.
fn marked(word: &str) -> String {
    let core = word.trim_start_matches('(').trim_end_matches(['.', ',', ';', ':', ')']);
    let is_option = core.strip_prefix("--").is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    match word.split_once(core) {
        Some((before, after)) if is_option || core.contains('_') || core.contains("://") => {
            format!("{before}{}{after}", code(core))
        }
        _ => escaped(word),
    }
}

/// Converts a paragraph of a help text to one line of whole sentences.
pub(super) fn sentences(help: &str) -> String {
    let mut text = Vec::from_iter(help.split_whitespace()).join(" ");
    // Some help texts imitate the notes that clap adds.
    for (note, label) in [(" [default: ", "Default"), (" [env: ", "Variable")] {
        while let Some((before, (value, after))) =
            text.split_once(note).and_then(|(before, rest)| Some((before, rest.split_once(']')?)))
        {
            text = format!("{}. {label}: {value}{after}", before.trim_end_matches('.'));
        }
    }
    if text.is_empty() {
        return text;
    }
    let convert = |(n, part): (usize, &str)| {
        if n % 2 == 1 { code(part) } else { Vec::from_iter(part.split(' ').map(marked)).join(" ") }
    };
    format!("{}.", String::from_iter(text.trim_end_matches('.').split('`').enumerate().map(convert)))
}

/// Wraps a line of Markdown. No line ends inside code or a link.
pub(super) fn paragraph(line: &str) -> String {
    let mut lines = vec![String::new()];
    let mut piece = String::new();
    for word in line.split_inclusive(' ') {
        piece += word;
        if piece.matches('`').count() % 2 == 1 || piece.matches('[').count() > piece.matches(']').count() {
            continue;
        }
        match lines.last_mut() {
            Some(last) if last.chars().count() + piece.trim_end().chars().count() <= COLUMNS_MAX => *last += &piece,
            _ => lines.push(piece.clone()),
        }
        piece.clear();
    }
    assert!(piece.is_empty(), "a backtick or a bracket is not closed: {line}");
    String::from_iter(lines.iter().map(|line| format!("{}\n", line.trim_end()))) + "\n"
}

/// Escapes the bars of a table cell. In code, the site would show the backslash that GitHub needs.
fn cell(text: &str) -> String {
    let convert = |(n, part): (usize, &str)| match (n % 2 == 1, part.contains('|')) {
        (true, true) => format!("<code>{}</code>", escaped(part).replace('|', "&#124;")),
        (true, false) => code(part),
        (false, _) => part.replace('|', "\\|"),
    };
    text.split('`').enumerate().map(convert).collect()
}

/// A table of things and their meanings, or nothing if there are no rows.
pub(super) fn table(thing: &str, rows: impl IntoIterator<Item = [String; 2]>) -> String {
    let rows = String::from_iter(rows.into_iter().map(|[a, b]| format!("| {} | {} |\n", cell(&a), cell(&b))));
    if rows.is_empty() { rows } else { format!("| {thing} | Meaning |\n|---|---|\n{rows}\n") }
}

#[test]
fn a_help_text_becomes_neither_html_nor_emphasis() {
    assert_eq!(
        sentences("With --all,\nread <DIR> or `<X>` (see a_key), * and * [default: all] [env: A_B]"),
        "With `--all`, read &lt;DIR&gt; or `<X>` (see `a_key`), \\* and \\*. Default: all. Variable: `A_B`."
    );
    assert_eq!(cell("`<A|B>` or `c` || d"), "<code>&lt;A&#124;B&gt;</code> or `c` \\|\\| d");
}
