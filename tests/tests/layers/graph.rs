//! The import graph of a crate: an edge leads from a file to the file that defines a name it uses.
//!
//! The import graph holds the files that `lib.rs` reaches through `mod` outside test code. A name
//! is followed through every re-export. A method call names no path, so it adds no edge.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::tokens::{DEFINING, Token, is_word, item_len, product_tokens};

/// The index of `lib.rs` among the modules.
const ROOT: usize = 0;
/// Maximum number of imports followed to resolve a name. It ends the search through imports that
/// name themselves, such as `use anyhow::anyhow`.
const IMPORT_HOPS_MAX: usize = 8;

#[derive(Clone, Default)]
pub(super) struct Place {
    /// Path of the module's file below the crate's `src`.
    pub(super) file: String,
    /// The top-level module that the file belongs to. Empty for `lib.rs`.
    pub(super) top_level: String,
}

/// An edge of the import graph: the first use of `item` in a file.
pub(super) struct Arrow {
    pub(super) from: Place,
    pub(super) to: Place,
    line: usize,
    item: String,
}

impl fmt::Display for Arrow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} -> {} ({})", self.from.file, self.line, self.to.file, self.item)
    }
}

type Segments = Vec<String>;

#[derive(Default)]
struct Module {
    place: Place,
    /// The folder that holds the files of this module's submodules: empty, or with a slash at its
    /// end.
    folder: String,
    parent: usize,
    children: BTreeMap<String, usize>,
    defined: BTreeSet<String>,
    imports: BTreeMap<String, Segments>,
    globs: Vec<Segments>,
    /// Every path in the module's code, with its line.
    paths: Vec<(Segments, usize)>,
}

/// What a Rust path resolves to: the index of a module, and the name of an item in it unless the
/// path names the module itself.
type Target<'a> = (usize, Option<&'a str>);

pub(super) struct Graph {
    modules: Vec<Module>,
}

impl Graph {
    /// Builds a crate's import graph. `read` returns a file by its path below the crate's `src`.
    pub(super) fn read(read: &dyn Fn(&str) -> Option<String>) -> Self {
        let place = Place { file: "lib.rs".into(), top_level: String::new() };
        let mut graph = Self { modules: vec![Module { place, ..Module::default() }] };
        graph.parse(ROOT, &product_tokens(&read("lib.rs").unwrap()), read);
        graph
    }

    pub(super) fn top_level_modules(&self) -> Vec<&str> {
        self.modules[ROOT].children.keys().map(String::as_str).collect()
    }

    pub(super) fn files(&self) -> BTreeSet<&str> {
        self.modules.iter().map(|module| module.place.file.as_str()).collect()
    }

    pub(super) fn arrows(&self) -> Vec<Arrow> {
        let (mut seen, mut arrows) = (BTreeSet::new(), Vec::new());
        for (index, module) in self.modules.iter().enumerate() {
            for (path, line) in &module.paths {
                let Some((target, Some(item))) = self.resolve(index, path, 0) else { continue };
                let (from, definer) = (&module.place, &self.modules[target].place);
                // A file may import an item through a re-export in a top-level module other than
                // the one that defines it. The file then depends on both modules.
                let named = self.resolve(index, &path[..path.len() - 1], 0).filter(|(_, item)| item.is_none());
                let third = named
                    .map(|(named, _)| &self.modules[named].place)
                    .filter(|named| !["", &from.top_level, &definer.top_level].contains(&named.top_level.as_str()));
                for to in [definer].into_iter().chain(third) {
                    if from.file != to.file && seen.insert((&from.file, &to.file, item)) {
                        arrows.push(Arrow { from: from.clone(), to: to.clone(), line: *line, item: item.into() });
                    }
                }
            }
        }
        arrows
    }

    fn parse(&mut self, index: usize, mut tokens: &[Token<'_>], read: &dyn Fn(&str) -> Option<String>) {
        while let [first, second, ..] = tokens {
            let module = &mut self.modules[index];
            let mut len = 1;
            if first.text == "mod" {
                len = item_len(tokens);
                self.parse_child(index, second.text, &tokens[2..len], read);
            } else if first.text == "use" && second.text != "<" {
                len += module.parse_use(Vec::new(), &tokens[1..]);
            } else if DEFINING.contains(&first.text) {
                module.defined.insert(second.text.into());
            } else if is_word(first.text) && second.text == "::" {
                let mut path = vec![first.text.to_string()];
                while matches!(&tokens[len..], [colons, word, ..] if colons.text == "::" && is_word(word.text)) {
                    path.push(tokens[len + 1].text.into());
                    len += 2;
                }
                module.paths.push((path, first.line));
            }
            tokens = &tokens[len..];
        }
    }

    /// Parses the submodule `name` of `parent`. `body` is the semicolon or the block that follows
    /// `mod name`.
    fn parse_child(&mut self, parent: usize, name: &str, body: &[Token<'_>], read: &dyn Fn(&str) -> Option<String>) {
        let index = self.modules.len();
        self.modules[parent].children.insert(name.into(), index);
        let stem = format!("{}{name}", self.modules[parent].folder);
        let top_level = stem.split('/').next().unwrap().to_string();
        let place = Place { file: self.modules[parent].place.file.clone(), top_level };
        self.modules.push(Module { place, folder: format!("{stem}/"), parent, ..Module::default() });
        if body[0].text == "{" {
            return self.parse(index, body, read);
        }
        let file = format!("{stem}.rs");
        let source = read(&file).unwrap_or_else(|| panic!("module {stem} has no file"));
        self.modules[index].place.file = file;
        self.parse(index, &product_tokens(&source), read);
    }

    /// Follows `path` from the module `at`. Returns `None` for a path that leaves the crate.
    fn resolve<'a>(&'a self, mut at: usize, path: &'a [String], hops: usize) -> Option<Target<'a>> {
        for (position, segment) in path.iter().enumerate() {
            at = match segment.as_str() {
                "crate" => ROOT,
                "super" => self.modules[at].parent,
                "self" => at,
                "*" => return (position > 0).then_some((at, Some("*"))),
                name => match self.look_up(at, name, position + 1 == path.len(), hops) {
                    Some((module, None)) => module,
                    // The name is not found although the path leads into a module of this crate, so
                    // a macro must have defined it there.
                    None if position > 0 && hops == 0 && at != ROOT => return Some((at, Some(name))),
                    item_or_foreign => return item_or_foreign,
                },
            };
        }
        Some((at, None))
    }

    fn look_up<'a>(&'a self, at: usize, name: &'a str, is_last: bool, hops: usize) -> Option<Target<'a>> {
        if hops > IMPORT_HOPS_MAX {
            return None;
        }
        let module = &self.modules[at];
        let child = module.children.get(name).map(|child| (*child, None));
        // A function and a module may have the same name. Before the last segment of a path, the
        // name must mean the module.
        if child.is_some() && !is_last {
            return child;
        }
        let through_glob = |glob: &'a Segments| match self.resolve(at, glob, hops + 1)? {
            (source, None) => self.look_up(source, name, is_last, hops + 1),
            _ => None,
        };
        (module.imports.get(name).and_then(|path| self.resolve(at, path, hops + 1)))
            .or_else(|| module.defined.contains(name).then_some((at, Some(name))))
            .or(child)
            .or_else(|| module.globs.iter().find_map(through_glob))
    }
}

impl Module {
    /// Reads one `use` tree that continues `path`, and returns the number of its tokens.
    fn parse_use(&mut self, mut path: Segments, tokens: &[Token<'_>]) -> usize {
        let mut len = 0;
        while tokens[len].text != "{" && tokens[len + 1].text == "::" {
            path.push(tokens[len].text.into());
            len += 2;
        }
        let last = tokens[len];
        len += 1;
        if last.text == "{" {
            while tokens[len].text != "}" {
                len += if tokens[len].text == "," { 1 } else { self.parse_use(path.clone(), &tokens[len..]) };
            }
            return len + 1;
        }
        let mut name = if last.text == "self" { path.last().unwrap().clone() } else { last.text.into() };
        if tokens[len].text == "as" {
            name = tokens[len + 1].text.into();
            len += 2;
        }
        if last.text == "*" {
            self.globs.push(path.clone());
        }
        path.push(last.text.into());
        self.imports.insert(name, path.clone());
        self.paths.push((path, last.line));
        len
    }
}
