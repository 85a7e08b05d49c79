//! Gives every `ledgermq` command line of the manual to the program's parser, without running it.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory};
use ledgermq_commands::admin::alias;

use super::mentions::{Kind, mentions};
use super::{pages, read};
use crate::{Cli, without_environment};

/// Options of other programs, which pages for users name without their program.
const FOREIGN_OPTIONS: [&str; 3] = ["--deploy-hook", "--no-hooks", "--set-file"];

/// Whether a reader or a shell replaces part of this value: `HOST:9876`, `$CONFIG` or `…`.
fn is_placeholder(value: &str) -> bool {
    let is_upper_case = |word: &str| word.starts_with(char::is_uppercase) && !word.contains(char::is_lowercase);
    value.contains(['$', '…']) || value.split(|letter: char| !letter.is_alphanumeric()).any(is_upper_case)
}

/// Lets every option accept a placeholder. Otherwise the parser would stop there, and miss the
/// errors in the rest of the line.
fn with_placeholders(command: Command) -> Command {
    let relax = |option: Arg| {
        if !option.get_action().takes_values() {
            return option;
        }
        // Only a command can call a value parser.
        let value = Arg::new("value").value_parser(option.get_value_parser().clone());
        let real = Command::new("").arg(value.ignore_case(option.is_ignore_case_set()));
        option.value_parser(move |value: &str| match real.clone().try_get_matches_from(["", "--", value]) {
            Err(error) if !is_placeholder(value) => Err(std::error::Error::source(&error)
                .map_or_else(|| "the option has no such value".to_owned(), ToString::to_string)),
            _ => Ok(()),
        })
    };
    command.mut_args(relax).mut_subcommands(with_placeholders)
}

/// The program's parser, which reads no variable of the machine that runs the test.
pub(super) fn parser() -> Command {
    with_placeholders(without_environment(Cli::command()))
}

/// Returns the parser's objection to a command line.
fn objection(parser: &mut Command, arguments: &[String], kind: Kind) -> Option<String> {
    // A line with an ellipsis leaves words out.
    let given = Vec::from_iter(arguments.iter().map(String::as_str).take_while(|word| !["…", "..."].contains(word)));
    let is_whole = kind == Kind::Whole && given.len() == arguments.len();
    let words = alias::resolved(["ledgermq"].iter().chain(&given).map(OsString::from));
    let error = parser.try_get_matches_from_mut(words).err()?;
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let is_fine = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::InvalidSubcommand => is_placeholder(context(ContextKind::InvalidSubcommand)),
        ErrorKind::UnknownArgument => {
            let word = context(ContextKind::InvalidArg);
            word.starts_with('$') || (kind == Kind::Quoted && !word.starts_with('-'))
        }
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => !is_whole,
        // An option lacks its value.
        ErrorKind::InvalidValue => !is_whole,
        ErrorKind::ValueValidation => kind == Kind::Quoted,
        _ => false,
    };
    let text = error.to_string();
    let reason = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
    (!is_fine).then(|| Vec::from_iter(reason.split_whitespace()).join(" "))
}

/// Whether `command` or one of its subcommands has this option, such as `--dir`.
fn has_option(command: &Command, option: &str) -> bool {
    let names = command.get_arguments().flat_map(|it| it.get_all_aliases().into_iter().flatten().chain(it.get_long()));
    names.chain(["help", "version"]).any(|name| option.strip_prefix("--") == Some(name))
        || command.get_subcommands().any(|subcommand| has_option(subcommand, option))
}

/// Returns one message for each wrong command line of a page.
fn wrong_lines(path: &str, page: &str, parser: &mut Command) -> Vec<String> {
    let mut problems = Vec::new();
    for mention in mentions(page, parser) {
        let problem = match &mention.arguments {
            None => Some("a quote is not closed".to_owned()),
            Some(words) if mention.kind == Kind::LoneOption => {
                // The internals name many options of scripts and of cargo.
                let is_foreign = path.starts_with("docs/internals/") || FOREIGN_OPTIONS.contains(&words[0].as_str());
                (!is_foreign && !has_option(parser, &words[0]))
                    .then(|| format!("{}: neither a command nor FOREIGN_OPTIONS has this option", words[0]))
            }
            Some(words) => objection(parser, words, mention.kind).map(|why| format!("{}: {why}", words.join(" "))),
        };
        problems.extend(problem.map(|problem| format!("{path}:{}: {problem}", mention.line)));
    }
    problems
}

/// Readers copy the manual's command lines.
#[test]
fn the_parser_accepts_every_command_line_of_the_manual() {
    let mut parser = parser();
    let (mut problems, mut kinds) = (Vec::new(), Vec::new());
    for path in pages() {
        let page = read(&path);
        problems.extend(wrong_lines(&path, &page, &mut parser));
        // The generated page alone would reach the numbers below.
        if path != super::reference::PAGE {
            kinds.extend(mentions(&page, &parser).iter().map(|mention| mention.kind));
        }
    }
    assert!(problems.is_empty(), "{} wrong command lines:\n{}", problems.len(), problems.join("\n"));
    for kind in [Kind::Whole, Kind::Fragment] {
        let count = kinds.iter().filter(|it| **it == kind).count();
        println!("{kind:?}: {count} command lines");
        assert!(count >= 200, "the search finds only {count} command lines of the kind {kind:?}");
    }
}

#[test]
fn a_wrong_command_line_is_found() {
    let page = "\
Fine: `admin topic spread`, `offset reset --time`, `ledgermq admin COMMAND --help`, `config = 1`, `--dir DIR`.
Wrong: `admin topic spred`, `link check
--sorce` and `ledgermq dev --nodes many`, `--dri`.

1. A step:

   ```sh
   ledgermq admin topic create TOPIC --queues COUNT   # fine
   ledgermq admin topic create TOPIC --queues COUNT \\
       --retension 1h
   ledgermq admin topic create
   ```

```console
$ ledgermq admin topicList
to undo this, run: ledgermq admin offset set --gruop billing
$ ledgermq restore -c $CONFIG --take-over --rehearsal
$ ledgermq produce 'open
```";
    assert_eq!(
        wrong_lines("a", page, &mut parser()),
        [
            "a:2: admin topic spred: unrecognized subcommand 'spred'",
            "a:2: admin link check --sorce: unexpected argument '--sorce' found",
            "a:3: dev --nodes many: invalid value 'many' for '--nodes <NODES>': invalid digit found in string",
            "a:3: --dri: neither a command nor FOREIGN_OPTIONS has this option",
            "a:9: admin topic create TOPIC --queues COUNT --retension 1h: unexpected argument '--retension' found",
            "a:11: admin topic create: the following required arguments were not provided: <NAME>",
            "a:16: admin offset set --gruop billing: unexpected argument '--gruop' found",
            "a:17: restore -c $CONFIG --take-over --rehearsal: the argument '--take-over' cannot be used with '--rehearsal'",
            "a:18: a quote is not closed",
        ]
    );
}
