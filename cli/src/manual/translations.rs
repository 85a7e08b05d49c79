//! Checks that each Chinese page follows its English source.
//!
//! The first line of a translation names its source, and the start of that file's SHA-256. The
//! check therefore needs no history, and works in an archive of the sources.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};

use super::command_lines::parser;
use super::mentions::{Kind, mentions};
use super::{pages, read};

const FOLDER: &str = "docs/zh/";
/// The pages that must have a translation.
const TRANSLATED: [&str; 4] = ["README.md", "docs/getting-started.md", "docs/concepts.md", "docs/migration.md"];

/// The text of each page, by its path from the repository's root.
type Manual = BTreeMap<String, String>;

/// The first line of a current translation of this source.
fn header(path: &str, source: &str) -> String {
    let hash = digest(&SHA256, source.as_bytes());
    let start = String::from_iter(hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")));
    format!("<!-- Translated from {path}, SHA-256 {start}. -->")
}

/// The command lines of a page's blocks in their order, and then those of its inline code. A
/// translation may reorder the parts of a sentence, and may repeat a name for a pronoun.
fn command_lines(page: &str) -> Vec<String> {
    let all = mentions(page, &parser());
    let of_kind = |kind| {
        let chosen = all.iter().filter(|mention| mention.kind == kind);
        Vec::from_iter(chosen.filter_map(|mention| Some(format!("`{}`", mention.arguments.as_ref()?.join(" ")))))
    };
    let mut fragments = of_kind(Kind::Fragment);
    fragments.sort();
    fragments.dedup();
    [of_kind(Kind::Whole), fragments].concat()
}

/// Describes the first difference between the command lines of a translation and its source.
fn difference(translation: &str, source: &str) -> Option<String> {
    let (found, wanted) = (command_lines(translation), command_lines(source));
    let at = (0..found.len().max(wanted.len())).find(|at| found.get(*at) != wanted.get(*at))?;
    let [found, wanted] = [&found, &wanted].map(|lines| lines.get(at).map_or("no further command", String::as_str));
    Some(format!("the translation has {found} where its source has {wanted}"))
}

fn stale_translations(manual: &Manual, required: &[&str]) -> Vec<String> {
    let (mut problems, mut untranslated) = (Vec::new(), required.to_vec());
    for (path, translation) in manual.iter().filter(|(path, _)| path.starts_with(FOLDER)) {
        let first_line = translation.lines().next().unwrap_or_default();
        let named = first_line.strip_prefix("<!-- Translated from ").and_then(|rest| rest.split_once(','));
        let Some((source_path, source)) = named.and_then(|(name, _)| manual.get_key_value(name)) else {
            problems
                .push(format!("{path}: start with <!-- Translated from PATH, SHA-256 HASH. -->, where PATH is a page"));
            continue;
        };
        untranslated.retain(|page| page != source_path);
        let wanted = header(source_path, source);
        if first_line != wanted {
            problems.push(format!("{path}: {source_path} has changed. Translate the change, then start with {wanted}"));
        }
        problems.extend(difference(translation, source).map(|difference| format!("{path}: {difference}")));
    }
    problems.extend(untranslated.iter().map(|page| format!("{page}: add its translation to {FOLDER}")));
    problems
}

#[test]
fn every_translation_follows_its_source() {
    let manual = pages().into_iter().map(|path| (path.clone(), read(&path))).collect();
    let problems = stale_translations(&manual, &TRANSLATED);
    assert!(problems.is_empty(), "{} problems:\n{}", problems.len(), problems.join("\n"));
}

#[test]
fn a_stale_translation_is_found() {
    let source = "`admin stats` or `admin cluster`\n```sh\nledgermq dev --nodes 1  # one node\n```";
    let current =
        format!("{}\n`admin cluster`、`admin stats`\n```sh\nledgermq dev --nodes 1 # 单节点\n```", header("a", source));
    let manual = [
        ("a".to_owned(), source.to_owned()),
        ("b".to_owned(), "abc".to_owned()),
        (format!("{FOLDER}current"), current.clone()),
        (format!("{FOLDER}differs"), current.replace("--nodes 1", "--nodes 3")),
        (format!("{FOLDER}old"), header("b", "ab")),
        (format!("{FOLDER}unnamed"), "# 概念".to_owned()),
    ];
    assert_eq!(
        stale_translations(&manual.into(), &["a", "c"]),
        [
            "docs/zh/differs: the translation has `dev --nodes 3` where its source has `dev --nodes 1`",
            "docs/zh/old: b has changed. Translate the change, then start with \
             <!-- Translated from b, SHA-256 ba7816bf8f01cfea. -->",
            "docs/zh/unnamed: start with <!-- Translated from PATH, SHA-256 HASH. -->, where PATH is a page",
            "c: add its translation to docs/zh/",
        ]
    );
}
