//! Finds the calls of `ledgermq` in a shell script, also behind `sudo`, `ssh`, Docker and kubectl.

use super::read;

const PROGRAM: &str = "ledgermq";
/// Words of the shell that precede a command.
const KEYWORDS: [&str; 9] = ["!", "{", "do", "elif", "else", "if", "then", "until", "while"];
/// Programs that run a command among their arguments.
const WRAPPERS: [&str; 15] = [
    "env",
    "exec",
    "ip",
    "nice",
    "nohup",
    "runuser",
    "ssh",
    "su",
    "sudo",
    "systemd-run",
    "taskset",
    "time",
    "timeout",
    "watch",
    "xargs",
];
/// Options of those programs and of Docker whose value may be a user or a container `ledgermq`.
const NAMING_OPTIONS: [&str; 9] =
    ["-g", "-l", "-p", "-u", "--entrypoint", "--hostname", "--name", "--network", "--user"];
/// Options of `docker compose run` that take a value.
const COMPOSE_OPTIONS: [&str; 8] = ["-e", "-p", "-u", "-v", "-w", "--env", "--name", "--volume"];

/// A call of the program.
#[derive(Debug)]
pub(super) struct Call {
    /// The number of lines of the script above the call.
    pub(super) line: usize,
    /// The words after the program's name, or `None` if a quote is not closed.
    pub(super) arguments: Option<Vec<String>>,
}

/// Splits a script into commands at `|`, `&&` and the other operators, and drops its comments.
/// Returns each command with the number of lines above it. shlex cannot do this, because it returns
/// the same word for `|` and `'|'`.
fn commands(script: &str) -> Vec<(usize, String)> {
    let mut commands = vec![(0, String::new())];
    // The commands that wait for the end of a parenthesis.
    let mut outer = Vec::new();
    let (mut current, mut line, mut quote) = (0, 0, None);
    let mut letters = script.chars().peekable();
    while let Some(letter) = letters.next() {
        line += usize::from(letter == '\n');
        let next = commands.len();
        let text = &mut commands[current].1;
        match (quote, letter) {
            (None | Some('"'), '\\') => match letters.next() {
                Some('\n') => line += 1,
                escaped => text.extend([letter].into_iter().chain(escaped)),
            },
            (None, '#') if text.is_empty() || text.ends_with(char::is_whitespace) => {
                while letters.next_if(|letter| *letter != '\n').is_some() {}
            }
            (None, '&') if text.ends_with('>') => {}
            (None, ')') if !outer.is_empty() => current = outer.pop().unwrap(),
            (None, '\n' | ';' | '|' | '&' | '(') => {
                outer.extend((letter == '(').then_some(current));
                commands.push((line, String::new()));
                current = next;
            }
            _ => {
                text.push(letter);
                if matches!(letter, '\'' | '"') && quote.is_none_or(|open| open == letter) {
                    quote = quote.xor(Some(letter));
                }
            }
        }
    }
    commands
}

fn without_redirections(words: Vec<String>) -> Vec<String> {
    let (mut words, mut kept) = (words.into_iter(), Vec::new());
    while let Some(word) = words.next() {
        let operator = word.trim_start_matches(['1', '2']);
        if !operator.starts_with(['<', '>']) {
            kept.push(word);
        } else if operator.trim_start_matches(['<', '>']).is_empty() {
            words.next();
        }
    }
    kept
}

fn is_program(word: &str) -> bool {
    word == PROGRAM || ["./", "bin/", "release/"].iter().any(|folder| word.ends_with(&format!("{folder}{PROGRAM}")))
}

/// Whether a word names the image. The volume in `-v ledgermq:/nodes` looks similar.
fn is_image(word: &str) -> bool {
    let name = word.rsplit('/').next().unwrap_or_default();
    !word.contains(":/") && name.split(':').next() == Some(PROGRAM)
}

/// The words after the first word that `is_wanted` accepts and that is not the value of an option.
fn after(words: &[String], is_wanted: fn(&str) -> bool) -> Option<&[String]> {
    let at = words.windows(2).position(|pair| is_wanted(&pair[1]) && !NAMING_OPTIONS.contains(&pair[0].as_str()))?;
    // In `docker exec ledgermq ledgermq`, the first word is a container.
    let rest = &words[at + 2..];
    Some(if rest.first().is_some_and(|word| is_program(word)) { &rest[1..] } else { rest })
}

/// The program's arguments in `docker compose run`, given the words after `run`.
fn of_service(mut words: &[String]) -> Option<Vec<String>> {
    while words.first()?.starts_with('-') {
        words = words.get(1 + usize::from(COMPOSE_OPTIONS.contains(&words[0].as_str()))..)?;
    }
    // Without arguments, the service runs the command of the compose file.
    let (service, given) = words.split_first().filter(|(_, given)| !given.is_empty())?;
    let compose = read("docker-compose.yml") + &read("docker/public.yml");
    let keys = compose.lines().skip_while(|line| *line != format!("  {service}:")).skip(1);
    let own = keys.take_while(|line| line.starts_with("    ")).find_map(|line| line.strip_prefix("    entrypoint: "));
    let entrypoint = Vec::from_iter(own.unwrap_or(PROGRAM).split(", ").map(|word| word.trim_matches(['[', ']', '"'])));
    let fixed = entrypoint.strip_prefix(&[PROGRAM])?;
    Some(fixed.iter().map(ToString::to_string).chain(given.iter().cloned()).collect())
}

/// The program's arguments in a command, if that command runs the program.
fn arguments(words: &[String]) -> Option<Vec<String>> {
    let start = words.iter().position(|word| !word.contains('=') && !KEYWORDS.contains(&word.as_str()))?;
    let words = &words[start..];
    let find = |wanted: &str| words.iter().position(|word| word == wanted);
    let rest = match words[0].as_str() {
        first if is_program(first) => &words[1..],
        "kubectl" => after(&words[find("--")?..], is_program)?,
        "docker" | "podman" if find("exec").is_some() => after(words, is_program)?,
        "docker" | "podman" if find("compose").is_some() => return of_service(&words[find("run")? + 1..]),
        // Without arguments, the image runs its own command.
        "docker" | "podman" => after(&words[find("run")?..], is_image).filter(|rest| !rest.is_empty())?,
        first if WRAPPERS.contains(&first) => {
            let is_next = |word: &String| {
                ["docker", "podman", "kubectl", "systemctl", "journalctl", "chown"].contains(&word.as_str())
            };
            match words.iter().position(is_next) {
                Some(next) => return arguments(&words[next..]),
                None => after(words, is_program).filter(|rest| !rest.is_empty())?,
            }
        }
        _ => return None,
    };
    Some(rest.to_vec())
}

/// Returns every call of the program in a script.
pub(super) fn calls(script: &str) -> Vec<Call> {
    let mut found = Vec::new();
    for (line, command) in commands(script).into_iter().filter(|(_, it)| it.contains(PROGRAM) || it.contains("compose"))
    {
        let Some(words) = shlex::split(&command).map(without_redirections) else {
            found.push(Call { line, arguments: None });
            continue;
        };
        if let Some(arguments) = arguments(&words) {
            found.push(Call { line, arguments: Some(arguments) });
            continue;
        }
        // A quoted word can be a script, as in `ssh HOST 'ledgermq …'` and "$(ledgermq …)".
        let runs_script = words.iter().any(|word| ["ssh", "watch", "-c"].contains(&word.as_str()));
        for word in words.iter().filter(|word| word.contains(' ') && (runs_script || word.contains("$("))) {
            found.extend(calls(word).into_iter().map(|call| Call { line: line + call.line, ..call }));
        }
    }
    found
}

#[test]
fn calls_are_found_behind_operators_and_other_programs() {
    for (script, wanted) in [
        ("printf 'a|b' | ledgermq a 'b || c' > out 2>&1 # isn't ledgermq x", vec!["a,b || c"]),
        ("A=1 ledgermq a \\\n  --b <in && sudo -u ledgermq /usr/bin/ledgermq c &", vec!["a,--b", "c"]),
        ("for n in 1 2; do ledgermq a $(ledgermq b) c; done; x=\"$(ledgermq d)\"", vec!["a,$,c", "b", "d"]),
        ("ssh mq-1 'ledgermq a; ledgermq b'\nssh mq-1 runuser -u ledgermq -- ledgermq c", vec!["a", "b", "c"]),
        ("sudo docker run --name ledgermq -v ledgermq:/nodes example.com/ledgermq:0.4.0 a", vec!["a"]),
        ("docker exec ledgermq ledgermq a; kubectl -n ledgermq exec ledgermq-0 -- ledgermq b", vec!["a", "b"]),
        ("docker compose run --rm -e A=1 namesrv a; docker compose exec namesrv ledgermq b", vec!["a", "b"]),
        ("docker compose run --rm drill --a", vec!["drill,failover,--namesrv,namesrv:9876,--a"]),
        ("sudo systemctl stop ledgermq ledgermq-namesrv; docker build -t ledgermq .; helm install ledgermq x", vec![]),
    ] {
        let found = Vec::from_iter(calls(script).into_iter().map(|call| call.arguments.unwrap().join(",")));
        assert_eq!(found, wanted, "{script}");
    }
}
