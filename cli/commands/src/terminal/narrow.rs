//! Fits tables into 80 columns, because wrapped lines make a table unreadable.

use std::sync::atomic::{AtomicBool, Ordering};

use super::cell::cut;
use super::{say, show_table, table, widths};

/// Maximum width of a line on the terminal.
const LINE_WIDTH: usize = 80;

/// Number of spaces between two columns.
const GAP_WIDTH: usize = 2;

/// Minimum width of a truncated free-text column.
const TEXT_WIDTH_MIN: usize = 20;

static IS_WIDE: AtomicBool = AtomicBool::new(false);

/// Makes [`show_narrow`] print all columns in full from now on (`--wide`).
pub fn widen_tables() {
    IS_WIDE.store(true, Ordering::Relaxed);
}

/// The parts of a table that may be dropped when it is too wide. Names and ids are never truncated,
/// because users copy them.
#[derive(Debug, Clone, Copy)]
pub struct Spare<'a> {
    /// Headings of the columns that may be left out, the least important first.
    pub(crate) columns: &'a [&'a str],
    /// Whether the last column is free text, which may be truncated.
    pub(crate) text: bool,
}

/// Prints a table with as many columns as fit, and lists the omitted ones.
pub fn show_narrow(heading: &[&str], rows: &[Vec<String>], spare: Spare<'_>) {
    if IS_WIDE.load(Ordering::Relaxed) {
        return show_table(heading, rows);
    }
    let (kept, rows) = narrowed(heading, rows, spare);
    show_table(&kept, &rows);
    let left_out: Vec<&str> = heading.iter().copied().filter(|name| !kept.contains(name)).collect();
    if !left_out.is_empty() {
        say(format_args!("(--wide adds {})", left_out.join(", ")));
    }
}

fn narrowed<'a>(heading: &[&'a str], rows: &[Vec<String>], spare: Spare<'_>) -> (Vec<&'a str>, Vec<Vec<String>>) {
    let (mut widths, last) = (widths(heading, rows), heading.len() - 1);
    if spare.text {
        widths[last] = widths[last].min(TEXT_WIDTH_MIN);
    }
    let place = |name: &&str| heading.iter().position(|it| it == name).expect("a spare column is a column");
    let mut order: Vec<usize> = spare.columns.iter().map(place).collect();
    // Drop columns without content first.
    order.sort_by_key(|at| rows.iter().any(|row| !matches!(row[*at].as_str(), "" | "-")));
    let mut kept: Vec<usize> = (0..heading.len()).collect();
    for at in order {
        if line_width(&widths, &kept) > LINE_WIDTH {
            kept.retain(|it| *it != at);
        }
    }
    let text_width = widths[last] + LINE_WIDTH.saturating_sub(line_width(&widths, &kept));
    let (heading, mut rows) = chosen(heading, rows, &kept);
    if spare.text {
        rows.iter_mut().filter_map(|row| row.last_mut()).for_each(|text| *text = cut(text, text_width));
    }
    (heading, rows)
}

/// Splits a wide table into several narrow ones that each repeat the first `key_columns`. Used for
/// results that cannot simply be fetched again with `--wide`.
pub fn stacked_tables(heading: &[&str], rows: &[Vec<String>], key_columns: usize) -> String {
    let widths = widths(heading, rows);
    let (mut parts, mut part) = (Vec::new(), Vec::new());
    for at in 0..heading.len() {
        if part.len() > key_columns && line_width(&widths, &part) + GAP_WIDTH + widths[at] > LINE_WIDTH {
            parts.push(std::mem::replace(&mut part, (0..key_columns).collect()));
        }
        part.push(at);
    }
    parts.push(part);
    let tables = parts.iter().map(|part| chosen(heading, rows, part)).map(|(heading, rows)| table(&heading, &rows));
    tables.collect::<Vec<_>>().join("\n\n")
}

fn line_width(widths: &[usize], columns: &[usize]) -> usize {
    columns.iter().map(|at| widths[*at] + GAP_WIDTH).sum::<usize>().saturating_sub(GAP_WIDTH)
}

fn chosen<'a>(heading: &[&'a str], rows: &[Vec<String>], columns: &[usize]) -> (Vec<&'a str>, Vec<Vec<String>>) {
    let rows = rows.iter().map(|row| columns.iter().map(|at| row[*at].clone()).collect());
    (columns.iter().map(|at| heading[*at]).collect(), rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADING: [&str; 4] = ["ID", "A", "B", "TEXT"];

    fn rows(widths: [usize; 4]) -> Vec<Vec<String>> {
        vec![widths.map(|width| "é".repeat(width)).to_vec()]
    }

    /// A table must fit 80 columns where it can, drop no more than necessary, and never truncate an
    /// id.
    #[test]
    fn a_table_gives_up_no_more_than_it_must() {
        let shown = |widths| {
            let (heading, rows) = narrowed(&HEADING, &rows(widths), Spare { columns: &["A", "B"], text: true });
            (heading.join(" "), rows[0].iter().map(|cell| cell.chars().count()).collect::<Vec<_>>())
        };
        assert_eq!(shown([30, 10, 10, 24]), ("ID A B TEXT".to_owned(), vec![30, 10, 10, 24]));
        assert_eq!(shown([30, 10, 10, 99]), ("ID A B TEXT".to_owned(), vec![30, 10, 10, 24]));
        assert_eq!(shown([40, 10, 10, 99]), ("ID B TEXT".to_owned(), vec![40, 10, 26]));
        assert_eq!(shown([45, 10, 0, 99]), ("ID A TEXT".to_owned(), vec![45, 10, 21]));
        assert_eq!(shown([99, 10, 10, 99]), ("ID TEXT".to_owned(), vec![99, 20]));
    }

    /// Counted in characters, this table would fit.
    #[test]
    fn a_table_of_chinese_text_fits_the_line() {
        let rows = [["订".repeat(20), "🚚".repeat(10), "b".to_owned(), "单".repeat(20)].to_vec()];
        let (heading, rows) = narrowed(&HEADING, &rows, Spare { columns: &["A", "B"], text: true });
        assert_eq!(heading, ["ID", "B", "TEXT"]);
        assert_eq!(rows[0][2], "单".repeat(17) + "…");
    }

    /// When a wide table is split into several narrow ones, every column must still appear, and
    /// each part must repeat the columns that identify a row.
    #[test]
    fn stacked_tables_lose_no_column() {
        let text = stacked_tables(&HEADING, &rows([10, 30, 36, 30]), 1);
        let headings = text.lines().step_by(3).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        assert_eq!(headings.collect::<Vec<_>>(), ["ID A B", "ID TEXT"]);
        assert_eq!(text.lines().map(|line| line.chars().count()).max(), Some(LINE_WIDTH));
    }
}
