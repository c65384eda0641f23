//! Tests the web page of `log-repair map` in a real browser. Without Chromium, the tests are skipped.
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

use serde_json::json;
use tempfile::TempDir;

use crate::support::chromium::Tab;
use crate::support::{ran, run};

/// The colours of each canvas that `selector` finds.
fn colours(selector: &str) -> String {
    format!(
        "[...document.querySelectorAll({})].map((it) => [...new Set(new Uint32Array(
            it.getContext('2d').getImageData(0, 0, it.width, it.height).data.buffer))])",
        json!(selector)
    )
}

struct Viewer {
    tab: Tab,
    home: TempDir,
}

impl Viewer {
    /// `None` if the test is skipped.
    fn start() -> Option<Viewer> {
        if testkit::skips_slow_test() {
            return None;
        }
        let Some(tab) = Tab::start() else {
            testkit::skip("chromium", "put it into the PATH, or name it in CHROME");
            return None;
        };
        Some(Viewer { tab, home: tempfile::tempdir().unwrap() })
    }

    /// Opens the map of a demo. Returns the directory of its log, whose name needs quotes.
    fn open(&mut self, kind: &str) -> PathBuf {
        let log = self.home.path().join(format!("my  <b>'{kind}"));
        let page = self.home.path().join(format!("{kind}.html"));
        assert_eq!(run(&["demo", log.to_str().unwrap(), kind]).code, 0);
        run(&["map", log.to_str().unwrap(), "--html", page.to_str().unwrap()]);
        self.tab.open(&page);
        log
    }
}

/// What a copied command prints in a shell.
fn paste(line: &str) -> String {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).env("PATH", Path::new(env!("CARGO_BIN_EXE_log-repair")).parent().unwrap());
    ran(shell).stdout
}

#[test]
fn a_browser_shows_the_map_and_the_source_of_recovered_records() {
    let Some(mut viewer) = Viewer::start() else { return };
    for (kind, found) in [
        ("moved-store", "old-disk/"),
        ("exchanged-blocks", ".store"),
        ("flipped-byte", "matches its checksum"),
    ] {
        let log = viewer.open(kind);
        assert_eq!(viewer.tab.texts("#verdict"), ["damaged"], "{kind}");
        let plan = run(&["plan", log.to_str().unwrap(), "--json"]).stdout;
        let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
        let planned = ["recovered", "guesses"].iter().flat_map(|list| plan[list].as_array().unwrap());
        let planned: Vec<&str> = planned.map(|it| it["what"].as_str().unwrap()).collect();
        assert_eq!(viewer.tab.texts("#found .what"), planned, "{kind}");
        assert!(planned.iter().any(|what| what.contains(found)), "{kind}: {planned:?}");
        assert!(!viewer.tab.texts("#plan .finding").is_empty(), "{kind}");
    }
}

#[test]
fn a_log_without_damage_has_no_repair_plan() {
    let Some(mut viewer) = Viewer::start() else { return };
    for (kind, verdict) in [("clean", "clean"), ("power-cut", "torn"), ("index-missing", "clean")] {
        viewer.open(kind);
        assert_eq!(viewer.tab.texts("#verdict"), [verdict], "{kind}");
        assert_eq!(viewer.tab.texts("#plan-title, #plan .finding, #found"), ["What happens next"], "{kind}");
    }
}

#[test]
fn the_map_opens_on_the_error_and_has_the_colours_of_its_legend() {
    let Some(mut viewer) = Viewer::start() else { return };
    viewer.open("manifest-outdated");
    assert_eq!(viewer.tab.texts("[aria-current] .code"), ["E-MANIFEST-EDIT"]);
    let labels = viewer.tab.texts("#legend b");
    assert!(labels.contains(&"not part of the log".to_string()), "{labels:?}");
    let swatches: Vec<Vec<u32>> = serde_json::from_value(viewer.tab.run(&colours("#legend canvas"))).unwrap();
    let strip: Vec<u32> = serde_json::from_value(viewer.tab.run(&colours("#strip"))[0].take()).unwrap();
    let outside = &swatches[labels.iter().position(|label| label == "not part of the log").unwrap()];
    assert!(outside.iter().any(|colour| strip.contains(colour)), "{outside:x?} is not in {strip:x?}");
    // A canvas ignores a colour that the style lacks, and uses the one before.
    let lacking = "JSON.parse(document.getElementById('data').text).states.map((it) => it.state)
        .filter((state) => !getComputedStyle(document.body).getPropertyValue('--' + state))";
    assert_eq!(viewer.tab.run(lacking), json!([]));
}

#[test]
fn a_click_selects_a_command_that_runs() {
    let Some(mut viewer) = Viewer::start() else { return };
    for (width, kind) in [(1400, "flipped-byte"), (390, "zeroed-block")] {
        viewer.tab.resize(width);
        let log = viewer.open(kind);
        let log = log.to_str().unwrap();
        assert!(viewer.tab.run("document.documentElement.scrollWidth").as_u64() <= Some(width.into()));
        let explain = viewer.tab.select("#under code");
        let place = explain.rsplit_once(' ').expect("no command is selected").1;
        assert_eq!(paste(&explain), run(&["explain", log, place]).stdout, "{explain}");
        assert!(paste(&explain).contains("record"), "{explain}");
        let plan = viewer.tab.select("[aria-current] .more p:last-child code");
        assert_eq!(paste(&plan), run(&["plan", log]).stdout, "{plan}");
    }
}

#[test]
fn many_segments_need_few_layouts_and_are_drawn_when_they_come_into_view() {
    let Some(mut viewer) = Viewer::start() else { return };
    viewer.open("large");
    let layouts = viewer.tab.layouts();
    assert!(layouts < 40.0, "{layouts} layouts");
    let is_drawn = |row| format!("{}[0].some(Boolean)", colours(&format!("#row{row} canvas")));
    let scroll = "document.getElementById('segments').scrollTop = 1e6";
    let wait = "await new Promise(requestAnimationFrame)";
    let script = format!(
        "(async () => {{ {scroll}; for (let frame = 0; frame < 600; frame++) {{ if ({}) return true; {wait}; }} }})()",
        is_drawn(449)
    );
    assert_eq!(viewer.tab.run(&script), true);
    assert_eq!(viewer.tab.run(&format!("dispatchEvent(new Event('beforeprint')); {}", is_drawn(0))), true);
}
