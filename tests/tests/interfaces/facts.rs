//! Reduces a program's output to the facts that scripts rely on, such as option names and JSON
//! keys. Sentences and measured values are left out.

use serde_json::Value;

use super::record::{ANY, Facts, NEEDS};

fn between<'a>(text: &'a str, open: &str, close: char) -> Option<&'a str> {
    text.split_once(open)?.1.split(close).next()
}

pub(super) fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    lines.map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help")
}

/// Extracts the options and arguments from the output of `command -h`.
pub(super) fn of_help(command: &str, help: &str) -> Facts {
    let mut facts = Facts::new();
    let usage: Vec<&str> = between(help, "Usage: ", '\n').unwrap_or_default().split(' ').skip(1).collect();
    let own_name: Vec<&str> = usage.iter().copied().take_while(|word| word.starts_with(char::is_alphabetic)).collect();
    if !command.split(' ').skip(1).eq(own_name.iter().copied()) {
        facts.insert(format!("means:{}", own_name.join("/")));
    }
    facts.extend(usage.iter().filter(|word| word.starts_with("--")).map(|option| format!("{NEEDS}{option}")));
    let mut arguments = 0;
    // Clap puts a long description on a line of its own.
    let help = help.split("\nExamples:").next().unwrap().replace("\n          ", "  ");
    for line in help.lines().filter(|line| line.starts_with("  ")).map(str::trim) {
        let head = line.split("  ").next().unwrap();
        let name = if head.starts_with(['<', '[']) {
            arguments += 1;
            let name = format!("arg{arguments}");
            facts.extend(head.starts_with('<').then(|| format!("{NEEDS}{name}")));
            facts.extend(head.ends_with("...").then(|| format!("{name}...")));
            name
        } else if let Some(long) = head.split(' ').find(|word| word.starts_with("--")) {
            facts.extend(head.split_once(", ").map(|(short, _)| format!("{long}/{short}")));
            format!("{long}{}", if head.contains(" <") { "=" } else { "" })
        } else {
            continue;
        };
        let bare = name.trim_end_matches('=');
        let values = between(line, "[possible values: ", ']').into_iter().flat_map(|values| values.split(", "));
        facts.extend(values.map(|value| format!("{bare}={value}")));
        // A default that contains a space is prose, not a value.
        let default = between(line, "[default: ", ']').filter(|value| !value.contains(' '));
        facts.extend(default.map(|value| format!("{bare}:default={value}")));
        facts.insert(name);
    }
    facts
}

/// Returns the path and type of each leaf of a JSON value.
pub(super) fn of_json(path: &str, value: &Value) -> Facts {
    let kind = match value {
        Value::Array(items) if !items.is_empty() => {
            return items.iter().flat_map(|item| of_json(&format!("{path}[]"), item)).collect();
        }
        Value::Object(fields) if !fields.is_empty() => {
            let path_of = |key: &str| format!("{path}.{}", key.replace(' ', "%20"));
            return fields.iter().flat_map(|(key, field)| of_json(&path_of(key), field)).collect();
        }
        Value::Null | Value::Array(_) | Value::Object(_) => ANY,
        Value::Bool(_) => ":bool",
        Value::Number(number) if number.is_f64() => ":float",
        Value::Number(_) => ":int",
        Value::String(_) => ":string",
    };
    Facts::from([format!("{path}{kind}")])
}

/// Extracts the status code, and the types and labels of metrics, from an HTTP response.
pub(super) fn of_http(answer: &str) -> Facts {
    let mut facts: Facts = between(answer, " ", ' ').map(|status| format!("status={status}")).into_iter().collect();
    for line in answer.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            facts.insert(name_and_type.replace(' ', ":"));
        } else if let Some(labels) = between(line, "{", '}').filter(|_| !line.starts_with('#')) {
            let name = line.split('{').next().unwrap();
            for (label, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
                let is_data = ["le", "broker_name", "level", "version"].contains(&label);
                facts.insert(if is_data { format!("{name}{{{label}}}") } else { format!("{name}{{{label}={value}}}") });
            }
        }
    }
    facts
}

/// Extracts the metrics that Rust code declares with the macros of the `metrics` crate.
pub(super) fn of_metric_macros(code: &str) -> Facts {
    let metric = |line| Some(format!("{}:{}", between(line, "!(\"", '"')?, between(line, "metrics::", '!')?));
    code.lines().filter_map(metric).collect()
}

/// Extracts the config keys, or the metrics with their types and labels, from the tables of a page
/// that is generated from the code.
pub(super) fn of_generated_page(page: &str) -> Facts {
    let mut facts = Facts::new();
    let mut section = String::new();
    let mut header = "";
    for line in page.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            // The heading "Broker: `[tls]`" gives `broker.tls.`.
            let server = if heading.starts_with("Name server") { "namesrv" } else { "broker" };
            let table = between(heading, "`", '`').map(|table| format!("{}.", table.trim_matches(['[', ']'])));
            section = format!("{server}.{}", table.unwrap_or_default());
        }
        let Some(row) = line.strip_prefix("| `") else {
            header = if line.starts_with("|-") { header } else { line };
            continue;
        };
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        if header.starts_with("| Key | Default |") {
            facts.insert(format!("{section}{}", cells[0]));
        } else if header.starts_with("| Metric | Type | Labels |") {
            facts.insert(format!("{}:{}", cells[0], cells[1]));
            let labels = cells[2].split(", ").filter(|label| !label.is_empty());
            facts.extend(labels.map(|label| format!("{}{{{label}}}", cells[0])));
        }
    }
    facts
}

/// Extracts the options that a Python script adds to its parser.
pub(super) fn of_python_script(script: &str) -> Facts {
    let arguments = script.split("add(").skip(1).chain(script.split("add_argument(").skip(1));
    let names = arguments.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    names.filter(|name| name.starts_with("--")).chain(["exists"]).map(str::to_owned).collect()
}

/// The options in a script's `case` patterns, and the variables that it reads with a default or
/// names in its help.
pub(super) fn of_script(script: &str) -> Facts {
    let mut facts = Facts::from(["exists".to_owned()]);
    for (front, _) in script.lines().filter(|line| !line.contains('#')).filter_map(|line| line.split_once(')')) {
        let patterns = front.rsplit(" in ").next().unwrap().split('|').map(str::trim);
        facts.extend(patterns.filter(|it| it.starts_with('-') && !it.contains([' ', '*'])).map(str::to_owned));
    }
    let is_in_name = |letter: char| letter.is_ascii_uppercase() || letter == '_';
    let read = script.split("${").filter_map(|rest| Some(rest.split_once(":-")?.0));
    let help = script.lines().take_while(|line| line.starts_with('#'));
    let named = help.flat_map(|line| line.split(|letter| !is_in_name(letter))).filter(|it| it.starts_with("LEDGERMQ_"));
    // Leave out `CARGO_TERM_COLOR`: it affects only human-readable output, so no script relies on
    // it.
    let variables = read.chain(named).filter(|name| name.chars().all(is_in_name) && *name != "CARGO_TERM_COLOR");
    facts.extend(variables.map(|name| format!("${name}")));
    facts
}
