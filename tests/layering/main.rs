//! Checks that the library, the cluster and the server follow their layers. A folder may use only
//! lower layers. Modules must not use each other in a cycle. Some modules must not do any I/O.
//!
//! The tests read the source files as text. Each path that starts with `crate` or `super` counts as
//! an import. Tests and comments do not count.

mod allowed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use allowed::{CLUSTER_FOLDERS, CLUSTER_LAYERS, LAYERS, MOST_FILES, PURE, RESERVED, SERVER_LAYERS};

/// A path below the crate's root, such as `["engine", "core", "Core"]`.
type Names = Vec<String>;

struct Source {
    path: String,
    module: Names,
    /// The source code without comments and tests.
    code: String,
}

impl Source {
    fn new(path: &str, text: &str) -> Source {
        let names = path.trim_end_matches(".rs").split('/').filter(|name| *name != "mod");
        Source { path: path.to_string(), module: names.map(str::to_string).collect(), code: code_of(text) }
    }

    /// `allowed.rs` explains the patterns.
    fn matches(&self, pattern: &str) -> bool {
        let (folder, file) = pattern.split_at(pattern.rfind('/').map_or(0, |at| at + 1));
        self.path.starts_with(folder) && (file.is_empty() || self.path.rsplit('/').next() == Some(file))
    }

    fn imports(&self) -> Vec<Names> {
        let mut spaced = String::new();
        for c in self.code.replace("::", " :: ").chars() {
            if c.is_alphanumeric() || "_:".contains(c) {
                spaced.push(c)
            } else {
                spaced.extend([' ', c, ' '])
            }
        }
        let mut tokens = spaced.split_whitespace().peekable();
        let mut found = Vec::new();
        while let Some(token) = tokens.next() {
            let start = match token {
                "crate" => &[],
                "super" => &self.module[..self.module.len() - 1],
                _ => continue,
            };
            if tokens.next_if_eq(&"::").is_some() {
                expand(&mut tokens, start.to_vec(), &mut found);
            }
        }
        found
    }
}

/// Reads the rest of a path after `::`. A list in braces gives one path for each of its items.
fn expand(
    tokens: &mut std::iter::Peekable<std::str::SplitWhitespace<'_>>,
    mut path: Names,
    found: &mut Vec<Names>,
) {
    match tokens.next().unwrap() {
        "{" => {
            while tokens.next_if_eq(&"}").is_none() {
                expand(tokens, path.clone(), found);
                if tokens.next_if_eq(&"as").is_some() {
                    tokens.next();
                }
                tokens.next_if_eq(&",");
            }
            return;
        }
        "super" => drop(path.pop()),
        name => path.push(name.to_string()),
    }
    if tokens.next_if_eq(&"::").is_some() { expand(tokens, path, found) } else { found.push(path) }
}

fn sources() -> Vec<Source> {
    sources_in("../src")
}

fn sources_in(folder: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut files = Vec::new();
    collect(&root, &mut files);
    files.sort();
    let read = |path: PathBuf| {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap().replace('\\', "/");
        Source::new(&name, &std::fs::read_to_string(&path).unwrap())
    };
    files.into_iter().map(read).collect()
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            files.push(path);
        }
    }
}

/// Returns the source code without comments and tests. The tests begin at a line that starts with
/// `#[cfg(test)]`. By convention, all code after this line is test code.
fn code_of(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]" {
            let item = lines.find(|line| !line.starts_with("#[")).unwrap_or_default();
            if item.ends_with('{') {
                for inner in lines.by_ref() {
                    if inner == "}" {
                        break;
                    }
                }
            }
            continue;
        }
        let line = match line.find("//") {
            // A web address in a string contains two slashes. These slashes do not begin a comment.
            Some(at) if !line[..at].ends_with(':') => &line[..at],
            _ => line,
        };
        code.push_str(line);
        code.push('\n');
    }
    code
}

/// Returns the imports that do not lead to a lower layer.
fn upward_imports(sources: &[Source], layers: &[&[&str]]) -> BTreeSet<String> {
    upward_imports_in(&[], sources, layers)
}

/// Like [`upward_imports`], among the children of the module `parent`.
fn upward_imports_in(parent: &[String], sources: &[Source], layers: &[&[&str]]) -> BTreeSet<String> {
    let row = |folder: &str| layers.iter().position(|row| row.contains(&folder));
    let mut wrong = BTreeSet::new();
    for source in sources.iter().filter(|source| source.path != "lib.rs") {
        let Some([from, ..]) = source.module.strip_prefix(parent) else { continue };
        let Some(own) = row(from) else {
            wrong.insert(format!("{from} is in no layer"));
            continue;
        };
        for import in source.imports() {
            let Some([to, ..]) = import.strip_prefix(parent) else { continue };
            if to != from && row(to).is_none_or(|other| other <= own) {
                wrong.insert(format!("{} imports {to}", source.path));
            }
        }
    }
    wrong
}

/// Returns the modules that are part of a cycle. Within each folder, a subfolder counts as one
/// module.
fn cycles(sources: &[Source]) -> BTreeSet<String> {
    let modules: BTreeSet<&[String]> = sources.iter().map(|source| &source.module[..]).collect();
    let mut edges: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in sources {
        for import in source.imports() {
            let shared = source.module.iter().zip(&import).take_while(|(a, b)| a == b).count();
            let child = |path: &[String]| {
                let child = path.get(..=shared).filter(|child| modules.contains(child));
                child.unwrap_or(&path[..shared]).join("::")
            };
            let (from, to) = (child(&source.module), child(&import));
            if from != to {
                edges.entry(from).or_default().insert(to);
            }
        }
    }
    let reaches_itself = |start: &&String| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![*start]);
        while let Some(at) = next.pop() {
            next.extend(edges.get(at).into_iter().flatten().filter(|to| seen.insert(*to)));
        }
        seen.contains(start)
    };
    edges.keys().filter(reaches_itself).cloned().collect()
}

#[test]
fn folders_import_only_lower_layers() {
    assert_eq!(upward_imports(&sources(), LAYERS), BTreeSet::new());
}

#[test]
fn no_circles() {
    assert_eq!(cycles(&sources()), BTreeSet::new());
}

#[test]
fn the_cluster_has_layers_and_no_circles() {
    let sources = sources_in("../cluster/src");
    assert!(sources.len() > 20);
    assert_eq!(upward_imports(&sources, CLUSTER_LAYERS), BTreeSet::new());
    for (folder, layers) in CLUSTER_FOLDERS {
        assert_eq!(upward_imports_in(&[folder.to_string()], &sources, layers), BTreeSet::new());
    }
    assert_eq!(cycles(&sources), BTreeSet::new());
}

#[test]
fn the_server_has_layers_and_no_circles() {
    let sources = sources_in("../server/src");
    assert!(sources.len() > 20);
    assert_eq!((upward_imports(&sources, SERVER_LAYERS), cycles(&sources)), Default::default());
}

#[test]
fn no_folder_of_the_cluster_or_the_server_is_crowded() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut folders = vec![root.join("../cluster/src"), root.join("../server/src")];
    while let Some(folder) = folders.pop() {
        let paths = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
        let (inner, files): (Vec<_>, Vec<_>) = paths.partition(|path| path.is_dir());
        let count = files.iter().filter(|file| !file.ends_with("mod.rs")).count();
        assert!(count <= MOST_FILES, "{} has {count} files", folder.display());
        folders.extend(inner);
    }
}

#[test]
fn system_apis_are_used_only_in_the_os_module() {
    let sources = sources();
    for (name, patterns) in RESERVED {
        for source in sources.iter().filter(|source| source.code.contains(name)) {
            assert!(patterns.iter().any(|pattern| source.matches(pattern)), "{} names {name}", source.path);
        }
    }
    let not_safe: Vec<_> = sources
        .into_iter()
        .filter(|source| {
            source.code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe")
        })
        .map(|source| source.path)
        .collect();
    assert_eq!(not_safe, ["disk/raw.rs"], "unsafe stands in one module");
}

#[test]
fn each_thread_starts_without_signals() {
    // The thread for object storage runs the program's own code.
    for source in sources().iter().filter(|source| !source.matches("objects/")) {
        let count = |text| source.code.matches(text).count();
        let threads = count("thread::Builder::new") + count("scoped::Builder::new");
        assert_eq!(count("without_signals("), threads, "{}", source.path);
    }
}

#[test]
fn pure_modules_use_no_io_clock_randomness_or_threads() {
    let impure = [
        "crate::disk",
        "Disk",
        "OpenMode",
        "now_millis",
        "random()",
        "std::fs",
        "std::time",
        "std::thread",
        "std::net",
        "read_at",
        "write_at",
        ".sync(",
        "println!",
        "Mutex",
        "Atomic",
    ];
    let sources = sources();
    for pattern in PURE {
        let pure: Vec<_> = sources.iter().filter(|source| source.matches(pattern)).collect();
        assert!(!pure.is_empty(), "{pattern} is gone");
        for source in pure {
            for word in impure {
                assert!(!source.code.contains(word), "{} names {word}", source.path);
            }
        }
    }
}

/// The module `inspect` must not call any function that writes.
#[test]
fn inspect_never_writes() {
    let sources = sources();
    let source = sources.iter().find(|source| source.matches("recovery/inspect.rs")).unwrap();
    for word in [
        "write",
        "set_length",
        "rename",
        "remove",
        "create",
        "CreateNew",
        "ReadWrite",
        "reserve",
        ".lock(",
        ".sync",
        "sync_dir",
        ".map(length",
        "File::",
    ] {
        assert!(!source.code.contains(word), "inspect.rs names {word}");
    }
}

/// Builds a source file. In `text`, `ROOT` stands for the keyword `crate`.
fn file(path: &str, text: &str) -> Source {
    Source::new(path, &text.replace("ROOT", "crate"))
}

#[test]
fn the_source_parser_finds_module_references() {
    let text = "use ROOT::{a, b::{c as x, d}};\n// ROOT::no\npub(ROOT) fn f() { super::g::h(\"http://x\") }\n\
                #[cfg(test)]\nmod tests {\n    use ROOT::z;\n}\nfn i() { super::super::j() }\n";
    let imports: Vec<_> = file("k/l.rs", text).imports().iter().map(|path| path.join("::")).collect();
    assert_eq!(imports, ["a", "b::c", "b::d", "k::g::h", "j"]);
    assert!(sources().len() > 20);
}

#[test]
fn the_rules_refuse_wrong_imports() {
    for (path, text, wrong) in [
        ("engine/open.rs", "use ROOT::repair::Plan;", "engine/open.rs imports repair"),
        ("segment/store/new.rs", "use ROOT::{disk, log::Log};", "segment/store/new.rs imports log"),
        ("new/mod.rs", "", "new is in no layer"),
    ] {
        assert_eq!(Vec::from_iter(upward_imports(&[file(path, text)], LAYERS)), [wrong]);
    }
    let store = file("replica/storage/store.rs", "use ROOT::{net, replica::compaction::pass};");
    let wrong = upward_imports_in(&["replica".to_string()], &[store], CLUSTER_FOLDERS[0].1);
    assert_eq!(Vec::from_iter(wrong), ["replica/storage/store.rs imports compaction"]);
    let circle = [
        file("engine/a/mod.rs", "use ROOT::engine::b::B;"),
        file("engine/b/mod.rs", ""),
        file("engine/b/c.rs", "use super::super::a::A;"),
    ];
    assert_eq!(Vec::from_iter(cycles(&circle)), ["engine::a", "engine::b"]);
    assert_eq!(cycles(&circle[..2]), BTreeSet::new());
}
