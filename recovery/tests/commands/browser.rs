//! Tests the web page of `log-repair map` in a real browser.
//!
//! The browser is headless Chromium. The environment variable `CHROME` can contain the path of
//! Chromium. If this variable is not set, the test looks for Chromium in the PATH. If there is no
//! Chromium, the test is skipped.
#![cfg(target_os = "linux")]
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stderr,
    reason = "a test: it fails by panic, says what it skipped, and works on the real disk"
)]

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::run;

const NAMES: &[&str] =
    &["chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome-headless-shell"];

fn browser() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("CHROME") {
        return Some(named.into());
    }
    let directories: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    NAMES
        .iter()
        .flat_map(|name| directories.iter().map(move |directory| directory.join(name)))
        .find(|p| p.is_file())
}

/// Returns the HTML of the page, after the page's script has run.
fn rendered(browser: &Path, page: &Path) -> String {
    let home = tempfile::tempdir().unwrap();
    let output = Command::new(browser)
        .args(["--headless", "--disable-gpu", "--no-sandbox", "--window-size=1400,1000"])
        .args(["--disable-quic", "--no-first-run", "--disable-background-networking"])
        .args(["--disable-component-update", "--disable-sync"])
        .args(["--virtual-time-budget=3000", "--dump-dom"])
        .arg(format!("--user-data-dir={}", home.path().display()))
        .arg(format!("file://{}", page.display()))
        .env("HOME", home.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(!told.contains("Uncaught"), "the script failed: {told}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the text of each HTML element whose start tag contains `mark`.
fn texts<'a>(document: &'a str, mark: &str) -> Vec<&'a str> {
    let parts = document.split(mark).skip(1);
    parts.filter_map(|part| part.split_once('>')?.1.split_once('<').map(|(text, _)| text)).collect()
}

#[test]
fn a_browser_shows_the_map_and_the_source_of_recovered_records() {
    if testkit::skips_slow_test() {
        return;
    }
    let Some(browser) = browser() else {
        return testkit::skip("chromium", "put it into the PATH, or name it in CHROME");
    };
    let home = tempfile::tempdir().unwrap();
    for (kind, found) in [("moved-store", "old-disk/"), ("exchanged-blocks", ".store"), ("clean", "")] {
        let (log, page) = (home.path().join(kind), home.path().join(format!("{kind}.html")));
        let (log, file) = (log.to_str().unwrap(), page.to_str().unwrap());
        assert_eq!(run(&["demo", log, kind]).code, 0);
        assert_eq!(run(&["map", log, "--html", file]).code, if found.is_empty() { 0 } else { 4 });
        let document = rendered(&browser, &page);
        let verdict = texts(&document, "id=\"verdict\"");
        assert_eq!(verdict, [if found.is_empty() { "clean" } else { "damaged" }], "{kind}");
        // If the script has drawn the map, each segment has a line with a canvas.
        assert!(document.matches("<canvas").count() > 3, "{kind}: {document}");
        let cards = document.matches("class=\"finding found\"").count();
        assert_eq!(cards > 0, !found.is_empty(), "{kind}: {document}");
        let places = document.split("id=\"found\"").nth(1).unwrap().split("</ol>").next().unwrap();
        assert!(places.contains(found), "{kind}: {places}");
    }
}
