//! Checks that the modules of `src` follow the layers in docs/ARCHITECTURE.md. Each module may use
//! only certain other modules. Modules must not use each other in a cycle. Some modules must not do
//! any I/O.
//!
//! The tests read the source files as text. If the code of a module contains `crate::x`, this
//! module uses the module `x`. Tests and comments do not count.

mod allowed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use allowed::ALLOWED;

struct Source {
    path: String,
    module: String,
    /// The source code without comments and tests.
    code: String,
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect(&root, &mut files);
    files.sort();
    let named = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).unwrap();
        let path = path.strip_prefix(&root).unwrap().to_str().unwrap().replace('\\', "/");
        let module = module_of(&path);
        Source { path, module, code: code_of(&text) }
    };
    files.into_iter().map(named).collect()
}

/// Each file in these folders has its own row in the table `ALLOWED`.
const SPLIT: &[&str] = &["engine", "format", "salvage", "segment"];
/// These private files belong to the module `segment`.
const SEGMENT_PARTS: &[&str] = &["mod", "index_file", "index_check", "walk", "write_times"];

/// Returns the module of a file. For example, the file `engine/core.rs` is the module
/// `engine::core`. The file `recovery/plan.rs` belongs to the module `recovery`.
fn module_of(path: &str) -> String {
    let mut parts = path.split('/').map(|part| part.trim_end_matches(".rs"));
    let (top, file) = (parts.next().unwrap(), parts.next());
    match file {
        Some(file) if SPLIT.contains(&top) && !SEGMENT_PARTS.contains(&file) => format!("{top}::{file}"),
        _ => top.to_string(),
    }
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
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
            let item = lines.next().unwrap_or_default();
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

/// Returns all modules whose names follow `crate::` in the source code. The names can be in a path
/// or in braces.
fn named_modules(code: &str) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    for (at, found) in code.match_indices("crate::") {
        let before = code[..at].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || c == '_') {
            continue;
        }
        let rest = &code[at + found.len()..];
        if let Some(list) = rest.strip_prefix('{') {
            let mut depth = 0;
            let mut word = String::new();
            let mut heads = Vec::new();
            let mut is_head = true;
            for c in list.chars() {
                match c {
                    '{' => depth += 1,
                    '}' if depth == 0 => break,
                    '}' => depth -= 1,
                    ',' if depth == 0 => {
                        heads.push(std::mem::take(&mut word));
                        is_head = true;
                    }
                    ':' => is_head = false,
                    c if depth == 0 && is_head && (c.is_alphanumeric() || c == '_') => word.push(c),
                    _ => {}
                }
            }
            heads.push(word);
            named.extend(heads.into_iter().filter(|head| !head.is_empty()));
        } else {
            let word = |text: &str| -> String {
                text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
            };
            let top = word(rest);
            let inner = rest[top.len()..].strip_prefix("::").map(word).unwrap_or_default();
            let is_module = inner.starts_with(|c: char| c.is_ascii_lowercase());
            let split = SPLIT.contains(&top.as_str()) && is_module;
            named.insert(if split { format!("{top}::{inner}") } else { top });
        }
    }
    named
}

fn edges() -> BTreeMap<String, BTreeMap<String, String>> {
    let mut edges: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for source in sources().into_iter().filter(|source| source.module != "lib") {
        let from = edges.entry(source.module.clone()).or_default();
        for named in named_modules(&source.code) {
            // Every module may use `mutant`. With this module, the tests switch on deliberate bugs.
            if named != source.module && named != "mutant" {
                from.entry(named).or_insert_with(|| source.path.clone());
            }
        }
    }
    edges
}

#[test]
fn modules_have_only_allowed_dependencies() {
    let mut wrong = Vec::new();
    for (from, named) in edges() {
        let Some((_, allowed)) = ALLOWED.iter().find(|(module, _)| *module == from) else {
            wrong.push(format!("module {from} has no row: it names {:?}", named.keys().collect::<Vec<_>>()));
            continue;
        };
        for (to, path) in named {
            if !allowed.contains(&to.as_str()) {
                wrong.push(format!("{path} names crate::{to}"));
            }
        }
    }
    assert!(wrong.is_empty(), "not in the table of allowed edges:\n  {}", wrong.join("\n  "));
}

#[test]
fn no_circles() {
    let edges = edges();
    let reach = |from: &str| {
        let mut seen = BTreeSet::new();
        let mut next = vec![from.to_string()];
        while let Some(at) = next.pop() {
            let named = edges.get(&at).into_iter().flat_map(BTreeMap::keys);
            for to in named {
                if seen.insert(to.clone()) {
                    next.push(to.clone());
                }
            }
        }
        seen
    };
    let reached: BTreeMap<&String, BTreeSet<String>> = edges.keys().map(|from| (from, reach(from))).collect();
    let mut circles = BTreeSet::new();
    for (from, to) in &reached {
        if to.contains(*from) {
            let circle: Vec<&str> = reached
                .iter()
                .filter(|(other, back)| to.contains(**other) && back.contains(*from))
                .map(|(other, _)| other.as_str())
                .collect();
            circles.insert(circle);
        }
    }
    assert!(circles.is_empty(), "circles: {circles:?}");
}

fn who_names(needle: &str) -> Vec<String> {
    sources().into_iter().filter(|source| source.code.contains(needle)).map(|source| source.path).collect()
}

#[test]
fn system_apis_are_used_only_in_the_os_module() {
    for needle in
        ["std::fs", "fs2", "rustix", "std::process", "SystemTime", "RandomState", "std::env", "std::net"]
    {
        let named = who_names(needle);
        // `mutant.rs` reads an environment variable, but only in test builds.
        let is_switch = |path: &str| needle == "std::env" && path == "mutant.rs";
        // `times.rs` converts the times that a caller passes. `times.rs` does not read the clock.
        let converts = |path: &str| needle == "SystemTime" && path == "times.rs";
        assert!(
            named.iter().all(|path| path.starts_with("disk/os/") || is_switch(path) || converts(path)),
            "{needle} is named in {named:?}"
        );
    }
    for needle in ["std::thread", "arc_swap", "shuttle::"] {
        let named = who_names(needle);
        // shuttle never runs the fork handler. So the fork handler can use `arc_swap` directly.
        let is_fork_handler = |path: &str| needle == "arc_swap" && path == "disk/fork.rs";
        assert!(
            named.iter().all(|path| path == "sync.rs" || is_fork_handler(path)),
            "{needle} is named in {named:?}"
        );
    }
    let mapped = who_names("memmap2");
    assert!(
        mapped.iter().all(|path| ["disk/os/file.rs", "disk/map.rs", "disk/raw.rs"].contains(&path.as_str())),
        "{mapped:?}"
    );
    assert_eq!(
        who_names("Instant"),
        ["engine/commit_delay.rs", "engine/threads.rs", "metrics.rs", "sync.rs"],
        "only background work, metrics, a caller's time-out and the wait before a commit depend on elapsed time"
    );
    let not_safe: Vec<_> = sources()
        .into_iter()
        .filter(|source| {
            source.code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe")
        })
        .map(|source| source.path)
        .collect();
    assert_eq!(not_safe, ["disk/raw.rs"], "unsafe stands in one module");
}

/// A pure module does no I/O, does not read the clock, uses no random numbers, and starts no
/// threads.
#[test]
fn pure_modules_use_no_io_clock_randomness_or_threads() {
    let pure = [
        "format/frame.rs",
        "format/frame/tail.rs",
        "format/scan.rs",
        "format/scan/prefix.rs",
        "format/scan/window.rs",
        "salvage/carve.rs",
        "manifest/edit.rs",
        "manifest/state.rs",
        "recovery/plan.rs",
        "recovery/assessment.rs",
        "recovery/damage.rs",
        "recovery/verdict.rs",
        "recovery/findings.rs",
        "recovery/report.rs",
        "repair/action.rs",
        "repair/cause.rs",
        "repair/apply/journal.rs",
        "repair/search/missing.rs",
        "repair/plan.rs",
        "repair/rebuild/manifest.rs",
    ];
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
    for path in pure {
        let source =
            sources.iter().find(|source| source.path == path).unwrap_or_else(|| panic!("{path} is gone"));
        for word in impure {
            assert!(!source.code.contains(word), "{path} names {word}");
        }
    }
}

#[test]
fn forbidden_module_dependencies_do_not_exist() {
    for (module, strangers) in [
        ("segment::store", &["segment::index", "segment", "manifest", "recovery", "log"][..]),
        ("segment", &["manifest", "recovery", "log", "engine::tail", "engine::commit"]),
        ("manifest", &["segment::store", "segment::index", "segment", "recovery", "log"]),
        ("disk", &["format::frame", "segment::store", "manifest", "log"]),
        ("recovery", &["log", "engine::tail", "engine::commit", "engine::lifecycle", "reader"]),
        ("reader", &["manifest", "engine::lifecycle", "recovery"]),
    ] {
        for stranger in strangers {
            assert!(!edges()[module].contains_key(*stranger), "{module} knows {stranger}");
        }
    }
}

/// The module `inspect` must not call any function that writes.
#[test]
fn inspect_never_writes() {
    let sources = sources();
    let source = sources.iter().find(|source| source.path == "recovery/inspect.rs").unwrap();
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

#[test]
fn the_source_parser_finds_module_references() {
    let code = code_of(
        "use crate::{a, b::{c, d}, e::f};\n// crate::no\nlet x = crate::g::h(\"http://x\");\n#[cfg(test)]\nmod tests {\n    use crate::z;\n}\nfn i() { crate::j() }\n",
    );
    let named: Vec<String> = named_modules(&code).into_iter().collect();
    assert_eq!(named, ["a", "b", "e", "g", "j"]);
    assert!(sources().len() > 20);
}
