//! Collects the command lines of a Markdown page: whole ones that a reader copies, and fragments.

use clap::Command;
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use super::shell;

/// A command line on a page.
#[derive(Debug)]
pub(super) struct Mention {
    pub(super) line: usize,
    /// The words after the program's name, or `None` if a quote is not closed.
    pub(super) arguments: Option<Vec<String>>,
    pub(super) kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A line of a shell block, which must run as it stands.
    Whole,
    /// Inline code, which may lack required arguments.
    Fragment,
    /// Text in any other block, such as output or a drawing. Other words may follow the command.
    Quoted,
    /// Inline code that names an option without its command.
    LoneOption,
}

/// Keeps the commands of a `console` block, and blanks its output.
fn typed_lines(block: &str) -> String {
    let mut continues = false;
    let keep = |line: &str| {
        let typed = line.strip_prefix("$ ").or(continues.then_some(line)).unwrap_or_default();
        continues = typed.ends_with(['\\', '|']) || typed.ends_with("&&");
        format!("{typed}\n")
    };
    block.lines().map(keep).collect()
}

/// Finds `ledgermq` with a subcommand in a line that no shell reads.
fn quoted(line: &str, program: &Command) -> Option<Vec<String>> {
    let rest = line.split_once("ledgermq ")?.1.split("  ").next()?;
    let words = shlex::split(rest.split(['`', '[', '<', '>', '|', ';', '(', ')', '&', '\\']).next()?)?;
    program.find_subcommand(words.first()?)?;
    // The lines of a drawing end the command.
    let words = words.iter().take_while(|word| word.contains(char::is_alphanumeric));
    Some(words.map(|word| word.trim_end_matches([',', '.', ':']).to_owned()).collect())
}

fn in_block(language: &str, block: &str, program: &Command) -> Vec<Mention> {
    let script = if ["sh", "bash", "shell"].contains(&language) { block.to_owned() } else { typed_lines(block) };
    let calls = shell::calls(&script).into_iter();
    let mut found =
        Vec::from_iter(calls.map(|it| Mention { line: it.line, arguments: it.arguments, kind: Kind::Whole }));
    for (line, (text, _)) in block.lines().zip(script.lines()).enumerate().filter(|(_, (_, typed))| typed.is_empty()) {
        found.extend(quoted(text, program).map(|words| Mention { line, arguments: Some(words), kind: Kind::Quoted }));
    }
    found.sort_by_key(|mention| mention.line);
    found
}

/// Inline code may start with the program, with one of its commands, or with a command of `admin`.
fn in_span(span: &str, program: &Command) -> Vec<Mention> {
    if span.strip_prefix("--").is_some_and(|rest| rest.starts_with(char::is_lowercase)) {
        let option = span.split([' ', '=', '[']).take(1).map(str::to_owned);
        return vec![Mention { line: 0, arguments: Some(option.collect()), kind: Kind::LoneOption }];
    }
    // Other text can start with the name of a command, as in `config = 1` and `cluster "a" runs`.
    let starts_with_subcommand = |parent: &Command| {
        span.split_once(' ').is_some_and(|(first, rest)| {
            let takes_words = |it: &Command| it.has_subcommands() || it.get_positionals().next().is_some();
            parent.find_subcommand(first).is_some_and(|it| rest.starts_with('-') || takes_words(it))
                && !rest.starts_with('=')
        })
    };
    let omitted = if starts_with_subcommand(program) {
        "ledgermq "
    } else if program.find_subcommand("admin").is_some_and(starts_with_subcommand) {
        "ledgermq admin "
    } else {
        ""
    };
    let calls = shell::calls(&format!("{omitted}{span}")).into_iter();
    let calls = calls.filter(|call| call.arguments.as_ref().is_some_and(|words| !words.is_empty()));
    calls.map(|call| Mention { line: 0, arguments: call.arguments, kind: Kind::Fragment }).collect()
}

/// Returns the command lines of a page, in their order.
pub(super) fn mentions(page: &str, program: &Command) -> Vec<Mention> {
    let mut all = Vec::new();
    let mut block: Option<(String, String)> = None;
    for (event, range) in Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter() {
        let (found, lines_skipped) = match (event, &mut block) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))), _) => {
                block = Some((language.into_string(), String::new()));
                continue;
            }
            (Event::Text(text), Some((_, lines))) => {
                *lines += &text;
                continue;
            }
            (Event::End(TagEnd::CodeBlock), Some((language, lines))) => (in_block(language, lines, program), 1),
            (Event::Code(span), _) => (in_span(&span, program), 0),
            _ => continue,
        };
        block = None;
        let first_line = page[..range.start].matches('\n').count() + 1 + lines_skipped;
        all.extend(found.into_iter().map(|mention| Mention { line: first_line + mention.line, ..mention }));
    }
    all
}
