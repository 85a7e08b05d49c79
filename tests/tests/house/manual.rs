//! Lints for the manual as a whole: its table of contents, and its choice of words.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{Tree, assert_clean, files, resolve, tree_of};

const CONTENTS: &str = "docs/README.md";

/// Words that the pages for users have given up, each with the word in use.
const RETIRED: [(&str, &str); 4] = [
    ("failover", "fail-over"),
    ("handover", "hand-over"),
    ("planner", "balancer"),
    ("subscription group", "consumer group"),
];

fn unlisted_pages(tree: &Tree) -> Vec<String> {
    let links = Parser::new_ext(&tree[CONTENTS], Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => Some(resolve(CONTENTS, dest_url.split('#').next()?)),
        _ => None,
    });
    let listed = Vec::from_iter(links.chain([CONTENTS.to_owned()]));
    files(tree, ".md")
        .filter(|(path, _)| path.starts_with("docs/") && !listed.iter().any(|it| it == path))
        .map(|(path, _)| format!("{path}: link to this page in {CONTENTS}"))
        .collect()
}

/// The words of a page in lower case, each with its place in bytes. Code and links to the
/// internals are left out. So are italics, in which a page can quote another product's term.
fn words(page: &str) -> Vec<(usize, String)> {
    let (mut words, mut is_skipped) = (Vec::new(), false);
    for (event, range) in Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter() {
        match event {
            Event::Start(Tag::CodeBlock(_) | Tag::Emphasis) => is_skipped = true,
            Event::Start(Tag::Link { dest_url, .. }) => is_skipped = dest_url.contains("internals/"),
            Event::End(TagEnd::CodeBlock | TagEnd::Emphasis | TagEnd::Link) => is_skipped = false,
            // The headings of commands start with the program's name.
            Event::Text(text) if !is_skipped && !text.starts_with("ledgermq ") => {
                let parts = text.split_whitespace().map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
                words.extend(parts.map(|word| (range.start, word.to_lowercase())));
            }
            _ => {}
        }
    }
    words
}

fn retired_words(tree: &Tree) -> Vec<String> {
    let is_english_for_users = |path: &str| match path.strip_prefix("docs/") {
        Some(rest) => !rest.contains('/'),
        None => ["README.md", "client/README.md"].contains(&path),
    };
    let mut problems = Vec::new();
    for (path, page) in files(tree, ".md").filter(|(path, _)| is_english_for_users(path)) {
        let words = words(page);
        for (retired, used) in RETIRED {
            for run in words.windows(retired.split(' ').count()) {
                let phrase = Vec::from_iter(run.iter().map(|(_, word)| word.as_str())).join(" ");
                if phrase.trim_end_matches(['s', '\'']) == retired {
                    let number = page[..run[0].0].matches('\n').count() + 1;
                    problems.push(format!("{path}:{number}: write \"{used}\" instead of \"{retired}\""));
                }
            }
        }
    }
    problems
}

#[test]
fn the_table_of_contents_lists_every_page() {
    assert_clean(unlisted_pages);
}

#[test]
fn pages_for_users_have_no_retired_word() {
    assert_clean(retired_words);
}

#[test]
fn an_unlisted_page_is_found() {
    let page = |name: &str| (format!("docs/{name}.md"), String::new());
    let mut tree = tree_of(&[(CONTENTS, "[A](a.md#top), [B](zh/b.md) and `c.md`"), ("CHANGELOG.md", "")]);
    tree.extend(["a", "zh/b", "c"].map(page));
    assert_eq!(unlisted_pages(&tree), [format!("{}: link to this page in {CONTENTS}", page("c").0)]);
}

#[test]
fn a_retired_word_is_found() {
    let page = "A [fail-over](failover.md), `drill failover`, *planner*.\n```\nplanner\n```\nTwo Failovers, a subscription\ngroup.";
    assert_eq!(
        retired_words(&tree_of(&[("README.md", page), ("docs/internals/planner.md", "The planner")])),
        [
            "README.md:5: write \"fail-over\" instead of \"failover\"",
            "README.md:5: write \"consumer group\" instead of \"subscription group\"",
        ]
    );
}
