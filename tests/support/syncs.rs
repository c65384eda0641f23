//! Finds each place in the library that syncs a file or a directory, and the test that needs it.
//!
//! A *helper* is a function whose name begins with `sync_`, and which has `#[track_caller]`. A *place*
//! is a call of a helper from any other function. Invariant: each place has either a line in
//! `syncs.txt`, or a comment that says why no crash needs it.

use std::collections::BTreeMap;
use std::path::Path;

const TABLE: &str = include_str!("syncs.txt");
const EXCUSE: &str = "No crash needs this sync";
const SUITES: [&str; 5] = ["api", "files", "invariants", "objects", "repair"];

/// A sync, and the test that must fail without it.
pub struct Proof {
    /// The value of `STONELOG_MUTANT` that leaves the sync out.
    pub mutant: String,
    /// The test binary.
    pub suite: &'static str,
    pub test: &'static str,
}

struct Place {
    /// The file, the function, and the number of the place in it. Other edits do not change this.
    key: String,
    mutant: String,
    is_excused: bool,
}

struct Function<'a> {
    name: &'a str,
    is_helper: bool,
    /// The indexes of its lines, after the one with its name.
    body: std::ops::Range<usize>,
}

/// # Panics
/// Panics if `syncs.txt` does not list exactly the places without an excuse.
pub fn proofs() -> Vec<Proof> {
    let mut rows: BTreeMap<&str, (&str, &str)> = TABLE.lines().map(row).collect();
    let mut proofs = Vec::new();
    let mut unproven = Vec::new();
    for Place { key, mutant, .. } in places().into_iter().filter(|place| !place.is_excused) {
        match rows.remove(key.as_str()) {
            Some((suite, test)) => proofs.push(Proof { mutant, suite, test }),
            None => unproven.push(format!("{key} (STONELOG_MUTANT={mutant})")),
        }
    }
    assert!(
        unproven.is_empty(),
        "For each of these syncs, add a test that fails without it to tests/support/syncs.txt. Or begin \
         a comment above it with \"{EXCUSE}\", and say why:\n{}",
        unproven.join("\n")
    );
    assert!(rows.is_empty(), "tests/support/syncs.txt lists syncs that are gone: {:?}", rows.keys());
    proofs
}

fn row(line: &str) -> (&str, (&str, &str)) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [key, suite, test] = words[..] else { panic!("a line of syncs.txt needs three words: {line}") };
    assert!(SUITES.contains(&suite), "no run of the mutants covers the suite {suite}");
    (key, (suite, test))
}

fn places() -> Vec<Place> {
    let mut sources = BTreeMap::new();
    read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src"), "", &mut sources);
    let files: Vec<(&String, Vec<&str>)> =
        sources.iter().map(|(file, text)| (file, without_tests(text))).collect();
    let all = files.iter().flat_map(|(_, lines)| functions(lines));
    let helpers: Vec<String> = all.filter(|it| it.is_helper).map(|it| format!("{}(", it.name)).collect();
    // The disks implement the syncs, and do not decide when one is needed.
    let users = files.iter().filter(|(file, _)| !file.starts_with("disk/"));
    users.flat_map(|(file, lines)| places_in(file, lines, &helpers)).collect()
}

fn read_sources(folder: &Path, prefix: &str, sources: &mut BTreeMap<String, String>) {
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type().unwrap().is_dir() {
            read_sources(&entry.path(), &format!("{name}/"), sources);
        } else if name.ends_with(".rs") && !name.ends_with("/tests.rs") {
            sources.insert(name, std::fs::read_to_string(entry.path()).unwrap());
        }
    }
}

fn without_tests(text: &str) -> Vec<&str> {
    text.lines().take_while(|line| *line != "mod tests {").collect()
}

/// A function ends where the next one begins. That is exact enough, because only functions have calls.
fn functions<'a>(lines: &[&'a str]) -> Vec<Function<'a>> {
    let starts: Vec<(usize, &str)> =
        lines.iter().enumerate().filter_map(|(index, line)| Some((index, function_name(line)?))).collect();
    let ends = starts.iter().skip(1).map(|(index, _)| *index).chain([lines.len()]);
    let function = |(&(index, name), end): (&(usize, &'a str), usize)| {
        let is_helper = name.starts_with("sync_") && lines[index - 1].trim() == "#[track_caller]";
        Function { name, is_helper, body: index + 1..end }
    };
    starts.iter().zip(ends).map(function).collect()
}

fn function_name(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("fn ").filter(|_| !is_comment(line))?;
    rest.split(['(', '<']).next()
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

fn places_in(file: &str, lines: &[&str], helpers: &[String]) -> Vec<Place> {
    let calls_helper = |line: &str| !is_comment(line) && helpers.iter().any(|helper| line.contains(helper));
    let mut places = Vec::new();
    for function in functions(lines).into_iter().filter(|it| !it.is_helper) {
        let calls = function.body.filter(|index| calls_helper(lines[*index]));
        for (number, index) in (1..).zip(calls) {
            let mut comment = lines[..index].iter().rev().take_while(|line| is_comment(line));
            places.push(Place {
                key: format!("{file}:{}:{number}", function.name),
                mutant: format!("src/{file}:{}", index + 1),
                is_excused: comment.any(|line| line.contains(EXCUSE)),
            });
        }
    }
    places
}
