//! Compares a first backup with `cp` plus `sync`, and shows the peak memory for two sizes of log.
//!
//! The two copies take turns, so that noise affects both. Each backup runs in a process of its own,
//! because the peak memory of a process never falls.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use stonelog::{Backups, Log, RestorePoint};
use stonelog_benches::{fill, home, options};

const RECORD_BYTES: usize = 1024;
const ROUNDS: usize = 7;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [work, log, to] = arguments.as_slice() {
        return child(work, log, to);
    }
    println!(
        "log       cp + sync   backup   speed ratio (range)   again     peak MiB: backup, verify, restore"
    );
    [200, 2000].into_iter().for_each(measure);
}

/// Does one piece of work, and prints the peak memory in KiB.
fn child(work: &str, log: &str, to: &str) {
    match work {
        "backup" => _ = Backups::new(to).save(&Log::open_read_only(log).unwrap()).unwrap(),
        "verify" => assert_eq!(Backups::new(to).verify(None).unwrap().damage, []),
        _ => _ = Backups::new(to).restore(format!("{to}/restored"), RestorePoint::newest()).unwrap(),
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    println!("{}", peak.unwrap_or("0"));
}

/// Returns the seconds that the command takes, and the number that it prints.
fn time(command: &mut Command) -> (f64, u64) {
    let start = Instant::now();
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    (start.elapsed().as_secs_f64(), String::from_utf8_lossy(&output.stdout).trim().parse().unwrap_or(0))
}

fn median(mut values: Vec<f64>) -> (f64, f64, f64) {
    values.sort_by(f64::total_cmp);
    (values[values.len() / 2], values[0], values[values.len() - 1])
}

fn measure(mebibytes: u64) {
    let home = home();
    let (log, to) = (home.path().join("log"), home.path().join("copy"));
    fill(&log, options(), RECORD_BYTES, (mebibytes << 20) / RECORD_BYTES as u64);
    let own = |work: &str| time(Command::new(std::env::current_exe().unwrap()).arg(work).args([&log, &to]));
    let clear = |path: &Path| {
        let _ = std::fs::remove_dir_all(path);
        time(Command::new("sync").arg("-f").arg(home.path()));
    };
    let (mut plain, mut ours, mut peak) = (Vec::new(), Vec::new(), 0);
    for _ in 0..ROUNDS {
        clear(&to);
        let script = r#"cp -r --reflink=never "$0" "$1" && sync "$1"/* "$1""#;
        plain.push(time(Command::new("sh").args(["-c", script]).args([&log, &to])).0);
        clear(&to);
        let (seconds, kibibytes) = own("backup");
        ours.push(seconds);
        peak = peak.max(kibibytes);
    }
    let (ratio, least, most) = median(plain.iter().zip(&ours).map(|(plain, ours)| plain / ours).collect());
    let (plain, ours, again) = (median(plain).0, median(ours).0, own("backup").0);
    let peaks = [peak, own("verify").1, own("restore").1].map(|kibibytes| kibibytes.div_ceil(1024));
    println!(
        "{mebibytes:4} MiB  {plain:6.2} s  {ours:7.2} s   {ratio:.2} ({least:.2} to {most:.2})   {again:5.3} s   {peaks:?}"
    );
}
