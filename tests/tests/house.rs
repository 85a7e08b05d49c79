//! Lints for comments and the manual: module headers, comment width, citations and invariants.
//! A further lint checks that a script runs each ignored test.
//!
//! Each lint is a function from a tree of files to a list of problems. One test runs it on the
//! repository, and another shows on a small tree that it can fail.

mod manual;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const COMMENT_COLUMNS_MAX: usize = 100;
/// Maximum line width of tables and code blocks in comments, which cannot be wrapped.
const BLOCK_COLUMNS_MAX: usize = 120;
/// Maximum size of a file that the lints read. Larger files are data, such as the log segments of a
/// local cluster.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
const INVARIANTS: &str = "docs/internals/invariants.md";
/// The runs to which an ignored test can belong.
const RUNS: [&str; 3] = ["drill", "release", "measurement"];

/// The text of each file, by its path from the repository's root. A binary file has an empty text.
type Tree = BTreeMap<String, String>;

/// Reads the repository without git, so that the lints also see new files and work in an archive.
fn repository() -> Tree {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut tree = Tree::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let (path, kind) = (entry.path(), entry.file_type().unwrap());
            let name = path.strip_prefix(root).unwrap().to_string_lossy().into_owned();
            if kind.is_file() {
                let is_small = entry.metadata().unwrap().len() <= FILE_BYTES_MAX;
                let bytes = if is_small { fs::read(&path).unwrap() } else { Vec::new() };
                tree.insert(name, String::from_utf8(bytes).unwrap_or_default());
            } else if kind.is_dir() && !path.ends_with(".git") && !path.ends_with("target") {
                folders.push(path);
            }
        }
    }
    assert!(tree.contains_key(INVARIANTS), "{} is not the repository", root.display());
    tree
}

fn files<'a>(tree: &'a Tree, suffix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    tree.iter().filter(move |(path, _)| path.ends_with(suffix)).map(|(path, text)| (path.as_str(), text.as_str()))
}

fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines())
}

/// The lines of a Markdown page that are outside its code blocks.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_block = false;
    numbered(text).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        !in_block && !is_fence
    })
}

/// The text of a Rust line that holds only a comment.
fn comment(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("//").map(|rest| rest.trim_start_matches(['/', '!']).trim_start())
}

/// The parts of a line that stand between backticks.
fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn is_path_char(c: char) -> bool {
    is_name_char(c) || "./-".contains(c)
}

/// Whether the tree has this file or folder.
fn exists(tree: &Tree, path: &str) -> bool {
    let folder = format!("{}/", path.trim_end_matches('/'));
    tree.contains_key(path) || tree.keys().any(|file| file.starts_with(&folder))
}

/// Resolves a relative link in the file `from` to a path from the root.
fn resolve(from: &str, link: &str) -> String {
    if link.is_empty() {
        return from.to_owned();
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in link.split('/').filter(|part| *part != ".") {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Whether a page has a heading with this anchor, as GitHub derives it.
pub(crate) fn has_anchor(page: &str, anchor: &str) -> bool {
    prose(page).filter(|(_, line)| line.starts_with('#')).any(|(_, line)| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|&c| c.is_alphanumeric() || "-_".contains(c)).eq(anchor.chars())
    })
}

fn missing_headers(tree: &Tree) -> Vec<String> {
    files(tree, ".rs")
        .filter(|(_, text)| !text.starts_with("//! "))
        .map(|(path, _)| format!("{path}: start the file with a `//!` header"))
        .collect()
}

fn wide_comments(tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in files(tree, ".rs") {
        let mut in_block = false;
        for (number, line) in numbered(text) {
            let Some(words) = comment(line) else {
                in_block = false;
                continue;
            };
            in_block ^= words.starts_with("```");
            let columns_max = if in_block || words.starts_with('|') { BLOCK_COLUMNS_MAX } else { COMMENT_COLUMNS_MAX };
            if line.chars().count() > columns_max {
                problems.push(format!("{path}:{number}: wrap the comment at {columns_max} columns"));
            }
        }
    }
    problems
}

/// Checks the links of Markdown pages, and the names of pages in all other text.
///
/// In Rust files, only comments are checked for citations of pages, because strings also hold file
/// names that are test data.
fn broken_citations(tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in tree {
        let mut check = |number: usize, citation: &str, is_link: bool| {
            let (file, anchor) = citation.split_once('#').unwrap_or((citation, ""));
            let file = if is_link || file.starts_with('.') { resolve(path, file) } else { file.to_owned() };
            if !exists(tree, &file) {
                problems.push(format!("{path}:{number}: {file} does not exist"));
            } else if !anchor.is_empty() && !tree.get(&file).is_some_and(|page| has_anchor(page, anchor)) {
                problems.push(format!("{path}:{number}: {file} has no heading #{anchor}"));
            }
        };
        if path.ends_with(".md") {
            for (number, line) in prose(text) {
                let links = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
                links.filter(|link| !link.contains("://")).for_each(|link| check(number, link, true));
            }
        }
        for (number, line) in numbered(text) {
            for word in line.split(|c| !is_path_char(c) && c != '#').map(|word| word.trim_end_matches('.')) {
                let file = word.split('#').next().unwrap_or_default();
                let names_page = file.strip_suffix(".md").is_some_and(|stem| stem.ends_with(is_name_char));
                let is_citation = match path.rsplit('.').next() {
                    Some("md") => word.starts_with("docs/") && !line.contains(&format!("]({word}")),
                    Some("rs") => comment(line).is_some() || word.starts_with("docs/"),
                    _ => true,
                };
                // A word that starts with a slash is the rest of a URL or an absolute path.
                if names_page && is_citation && !word.starts_with('/') {
                    check(number, word, false);
                }
            }
        }
    }
    problems
}

/// Checks each path in the code spans of the manual. A path names a Rust file or a script, or
/// starts with a top-level folder of the repository.
fn missing_paths(tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in files(tree, ".md").filter(|(path, _)| path.starts_with("docs/") || !path.contains('/')) {
        for (number, line) in prose(text) {
            for word in code_spans(line).flat_map(str::split_whitespace).filter(|word| word.chars().all(is_path_char)) {
                let is_script = word.ends_with(".sh") || word.ends_with(".py");
                let is_path = word.ends_with(".rs")
                    || word.split_once('/').is_some_and(|(top, _)| is_script || exists(tree, top));
                if is_path && !exists(tree, word) {
                    problems.push(format!("{path}:{number}: {word} is not a path from the repository's root"));
                }
            }
        }
    }
    problems
}

/// Returns the first and the last cell of each rule's table row on the manual's page about
/// invariants.
fn rules(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree[INVARIANTS].lines().filter_map(|line| {
        let cells = line.trim().strip_prefix('|')?.strip_suffix('|')?;
        let (name, tests) = (cells.split_once('|')?.0.trim(), cells.rsplit_once('|')?.1);
        name.ends_with(|c: char| c.is_ascii_digit()).then_some((name, tests))
    })
}

/// The names of all functions with a test attribute.
fn test_names(tree: &Tree) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for (_, text) in files(tree, ".rs") {
        let mut is_test = false;
        for line in text.lines().map(str::trim_start) {
            is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
            if let Some(rest) = line.strip_prefix("fn ").or_else(|| line.strip_prefix("async fn ")) {
                names.extend(rest.split('(').next().filter(|_| is_test));
                is_test = false;
            }
        }
    }
    names
}

/// Checks that each rule on the manual's invariants page names a test, and that the tests and
/// deliberately injected bugs that it names exist.
fn missing_tests(tree: &Tree) -> Vec<String> {
    let tests = test_names(tree);
    let code = files(tree, "/plant.rs").flat_map(|(_, text)| text.lines()).filter(|line| comment(line).is_none());
    let bugs: BTreeSet<&str> = code.flat_map(|line| line.split(|c| !is_name_char(c))).collect();
    let mut problems = Vec::new();
    for (rule, cell) in rules(tree) {
        if code_spans(cell).next().is_none() {
            problems.push(format!("rule {rule} names no test"));
        }
        for name in code_spans(cell) {
            let known = if name.starts_with(char::is_uppercase) { &bugs } else { &tests };
            if !known.contains(name) {
                problems.push(format!("rule {rule} names {name}, which does not exist"));
            }
        }
    }
    problems
}

/// Whether a word is the tag of an invariant: B, H, R or P, and a number below 50. Higher numbers
/// are percentiles.
fn is_tag(word: &str) -> bool {
    word.strip_prefix(['B', 'H', 'R', 'P'])
        .and_then(|number| number.parse::<u8>().ok())
        .is_some_and(|number| number < 50)
}

/// Compares the invariant tags (such as R4) in Rust comments with those that the invariants page
/// defines.
fn unmatched_tags(tree: &Tree) -> Vec<String> {
    let defined: BTreeSet<&str> = rules(tree).map(|(name, _)| name).filter(|name| is_tag(name)).collect();
    let mut unused = defined.clone();
    let mut problems = Vec::new();
    for (path, text) in files(tree, ".rs") {
        for (number, line) in numbered(text) {
            for tag in comment(line).unwrap_or_default().split(|c| !is_name_char(c)).filter(|word| is_tag(word)) {
                unused.remove(tag);
                if !defined.contains(tag) {
                    problems.push(format!("{path}:{number}: {tag} is not defined in {INVARIANTS}"));
                }
            }
        }
    }
    problems.extend(unused.iter().map(|tag| format!("no comment cites {tag}")));
    problems
}

/// Checks that the reason of each ignored test starts with one run. `scripts/lib/runs.sh` chooses
/// the tests by that word, so no script would run any other ignored test.
fn tests_without_a_run(tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in files(tree, ".rs") {
        for (number, line) in numbered(text) {
            let attribute = line.trim_start();
            let is_conditional = attribute.starts_with("#[cfg_attr(") && attribute.contains(" ignore");
            let ignores = attribute.starts_with("#[ignore") || is_conditional;
            let names_run = RUNS.iter().any(|run| attribute.contains(&format!("ignore = \"{run}: ")));
            if ignores && !names_run {
                problems.push(format!("{path}:{number}: start the reason with one of {RUNS:?} and a colon"));
            }
        }
    }
    problems
}

#[track_caller]
fn assert_clean(lint: fn(&Tree) -> Vec<String>) {
    let problems = lint(&repository());
    assert!(problems.is_empty(), "{} problems:\n{}", problems.len(), problems.join("\n"));
}

fn tree_of(files: &[(&str, &str)]) -> Tree {
    files.iter().map(|&(path, text)| (path.to_owned(), text.to_owned())).collect()
}

#[test]
fn every_rust_file_has_a_header() {
    assert_clean(missing_headers);
}

#[test]
fn comments_fit_their_width() {
    assert_clean(wide_comments);
}

#[test]
fn cited_pages_and_headings_exist() {
    assert_clean(broken_citations);
}

#[test]
fn paths_in_the_manual_exist() {
    assert_clean(missing_paths);
}

#[test]
fn every_invariant_names_tests_that_exist() {
    assert!(rules(&repository()).any(|(name, _)| name == "1"), "the lint finds no numbered rule");
    assert_clean(missing_tests);
}

#[test]
fn code_and_invariants_have_the_same_tags() {
    assert_clean(unmatched_tags);
}

#[test]
fn every_ignored_test_belongs_to_one_run() {
    assert_clean(tests_without_a_run);
}

#[test]
fn an_ignored_test_without_a_run_is_found() {
    let lines = ["#[ignore = \"release: slow\"]", "#[ignore]", "  #[ignore = \"slow\"]", "#[cfg_attr(unix, ignore)]"];
    let problems = tests_without_a_run(&tree_of(&[("a.rs", &lines.join("\n"))]));
    let places = Vec::from_iter(problems.iter().map(|problem| problem.split_once(": ").unwrap().0));
    assert_eq!(places, ["a.rs:2", "a.rs:3", "a.rs:4"]);
}

#[test]
fn a_missing_header_is_found() {
    let tree = tree_of(&[("a.rs", "//! A job.\n"), ("b.rs", "/// An item.\nfn b() {}\n"), ("c.sh", "")]);
    assert_eq!(missing_headers(&tree), ["b.rs: start the file with a `//!` header"]);
}

#[test]
fn a_wide_comment_is_found() {
    let line = |start: &str, columns: usize| format!("{start:é<columns$}\n");
    let fence = line("/// ```", 0);
    let fitting = [line("  // ", 100), line("//! | ", 120), fence.clone(), line("/// ", 120), line("f(); // ", 130)];
    let wide = [fence.clone(), line("/// ", 121), fence, line("  /// ", 101)];
    let tree = tree_of(&[("a.rs", &fitting.concat()), ("b.rs", &wide.concat())]);
    assert_eq!(
        wide_comments(&tree),
        ["b.rs:2: wrap the comment at 120 columns", "b.rs:4: wrap the comment at 100 columns"]
    );
}

#[test]
fn a_broken_citation_is_found() {
    let tree = tree_of(&[
        ("a.rs", "// See man/a.md#the-vip-port.\n// See gone.md.\nlet data = \"data.md\";"),
        ("b.sh", "# See man/a.md and https://example.com/other.md.\n# See man/a.md#code."),
        ("man/a.md", "## The `VIP` port\n```sh\n# code\n```\n[self](#the-vip-port) [file](../a.rs)"),
        ("man/sub/b.md", "[up](../a.md#the-vip-port) [beside](a.md)\n[self](#none)"),
    ]);
    assert_eq!(
        broken_citations(&tree),
        [
            "a.rs:2: gone.md does not exist",
            "b.sh:2: man/a.md has no heading #code",
            "man/sub/b.md:1: man/sub/a.md does not exist",
            "man/sub/b.md:2: man/sub/b.md has no heading #none",
        ]
    );
}

#[test]
fn a_missing_path_is_found() {
    let page = "`src/log` `src/log/a.rs --flag` `data/broker-a`\n`src/lo`\n`log/a.rs`";
    assert_eq!(
        missing_paths(&tree_of(&[("README.md", page), ("src/log/a.rs", "")])),
        [
            "README.md:2: src/lo is not a path from the repository's root",
            "README.md:3: log/a.rs is not a path from the repository's root",
        ]
    );
}

#[test]
fn a_missing_test_is_found() {
    let tree = tree_of(&[
        (INVARIANTS, "| # | Test |\n| 1 | `holds` (`Early`) |\n| R2 | `helper` (`Late`) |\n| 3 | none |"),
        ("src/plant.rs", "enum Bug { Early }\n#[test]\nfn holds() {}\nfn helper() {}"),
    ]);
    assert_eq!(
        missing_tests(&tree),
        [
            "rule R2 names helper, which does not exist",
            "rule R2 names Late, which does not exist",
            "rule 3 names no test"
        ]
    );
}

#[test]
fn an_unmatched_tag_is_found() {
    let tree = tree_of(&[(INVARIANTS, "| R1 | a |\n| P2 | b |"), ("a.rs", "// Syncs (R1, R12). P99 is a percentile.")]);
    assert_eq!(
        unmatched_tags(&tree),
        [format!("a.rs:1: R12 is not defined in {INVARIANTS}"), "no comment cites P2".to_owned()]
    );
}
