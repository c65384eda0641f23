"""Drives headless Chromium through its DevTools pipe. CHROME names the program, if it is not in the PATH.

The browser resolves no name but `localhost` and REBOUND, so it reaches only the servers of the test.
"""

import base64
import json
import os
import select
import shutil
import subprocess
import tempfile

from harness import PATIENCE, until

NAMES = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome-headless-shell")
CHROME = os.environ.get("CHROME") or next(filter(None, map(shutil.which, NAMES)), None)
# The name of another site, whose owner has pointed it to loopback.
REBOUND = "rebound.test"
FLAGS = [
    *"--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking".split(),
    *"--disable-component-update --disable-sync --no-proxy-server --hide-scrollbars".split(),
    f"--host-resolver-rules=MAP {REBOUND} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
    *(["--no-sandbox"] if hasattr(os, "geteuid") and os.geteuid() == 0 else []),
]


class Browser:
    def __init__(self):
        assert CHROME, "put chromium into the PATH, or name it in CHROME"
        self.home, self.unread, self.calls, self.events = tempfile.mkdtemp(prefix="chromium-"), b"", 0, []
        # Chromium reads from the file handle 3, and writes to 4.
        command = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", CHROME, *FLAGS]
        command += ["--remote-debugging-pipe", f"--user-data-dir={self.home}"]
        environment, pipe = {**os.environ, "HOME": self.home, "TZ": "Asia/Kolkata"}, subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0, env=environment)

    def receive(self):
        while b"\0" not in self.unread:
            assert select.select([self.process.stdout], [], [], PATIENCE)[0], "Chromium does not answer"
            more = self.process.stdout.read(1 << 20)
            assert more, "Chromium has ended"
            self.unread += more
        message, self.unread = self.unread.split(b"\0", 1)
        return json.loads(message)

    def call(self, method, session=None, **params):
        self.calls += 1
        message = {"id": self.calls, "method": method, "params": params}
        self.process.stdin.write(
            json.dumps(message | ({"sessionId": session} if session else {})).encode() + b"\0"
        )
        while (answer := self.receive()).get("id") != self.calls:
            self.events.append(answer)
        assert "error" not in answer, (method, answer)
        return answer["result"]

    def close(self):
        self.process.terminate()
        self.process.wait(PATIENCE)
        shutil.rmtree(self.home, ignore_errors=True)


class Tab:
    """Has cookies and passwords of its own."""

    def __init__(self, browser):
        self.browser, self.context = browser, browser.call("Target.createBrowserContext")
        target = browser.call("Target.createTarget", url="about:blank", **self.context)
        self.session = browser.call("Target.attachToTarget", flatten=True, **target)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.call("Page.setLifecycleEventsEnabled", enabled=True)
        self.resize(1100)

    def call(self, method, **params):
        return self.browser.call(method, self.session, **params)

    def events(self, method):
        """Those that came before the answer to the last call."""
        events = self.browser.events
        return [
            it["params"] for it in events if it.get("sessionId") == self.session and it["method"] == method
        ]

    def open(self, url):
        """Loads the page anew, even if only the part after # differs."""
        for step in ("about:blank", url):
            wanted = ("load", self.call("Page.navigate", url=step)["loaderId"])
            until(f"{step} has loaded", lambda: wanted in self.stages())

    def stages(self):
        self.browser.call("Browser.getVersion")
        return [(it["name"], it["loaderId"]) for it in self.events("Page.lifecycleEvent")]

    def run(self, script):
        answer = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, (script, answer)
        return answer["result"].get("value")

    def texts(self, selector):
        """The text of each visible element."""
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return self.run(f"{found}.filter((it) => it.checkVisibility()).map((it) => it.innerText)")

    def until(self, selector, wanted):
        """Waits until the texts equal a list, or until one of them contains a string."""
        seen = []

        def is_there():
            seen[:] = self.texts(selector)
            return seen == wanted if isinstance(wanted, list) else any(wanted in it for it in seen)

        try:
            until(f"{selector} shows {wanted!r}", is_there)
        except AssertionError as error:
            raise AssertionError(f"{error}. It shows {seen}, and the errors are {self.errors()}") from None

    def click(self, selector, text=""):
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        link = f"{found}.find((it) => it.checkVisibility() && it.textContent.includes({json.dumps(text)}))"
        until(f"{selector} has {text!r}", lambda: self.run(f"((it) => Boolean(it) && !it.click())({link})"))

    def fill(self, selector, value):
        self.run(f"""((it) => {{
            it.value = {json.dumps(value)};
            ["input", "change"].forEach((name) => it.dispatchEvent(new Event(name)));
        }})(document.querySelector({json.dumps(selector)}))""")

    def press_tab(self):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key="Tab", windowsVirtualKeyCode=9)

    def is_on_screen(self, selector):
        """Whether the middle of the element is in the window, with nothing above it."""
        return self.run(f"""((it) => {{
            const box = it.getClientRects()[0];
            return it.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2));
        }})(document.querySelector({json.dumps(selector)}))""")

    def errors(self):
        """What scripts have thrown, and what the content security policy has refused."""
        refused = [
            it["entry"]["text"] for it in self.events("Log.entryAdded") if it["entry"]["source"] == "security"
        ]
        return refused + self.events("Runtime.exceptionThrown")

    def resize(self, width, height=800):
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )

    def photograph(self, path, most=2000):
        width, height = self.run("[innerWidth, document.body.offsetHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": min(height, most), "scale": 1}
        picture = self.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
        with open(path, "wb") as file:
            file.write(base64.b64decode(picture["data"]))

    def close(self):
        self.browser.call("Target.disposeBrowserContext", **self.context)
