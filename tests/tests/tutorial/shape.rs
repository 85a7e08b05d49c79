//! Compares a command's output with the tutorial's example of that output.
//!
//! Words must agree. Numbers, ids, broker names and the widths of columns are free. The line `…`
//! stands for any number of lines.

/// No English word has this many hexadecimal digits in a row.
const ID_DIGITS_MIN: usize = 12;

/// Replaces what differs from run to run in a word.
fn word_shape(word: &str) -> String {
    let before_id = word.trim_end_matches(|letter: char| letter.is_ascii_hexdigit());
    if word.len() - before_id.len() >= ID_DIGITS_MIN {
        return format!("{before_id}#");
    }
    let name = word.strip_prefix("broker-").filter(|rest| rest.starts_with(char::is_lowercase));
    if let Some(name) = name {
        return format!("broker-#{}", &name[1..]);
    }
    let mut shape = String::new();
    for letter in word.chars() {
        if !letter.is_ascii_digit() {
            shape.push(letter);
            continue;
        }
        // A fraction and a separator of thousands belong to the number before them.
        if shape.ends_with("#.") || shape.ends_with("#,") {
            shape.pop();
        }
        if !shape.ends_with('#') {
            shape.push('#');
        }
    }
    shape
}

fn line_shape(line: &str) -> Vec<String> {
    let mut shape = Vec::<String>::new();
    for word in line.split_whitespace().map(word_shape) {
        // `consume` reads the queues in any order, so any body may follow an offset.
        if shape == ["broker-#", "queue", "#", "offset", "#"] && word != "id" {
            shape.push("BODY".to_owned());
            break;
        }
        // A node can lead one Raft group or several.
        shape.pop_if(|last| last == "broker-#," && word.starts_with("broker-#"));
        // A number decides the unit or the plural that follows it.
        shape.push(match (shape.last().is_some_and(|last| last.ends_with('#')), word.as_str()) {
            (true, "B" | "KiB" | "MiB" | "GiB" | "TiB") => "B".to_owned(),
            (true, _) => word.replace("s:", ":").trim_end_matches('s').to_owned(),
            (false, _) => word,
        });
    }
    shape
}

fn lines_fit(example: &[Vec<String>], output: &[Vec<String>]) -> bool {
    match example.split_first() {
        None => output.is_empty(),
        Some((first, rest)) if *first == ["…"] => {
            (0..=output.len()).any(|skipped| lines_fit(rest, &output[skipped..]))
        }
        Some((first, rest)) => output.first() == Some(first) && lines_fit(rest, &output[1..]),
    }
}

/// Whether `output` has the shape of `example`. Empty lines do not count.
pub(super) fn fits(example: &str, output: &str) -> bool {
    let shapes = |text: &str| Vec::from_iter(text.lines().map(line_shape).filter(|shape| !shape.is_empty()));
    lines_fit(&shapes(example), &shapes(output))
}

#[test]
fn stale_output_is_found() {
    let example = "broker-a queue 0 offset 9 id 7F000001233C64B8\n…\n2 moves: 1,016.5 MiB to copy";
    let output = "broker-c  queue 12 offset 0 id AC1100020000000F\nwait\nwait\n1 move: 3 GiB to copy\n";
    assert!(fits(example, output));
    assert!(fits(example, &output.replace("wait\n", "")));
    for (old, new) in
        [("queue", "partition"), (" id ", " "), ("GiB", "files"), ("copy\n", "copy\ndone"), ("1 move", "a move")]
    {
        assert!(!fits(example, &output.replace(old, new)), "{new}");
    }
    assert!(!fits(example, ""));
    assert!(fits("led broker-a in drill-988332608ad9b57d", "led broker-b, broker-c in drill-f0e1d2c3b4a59687"));
}
