//! Guards the commands and flags that commit f9fe43e2 added. Never edit this file.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

const JSON: &str = "\"schema_version\"";

fn command(home: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    command.args(line.split(' ')).current_dir(home);
    command
}

/// Runs each line, and compares its exit code and a part of its output.
fn script(home: &Path, lines: &[(&str, i32, &str)]) {
    for (line, code, part) in lines {
        let (line, file) = line.split_once(" > ").map_or((*line, None), |(line, file)| (line, Some(file)));
        let output = command(home, line).output().unwrap();
        let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(
            output.status.code() == Some(*code) && text.contains(part),
            "{line}: {}\n{text}{errors}",
            output.status
        );
        file.into_iter().for_each(|file| std::fs::write(home.join(file), &output.stdout).unwrap());
    }
}

/// Appends to `log` in `home`. Record N is the text "rN".
fn append(home: &Path, offsets: std::ops::Range<u64>) {
    let log = stonelog::Options::new().segment_bytes(4096).open(home.join("log")).unwrap();
    log.append_at(offsets.start, offsets.map(|offset| format!("r{offset}"))).unwrap();
    log.put_meta("owner", "anna").unwrap();
    log.close().unwrap();
}

#[test]
fn commands_for_backups() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    append(home, 0..10);
    script(home, &[("backup log copy --keep 7d", 0, ""), ("backup log linked --link --force", 0, "")]);
    append(home, 10..20);
    script(
        home,
        &[
            ("backup log copy --json", 0, JSON),
            ("history copy", 0, "0..20"),
            ("history copy --json", 0, JSON),
            ("verify copy", 0, ""),
            ("verify copy --heal-from log --json", 0, JSON),
            ("restore copy first --backup 1", 0, ""),
            ("dump first --from 9 --format lines", 0, "r9\n"),
            ("restore copy part --backup 2 --offset 15 --force --json", 0, JSON),
            ("dump part --from 14 --format lines", 0, "r14\n"),
            ("restore copy timed --time now", 0, ""),
            ("dump timed --since yesterday --until 4102444800 --format lines", 0, "r18\nr19\n"),
            ("restore copy both --time now --offset 3", 16, ""),
            ("backup first copy", 8, ""),
            ("check log --search copy", 0, ""),
            ("prune copy", 16, ""),
            ("prune copy --older-than 30d --json", 0, JSON),
            ("prune copy --backup 1 --apply", 0, ""),
            ("restore copy gone --backup 1", 8, ""),
            ("verify nowhere", 8, ""),
            ("backup log copy --follow --keep 1h --help", 0, "--follow"),
        ],
    );
}

#[test]
fn commands_for_records_values_and_consumers() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    append(home, 0..10);
    script(
        home,
        &[
            ("value log", 0, "owner"),
            ("value log owner", 0, "anna"),
            ("value log nobody", 8, ""),
            ("dump log --follow --consumer audit --limit 3 --format lines", 0, "r0\nr1\nr2\n"),
            ("dump log --follow --consumer audit --limit 1", 0, "3\tr3\n"),
            ("forget log audit", 0, ""),
            ("dump log --follow --consumer audit --limit 1", 0, "0\tr0\n"),
            ("dump log --from 5 --format lines > lines", 0, "r5\n"),
            ("dump log --from 5 --format json > json", 0, "\"offset\""),
            ("dump log --from 5 --format raw > raw", 0, "r5"),
            ("import lines a --format lines", 0, ""),
            ("dump a", 0, "0\tr5\n"),
            ("import json b --format json", 0, ""),
            ("dump b", 0, "5\tr5\n"),
            ("import json c --format json --renumber", 0, ""),
            ("dump c", 0, "0\tr5\n"),
            ("import raw d --format raw", 0, ""),
            ("dump d", 0, "4\tr9\n"),
            ("import lines e --format json", 8, ""),
            ("import lines e", 16, ""),
        ],
    );
    let mut import = command(home, "import - piped --format lines -q").stdin(Stdio::piped()).spawn().unwrap();
    import.stdin.take().unwrap().write_all(b"stone\n").unwrap();
    assert!(import.wait().unwrap().success());
    script(home, &[("dump piped", 0, "0\tstone\n")]);
}
