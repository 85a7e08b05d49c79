//! Human-readable output: lines and tables on standard output. Programs should use `--json`.
//!
//! Logs go to standard error, through `tracing`. A closed pipe is not an error. Any other failed
//! write to standard output fails the command, see [`check_output`].

mod cell;
mod narrow;

use std::fmt::{Display, Write as _};
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::{Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result, bail, ensure};
pub use ledgermq_admin::figures::grouped;

pub(crate) use self::cell::{padded, width};
pub use self::narrow::{Spare, show_narrow, stacked_tables, widen_tables};

/// Buffer for the output while a [`Page`] is being built.
static PAGE: Mutex<Option<String>> = Mutex::new(None);

/// The error of the first failed write to standard output.
static OUTPUT_ERROR: OnceLock<std::io::Error> = OnceLock::new();

/// Escape sequence that clears the screen and moves the cursor to the top left.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Prints a line to standard output. A client's text in the line cannot command the terminal.
pub fn say(line: impl Display) {
    print(&harmless(line));
}

/// Prints a message's body. Only a terminal gets it escaped, because a script needs the exact text.
pub(crate) fn say_body(body: &str) {
    if std::io::stdout().is_terminal() { say(body) } else { print(body) }
}

/// Escapes the control characters in `text`, except line breaks and tabs. The escapes are those of
/// JSON, so that a line of JSON keeps its meaning.
fn harmless(text: impl Display) -> String {
    let mut escaped = String::new();
    for c in text.to_string().chars() {
        if c.is_control() && !matches!(c, '\n' | '\t') {
            write!(escaped, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail");
        } else {
            escaped.push(c);
        }
    }
    escaped
}

fn print(line: &str) {
    match &mut *PAGE.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(page) => writeln!(page, "{line}").expect("writing to a string cannot fail"),
        None => remember_output(writeln!(std::io::stdout().lock(), "{line}")),
    }
}

/// Records a failed write to standard output. The command continues, so that a change does not stop
/// halfway because its output failed.
pub fn remember_output(written: std::io::Result<()>) {
    if let Err(error) = written {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Whether a write to standard output has failed. A command that only prints can then stop.
pub(crate) fn is_output_lost() -> bool {
    OUTPUT_ERROR.get().is_some()
}

/// Fails if output was lost for any reason other than a closed pipe.
pub fn check_output() -> Result<()> {
    remember_output(std::io::stdout().flush());
    match OUTPUT_ERROR.get() {
        Some(error) if error.kind() != ErrorKind::BrokenPipe => {
            bail!("cannot write to standard output: {error}. Any change that the command made stays in effect")
        }
        _ => Ok(()),
    }
}

/// Buffers one screenful of output so that it appears all at once, which avoids flicker. Only one
/// page can be open at a time.
pub(crate) struct Page;

impl Page {
    /// Starts buffering the output.
    pub(crate) fn begin() -> Page {
        *PAGE.lock().unwrap_or_else(PoisonError::into_inner) = Some(String::new());
        Page
    }

    /// Prints the page. On a terminal it replaces the previous page; otherwise it is appended.
    pub(crate) fn show(self) {
        let page = PAGE.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap_or_default();
        let mut stdout = std::io::stdout().lock();
        let clear = if stdout.is_terminal() { CLEAR } else { "" };
        remember_output(write!(stdout, "{clear}{page}").and_then(|()| stdout.flush()));
    }
}

/// Asks the user to confirm an action that is hard to undo, unless `yes` (`--yes`) is set. Fails if
/// it is not confirmed.
pub(crate) fn confirm(what: impl Display, yes: bool) -> Result<()> {
    if yes {
        return Ok(());
    }
    ensure!(std::io::stdin().is_terminal(), "Nothing was changed. Add --yes to {what}");
    let mut stderr = std::io::stderr().lock();
    write!(stderr, "{}? [y/N] ", harmless(what))
        .and_then(|()| stderr.flush())
        .context("cannot print the confirmation prompt")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("cannot read the answer to the confirmation prompt")?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "not confirmed; nothing was changed");
    Ok(())
}

/// Like [`confirm`], but asks only a person. Scripts were written before such a question, and must
/// neither fail nor hang at it.
pub(crate) fn confirm_if_attended(what: impl Display) -> Result<()> {
    confirm(what, !is_attended())
}

/// Whether a person can see a question and answer it.
pub(crate) fn is_attended() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && std::io::stderr().is_terminal()
}

/// Prints a line to standard error, for warnings and progress.
pub fn note(line: impl Display) {
    let _ = writeln!(std::io::stderr().lock(), "{}", harmless(line));
}

/// Formats a table with a heading. Each column is as wide as its widest cell, and numbers are
/// right-aligned. Control characters are escaped.
pub fn table(heading: &[&str], rows: &[Vec<String>]) -> String {
    render_table(heading, rows, false)
}

/// Prints a table. On a terminal, the heading is bold and important states are coloured.
pub(crate) fn show_table(heading: &[&str], rows: &[Vec<String>]) {
    print(&render_table(heading, rows, has_colours()));
}

/// Whether standard output supports colours and the user has not disabled them
/// (<https://no-color.org>).
fn has_colours() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    std::io::stdout().is_terminal() && !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Headings of the columns with free text. A number in them stays at the left, like its neighbours.
const TEXT_COLUMNS: [&str; 4] = ["VALUE", "BODY", "KEYS", "TAG"];

const BOLD: &str = "1";
const RED: &str = "31";
const GREEN: &str = "32";
const YELLOW: &str = "33";

/// Returns the colour for a cell's text, if it has one.
fn colour(cell: &str) -> Option<&'static str> {
    match cell {
        "leader" => Some(GREEN),
        "unreachable" | "missing" | "removed" | "no" => Some(RED),
        "leader_not_ready" | "candidate" | "abstaining" | "joining" | "parked" => Some(YELLOW),
        _ => None,
    }
}

/// Returns the width of each column, which is the width of its widest cell.
fn widths(heading: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    assert!(rows.iter().all(|row| row.len() == heading.len()), "each row of a table has a cell for each column");
    let of_column = |at: usize| rows.iter().map(|row| width(&row[at])).fold(width(heading[at]), usize::max);
    (0..heading.len()).map(of_column).collect()
}

fn render_table(heading: &[&str], rows: &[Vec<String>], coloured: bool) -> String {
    let widths = widths(heading, rows);
    let columns = Vec::from_iter(widths.into_iter().zip(heading.iter().map(|name| TEXT_COLUMNS.contains(name))));
    let mut lines = vec![line(heading.iter().copied(), &columns, |_| coloured.then_some(BOLD))];
    let of_row = |row: &Vec<String>| {
        line(row.iter().map(String::as_str), &columns, |cell| if coloured { colour(cell) } else { None })
    };
    lines.extend(rows.iter().map(of_row));
    lines.join("\n")
}

/// Formats one row. `columns` has each column's width, and whether the column is free text.
fn line<'a>(
    cells: impl Iterator<Item = &'a str>,
    columns: &[(usize, bool)],
    colour: impl Fn(&str) -> Option<&'static str>,
) -> String {
    let mut text = String::new();
    // Defer the padding until the next cell, so that lines have no trailing spaces.
    let mut blanks = 0;
    for (cell, (column_width, is_text)) in cells.map(cell::escaped).zip(columns) {
        let missing = column_width - width(&cell);
        let numeric = !cell.is_empty() && cell.chars().all(|c| c.is_ascii_digit() || c == ',' || c == '.');
        let (before, behind) = if numeric && !is_text { (missing, 0) } else { (0, missing) };
        if !cell.is_empty() {
            text.extend(std::iter::repeat_n(' ', blanks + before));
            blanks = 0;
            match colour(&cell) {
                Some(code) => write!(text, "\x1b[{code}m{cell}\x1b[0m").expect("writing to a string cannot fail"),
                None => text.push_str(&cell),
            }
        }
        blanks += behind + 2;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Columns must line up, with numbers right-aligned.
    #[test]
    fn columns_line_up_and_numbers_stand_to_the_right() {
        let rows = vec![vec!["broker-a".into(), "7".into()], vec!["b".into(), "1,234".into()]];
        assert_eq!(table(&["NAME", "COUNT"], &rows), "NAME      COUNT\nbroker-a      7\nb         1,234");
        assert_eq!(table(&["NAME", "VALUE"], &rows), "NAME      VALUE\nbroker-a  7\nb         1,234");
    }

    #[test]
    fn wide_characters_marks_and_control_characters_keep_the_columns() {
        let keys = ["订单-42", "🚚", "cafe\u{301}", "a\n\t", "\x1b"];
        let rows = keys.map(|key| vec![key.to_owned(), "x".to_owned()]);
        let lines = ["KEYS     TAG", "订单-42  x", "🚚       x", "cafe\u{301}     x", "a\\n\\t    x", "\\u{1b}   x"];
        assert_eq!(table(&["KEYS", "TAG"], &rows), lines.join("\n"));
    }

    #[test]
    fn a_line_cannot_command_the_terminal_and_json_keeps_its_meaning() {
        assert_eq!(harmless("a\x1b[2J\r\u{9b}\n\t订"), "a\\u001b[2J\\u000d\\u009b\n\t订");
        let value = serde_json::json!({"key": "\x1b\x7f\u{9b}\\"});
        assert_eq!(serde_json::from_str::<serde_json::Value>(&harmless(&value)).unwrap(), value);
    }

    /// The invisible colour codes must not shift the columns.
    #[test]
    fn colours_change_no_column() {
        let rows = vec![vec!["a".into(), "leader".into(), String::new(), "9".into()]; 2];
        let heading = ["X", "ROLE", "Y", "N"];
        let coloured = render_table(&heading, &rows, true);
        assert!(coloured.contains("\x1b[32mleader\x1b[0m") && coloured.starts_with("\x1b[1mX\x1b[0m"), "{coloured:?}");
        let mut plain = coloured;
        for code in [BOLD, GREEN, "0"] {
            plain = plain.replace(&format!("\x1b[{code}m"), "");
        }
        assert_eq!(plain, table(&heading, &rows));
        assert_eq!(plain.lines().last(), Some("a  leader     9"));
    }

    /// Without a terminal and without `--yes`, a command must fail instead of waiting or going
    /// ahead.
    #[test]
    fn nothing_is_done_unasked() {
        confirm("delete it", true).unwrap();
        if !std::io::stdin().is_terminal() {
            let refused = confirm("delete it", false).unwrap_err().to_string();
            assert!(refused == "Nothing was changed. Add --yes to delete it", "{refused}");
        }
    }

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!(
            [0, 12, 999, 1000, 200_000, 1_234_567].map(grouped),
            ["0", "12", "999", "1,000", "200,000", "1,234,567"]
        );
    }
}
