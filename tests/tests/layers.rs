//! The imports of every crate point only to lower layers, and its files form no large import cycle.
//!
//! The header of a crate's root file lists the layers, from the top down, in the first `text`
//! block below the heading `# Layers`. A line names the top-level modules of one layer, separated
//! by commas. Text after two spaces is a description. Modules of one layer may import each other,
//! but not in a cycle.

mod crates;
mod graph;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};

use crates::Crate;
use graph::{Arrow, Graph};

/// Maximum number of files in an import cycle. A parent file and its children may share types, but
/// a larger cycle has no place to start reading.
const CIRCLE_FILES_MAX: usize = 10;

/// These crates list no layers, so only the size of their import cycles is checked.
const FLAT: [&str; 6] = ["broker/gateway", "broker/node", "broker/sim", "dledger/sim", "tests", "tests/random"];

/// Returns each top-level module named in the header of `lib.rs`, with its layer. The top layer
/// is 0.
fn layers(lib_rs: &str) -> Vec<(&str, usize)> {
    lib_rs
        .lines()
        .map_while(|line| line.strip_prefix("//!"))
        .skip_while(|line| *line != " # Layers")
        .skip_while(|line| *line != " ```text")
        .skip(1)
        .take_while(|line| *line != " ```")
        .enumerate()
        .flat_map(|(layer, line)| line.split("  ").next().unwrap().split(',').map(move |name| (name.trim(), layer)))
        .filter(|(name, _)| !name.is_empty())
        .collect()
}

/// Returns the cycles of an import graph (sets of nodes that all reach each other), each with the
/// edges inside it.
fn circles<'a>(
    arrows: &[&'a Arrow],
    ends: impl Fn(&'a Arrow) -> (&'a str, &'a str),
) -> Vec<(Vec<&'a str>, Vec<&'a Arrow>)> {
    let mut next = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (from, to) in arrows.iter().map(|arrow| ends(arrow)) {
        next.entry(from).or_default().insert(to);
    }
    let reachable = |start: &'a str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(node) = open.pop() {
            open.extend(next.get(node).into_iter().flatten().filter(|to| seen.insert(**to)));
        }
        seen
    };
    let reach: BTreeMap<_, _> = next.keys().map(|node| (*node, reachable(node))).collect();
    let circle_of = |node: &str| -> Vec<&str> {
        reach[node].iter().copied().filter(|other| reach.get(other).is_some_and(|back| back.contains(node))).collect()
    };
    let circles: BTreeSet<_> = reach.keys().map(|node| circle_of(node)).filter(|nodes| nodes.len() > 1).collect();
    let with_arrows = |nodes: Vec<&'a str>| {
        let inside = |arrow: &&'a Arrow| nodes.contains(&ends(arrow).0) && nodes.contains(&ends(arrow).1);
        let arrows = arrows.iter().copied().filter(inside).collect();
        (nodes, arrows)
    };
    circles.into_iter().map(with_arrows).collect()
}

/// One message for each broken rule. `read` returns a file by its path below the crate's `src`.
fn violations(read: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let lib_rs = read("lib.rs").unwrap();
    let graph = Graph::read(read);
    let modules = graph.top_level_modules();
    let arrows = graph.arrows();
    let mut found = Vec::new();

    let mut layer_of = BTreeMap::new();
    for (name, layer) in layers(&lib_rs) {
        if !modules.contains(&name) {
            found.push(format!("lib.rs: the layers name `{name}`, which is not a module"));
        } else if layer_of.insert(name, layer).is_some() {
            found.push(format!("lib.rs: the layers name `{name}` twice"));
        }
    }
    for name in modules.iter().filter(|name| !layer_of.contains_key(*name)) {
        found.push(format!("lib.rs: module `{name}` is missing from the layers in the header"));
    }

    let mut sideways = Vec::new();
    for arrow in arrows.iter().filter(|arrow| arrow.from.top_level != arrow.to.top_level) {
        let (from, to) = (arrow.from.top_level.as_str(), arrow.to.top_level.as_str());
        match (layer_of.get(from), layer_of.get(to)) {
            (Some(own), Some(other)) if other < own => found.push(format!("{arrow}: `{to}` is above `{from}`")),
            (Some(own), Some(other)) if other == own => sideways.push(arrow),
            _ => {}
        }
    }
    for (names, inside) in circles(&sideways, |arrow| (&arrow.from.top_level, &arrow.to.top_level)) {
        found.push(format!("modules of one layer form a circle: {}{}", names.join(", "), list(inside)));
    }
    found.extend(large_circles(&arrows));
    found
}

fn list(arrows: Vec<&Arrow>) -> String {
    arrows.iter().map(|arrow| format!("\n    {arrow}")).collect()
}

/// One message for each import cycle of more than [`CIRCLE_FILES_MAX`] files.
fn large_circles(arrows: &[Arrow]) -> Vec<String> {
    let circles = circles(&Vec::from_iter(arrows), |arrow| (&arrow.from.file, &arrow.to.file));
    let describe = |(files, inside): (Vec<&str>, _)| {
        let (count, files) = (files.len(), files.join(", "));
        format!("{count} files form a circle, the limit is {CIRCLE_FILES_MAX}: {files}{}", list(inside))
    };
    circles.into_iter().filter(|(files, _)| files.len() > CIRCLE_FILES_MAX).map(describe).collect()
}

#[test]
fn the_imports_of_every_crate_point_downwards() {
    let mut found = Vec::new();
    for member in Crate::all() {
        let read = |file: &str| member.read(file);
        let is_flat = FLAT.contains(&member.folder.as_str());
        let broken = if is_flat { large_circles(&Graph::read(&read).arrows()) } else { violations(&read) };
        found.extend(broken.into_iter().map(|rule| format!("{}/src: {rule}", member.folder)));
    }
    assert!(found.is_empty(), "the header of each lib.rs lists the layers:\n{}", found.join("\n"));
}

/// Returns the layering violations in a sample crate with three layers: `high`, then `left` and
/// `right`, then `low`. `files` adds or replaces source files of that crate.
fn violations_with(files: &[(&str, &str)]) -> Vec<String> {
    let lib_rs = "//! # Layers\n//!\n//! ```text\n//! high    the top, for example\n//! left, right\n//! low\n//! ```\n\
                  mod high; mod left; mod right; mod low; pub use high::*; pub use high::Top as Alias;";
    let plain = [
        ("lib.rs", lib_rs),
        ("high.rs", "mod inner; pub use self::inner::Top; use crate::low::Bottom;"),
        ("high/inner.rs", "pub struct Top;"),
        ("left.rs", "pub struct Left;"),
        ("right.rs", "pub struct Right(crate::left::Left);"),
        ("low.rs", "pub struct Bottom;"),
    ];
    violations(&|path| files.iter().chain(&plain).find(|(name, _)| *name == path).map(|(_, text)| text.to_string()))
}

#[test]
fn an_upward_arrow_is_found_however_it_is_written() {
    for source in [
        "use crate::high::inner::Top;",
        "use super::{left::{self}, high::{inner::{Top as _}}};",
        "use crate::Top;",
        "use crate::Alias;",
        "use crate::high::{self as other}; fn f() { other::Top::new(); }",
        "fn f<'a>(_: &'a str) { g('\"', r#\"\"\"#, \"\\\"\", crate::high::Top); }",
        "mod inline { use super::super::high::Top; }",
        "#[cfg(test)] fn f() {} use crate::Top;",
        "struct S { #[cfg(test)] a: u8, b: crate::Top }",
        "#[cfg(not(test))] use crate::Top;",
    ] {
        let found = violations_with(&[("low.rs", &format!("/* one\ntwo */\n{source}"))]);
        assert_eq!(found, ["low.rs:3 -> high/inner.rs (Top): `high` is above `low`"], "{source}");
    }
}

#[test]
fn a_path_through_a_higher_module_is_an_upward_arrow() {
    let found = violations_with(&[("left.rs", "pub struct Left(crate::high::Bottom);")]);
    assert_eq!(found, ["left.rs:1 -> high.rs (Bottom): `high` is above `left`"]);
}

#[test]
fn an_item_that_a_macro_defines_makes_an_arrow() {
    let found = violations_with(&[("left.rs", "make! { Left }"), ("low.rs", "use crate::left::Left;")]);
    assert_eq!(found, ["low.rs:1 -> left.rs (Left): `left` is above `low`"]);
}

#[test]
fn comments_strings_and_test_code_hold_no_arrows() {
    for source in [
        "/// [`crate::Top`]\n/* /* nested */ crate::Top */",
        "const S: [&str; 2] = [\"\\\" crate::Top\", r#\"\" crate::Top \"#];",
        "#[cfg(test)] mod tests;",
        "#[cfg(test)] mod inline { fn f() {} use crate::Top; }",
        "#[cfg(test)] fn f<A, B>() -> crate::Top { crate::Top }",
        "use other::{high::Top, other};",
    ] {
        let found = violations_with(&[("low.rs", source), ("low/tests.rs", "use crate::Top;")]);
        assert!(found.is_empty(), "{source}: {found:?}");
    }
}

#[test]
fn modules_of_one_layer_must_not_form_a_circle() {
    let found = violations_with(&[("left.rs", "pub struct Left(crate::right::Right);")]);
    let expected = "modules of one layer form a circle: left, right\n    \
                    left.rs:1 -> right.rs (Right)\n    right.rs:1 -> left.rs (Left)";
    assert_eq!(found, [expected]);
}

#[test]
fn the_header_must_name_each_module_once() {
    let lib_rs = "//! # Layers\n//! ```text\n//! left, gone\n//! left\n//! ```\nmod left; mod low;";
    let expected = [
        "lib.rs: the layers name `gone`, which is not a module",
        "lib.rs: the layers name `left` twice",
        "lib.rs: module `low` is missing from the layers in the header",
    ];
    assert_eq!(violations_with(&[("lib.rs", lib_rs)]), expected);
}

#[test]
fn a_circle_of_ten_files_passes_and_one_of_eleven_fails() {
    let ring = |count: usize| {
        let link = |n| (format!("low/f{n}.rs"), format!("pub struct Link(super::f{}::Link);", (n + 1) % count));
        let mut files: Vec<_> = (0..count).map(link).collect();
        files.push(("low.rs".into(), (0..count).map(|n| format!("mod f{n};")).collect()));
        violations_with(&Vec::from_iter(files.iter().map(|(name, text)| (name.as_str(), text.as_str()))))
    };
    assert_eq!(ring(10), [""; 0]);
    let found = ring(11).concat();
    assert!(found.starts_with("11 files form a circle"), "{found}");
    assert!(found.contains("low/f10.rs:1 -> low/f0.rs (Link)"), "{found}");
}
