//! Drives one tab of headless Chromium through its DevTools pipe.
//!
//! The environment variable `CHROME` names the program, if it is not in the PATH.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

const NAMES: &[&str] =
    &["chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome-headless-shell"];
/// An observer hears of an element after one frame, so the page is drawn after two.
const TWO_FRAMES: &str = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))";

fn program() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("CHROME") {
        return Some(named.into());
    }
    let directories: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    NAMES
        .iter()
        .flat_map(|name| directories.iter().map(move |directory| directory.join(name)))
        .find(|path| path.is_file())
}

pub struct Tab {
    process: Child,
    answers: BufReader<ChildStdout>,
    session: Option<Value>,
    calls: u64,
    /// The documents that have loaded.
    loaded: Vec<Value>,
    _home: TempDir,
}

impl Tab {
    /// `None` if there is no Chromium.
    pub fn start() -> Option<Tab> {
        let home = tempfile::tempdir().unwrap();
        // Chromium reads from the file handle 3, and writes to 4.
        let mut process = Command::new("sh")
            .args(["-c", "exec \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "sh"])
            .arg(program()?)
            .args(["--headless", "--disable-gpu", "--no-sandbox", "--remote-debugging-pipe"])
            .args(["--disable-quic", "--no-first-run", "--disable-background-networking"])
            .args(["--disable-component-update", "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND"])
            .arg(format!("--user-data-dir={}", home.path().display()))
            .env("HOME", home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut tab = Tab { process, answers, session: None, calls: 0, loaded: Vec::new(), _home: home };
        let target = tab.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let wish = json!({ "targetId": target["targetId"], "flatten": true });
        tab.session = Some(tab.call("Target.attachToTarget", &wish)["sessionId"].take());
        for method in ["Page.enable", "Runtime.enable", "Performance.enable"] {
            tab.call(method, &json!({}));
        }
        tab.call("Page.setLifecycleEventsEnabled", &json!({ "enabled": true }));
        tab.resize(1400);
        Some(tab)
    }

    /// Fails if a script has thrown.
    fn receive(&mut self) -> Value {
        let mut bytes = Vec::new();
        self.answers.read_until(0, &mut bytes).unwrap();
        assert_eq!(bytes.pop(), Some(0), "Chromium has ended");
        let message: Value = serde_json::from_slice(&bytes).unwrap();
        assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
        if message["method"] == "Page.lifecycleEvent" && message["params"]["name"] == "load" {
            self.loaded.push(message["params"]["loaderId"].clone());
        }
        message
    }

    fn call(&mut self, method: &str, params: &Value) -> Value {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            message["sessionId"] = session.clone();
        }
        self.process.stdin.as_mut().unwrap().write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            let mut answer = self.receive();
            if answer["id"] == self.calls {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Returns when the page is drawn.
    pub fn open(&mut self, page: &Path) {
        let url = url::Url::from_file_path(page).unwrap();
        let document = self.call("Page.navigate", &json!({ "url": url.as_str() }))["loaderId"].take();
        while !self.loaded.contains(&document) {
            self.receive();
        }
        self.run(TWO_FRAMES);
    }

    pub fn resize(&mut self, width: u32) {
        let screen = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &screen);
    }

    pub fn run(&mut self, script: &str) -> Value {
        let wish = json!({ "expression": script, "awaitPromise": true, "returnByValue": true });
        let mut answer = self.call("Runtime.evaluate", &wish);
        assert!(answer["exceptionDetails"].is_null(), "{script}: {answer}");
        answer["result"]["value"].take()
    }

    /// The text of each visible element.
    pub fn texts(&mut self, selector: &str) -> Vec<String> {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let texts =
            self.run(&format!("{all}.filter((it) => it.checkVisibility()).map((it) => it.textContent)"));
        serde_json::from_value(texts).unwrap()
    }

    /// Clicks the end of the first such element with the mouse, and returns the text that this selects.
    pub fn select(&mut self, selector: &str) -> String {
        let box_of = format!("document.querySelector({}).getBoundingClientRect().toJSON()", json!(selector));
        let place = self.run(&format!("scrollBy(0, {box_of}.bottom - innerHeight / 2); {box_of}"));
        let [x, y] = ["right", "bottom"].map(|edge| place[edge].as_f64().unwrap() - 10.0);
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", &event);
        }
        self.run("String(getSelection())").as_str().unwrap().to_string()
    }

    /// How often Chromium has laid the page out.
    pub fn layouts(&mut self) -> f64 {
        let answer = self.call("Performance.getMetrics", &json!({}));
        let mut metrics = answer["metrics"].as_array().unwrap().iter();
        metrics.find(|metric| metric["name"] == "LayoutCount").unwrap()["value"].as_f64().unwrap()
    }
}

impl Drop for Tab {
    /// Chromium ends when its pipe closes, which `wait` does first.
    fn drop(&mut self) {
        let _ = self.process.wait();
    }
}
