//! Each file, type and function that ARCHITECTURE names must exist.

use std::path::{Path, PathBuf};

const PAGE: &str = include_str!("../../docs/internals/ARCHITECTURE.md");

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The texts between backticks, outside code blocks.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2))
}

fn is_path(name: &str) -> bool {
    name.ends_with('/') || Path::new(name).extension().is_some()
}

/// All files and folders below `directory`, without build output.
fn tree(directory: &Path) -> Vec<PathBuf> {
    let mut paths = vec![directory.to_path_buf()];
    for entry in std::fs::read_dir(directory).into_iter().flatten() {
        let path = entry.unwrap().path();
        if !path.ends_with("target") {
            paths.extend(tree(&path));
        }
    }
    paths
}

fn has_words(source: &str, words: &str) -> bool {
    let ends_word = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_');
    source.match_indices(words).any(|(at, _)| ends_word(&source[at + words.len()..]))
}

/// Whether `source` defines `name`: a type, a function, or `Type::member`.
fn defines(source: &str, name: &str) -> bool {
    let is_type =
        |name| ["struct", "enum", "trait"].iter().any(|kind| has_words(source, &format!("{kind} {name}")));
    match name.split_once("::") {
        Some((owner, variant)) if variant.starts_with(char::is_uppercase) => {
            is_type(owner) && has_words(source, &format!("    {variant}"))
        }
        Some((owner, function)) => has_words(source, &format!("impl {owner}")) && defines(source, function),
        None => is_type(name) || has_words(source, &format!("fn {name}")),
    }
}

#[test]
fn each_path_exists() {
    let folders =
        ["src", "recovery", "openraft", "cluster", "server", "python", "c", "common", "deploy", "tests"];
    let paths: Vec<PathBuf> = folders.iter().flat_map(|folder| tree(&root().join(folder))).collect();
    let named: Vec<&str> = names(PAGE).filter(|name| is_path(name)).collect();
    assert!(named.len() > 50, "{named:?}");
    let missing: Vec<_> =
        named.iter().filter(|name| !paths.iter().any(|path| path.ends_with(name))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn each_table_names_what_its_file_defines() {
    let tables: Vec<&str> = PAGE.split("\n\n").filter(|block| block.contains("| file in `src/` |")).collect();
    assert_eq!(tables.len(), 2, "the layers, and the path of an append");
    for row in tables.iter().flat_map(|table| table.lines().skip(2)) {
        let [file, name, ..] = names(row).collect::<Vec<_>>()[..] else { panic!("{row}") };
        let source = std::fs::read_to_string(root().join("src").join(file)).unwrap();
        assert!(defines(&source, name), "src/{file} does not define {name}");
    }
}

#[test]
fn each_member_of_a_type_exists() {
    let read = |path: PathBuf| std::fs::read_to_string(path).ok();
    let sources: Vec<String> = tree(&root().join("src")).into_iter().filter_map(read).collect();
    let exists = |name: &str| sources.iter().any(|source| defines(source, name));
    assert!(exists("Log::open") && !exists("Log::ope") && !exists("Writer::open_read_only"));
    let missing: Vec<&str> = names(PAGE).filter(|name| name.contains("::") && !exists(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
