"""The page in Chromium: records across partitions, searches, copies, and sorted tables."""

import base64
import json
import os
import random
import signal
from pathlib import Path

from confluent_kafka import Producer

from harness import PATIENCE, spoil, until
from test_admin import new
from test_page import MARKUP, VALUES, numbers
from viewing import Viewing, commit, data, fetch

NOTE, BUTTON = "#search-note", "#search-button"


class Browsing(Viewing):
    def start(self, partitions):
        self.cluster.start(1)
        self.node = self.cluster.nodes[0]
        self.cluster.create("orders", partitions)

    def send(self, records):
        """Each is a partition, a second, a key and a value."""
        producer = Producer(self.cluster.config({"enable.idempotence": True, "compression.type": "lz4"}))
        for partition, second, key, value in records:
            producer.produce("orders", value, key, partition, timestamp=second * 1000)
        self.assertEqual(producer.flush(PATIENCE), 0)

    def until_complete(self):
        press = (
            f"document.querySelectorAll('{BUTTON}').forEach((it) => it.textContent === 'Stop' || it.click())"
        )
        until("the search ends", lambda: "That is all" in str(self.tab.texts(NOTE)) or self.tab.run(press))
        return self.tab.texts(VALUES)

    def search(self, **conditions):
        self.visit(self.node, topic="orders", **conditions)
        return self.until_complete()

    def test_partitions_merge_newest_first_and_conditions_combine(self):
        self.start(20)
        dice = random.Random(1)
        self.send(
            (dice.choice([0, dice.randrange(19)]), it, f" k  {it % 7}", str(it)) for it in range(1, 301)
        )
        self.visit(self.node, topic="orders")
        self.tab.until(VALUES, numbers(300, 250, -1))
        self.assertEqual(self.tab.texts(".record .key")[0], " k  6")
        self.assertEqual(self.until_complete(), numbers(300, 0, -1))
        for name, value in {
            "key": " k  0",
            "text": "1",
            "from": "1970-01-01T05:31:31",
            "until": "1970-01-01T05:31:59",
        }.items():
            self.tab.fill(f"#search-{name}", value)
        self.tab.click("#search button")
        self.tab.until(VALUES, ["119", "112", "105", "91"])
        self.assert_sound()
        self.assertEqual(self.search(key="k  0"), [])
        # A record with an old timestamp follows newer ones.
        self.send([(0, 10, b"\0\xff", MARKUP)])
        self.assertEqual(self.search(**{"from": 9000, "until": 11000}), ["11", "10", "9", MARKUP])
        self.assertEqual([self.search(key="0x00FF"), self.search(text=MARKUP, partition=0)], [[MARKUP]] * 2)
        self.assert_sound()
        self.tab.click(".record .top a", "partition 0")
        self.tab.until("#records-note", "The partition has the offsets")
        self.visit(self.node, topic="orders", **{"from": 2, "until": 1})
        self.tab.until(NOTE, "ends before it begins")
        self.visit(self.node, topic="missing")
        until("the title says so", lambda: self.tab.run("document.title").startswith("Not found"))

    def test_whatever_is_shown_can_be_searched_for(self):
        self.start(2)
        order = json.dumps({"name": "Müller 😀", "note": 'a "b"\u202e', "items": [1, 2]}, separators=(",", ":"))
        self.cluster.produce("orders", [order], key=b"\0\0\0\x07", headers={"trace": "ab-12"}, partition=0)
        self.cluster.produce("orders", ["\x1b[31mlate\x1b[0m", "other"], partition=0)
        other, coloured, shown = self.search()
        self.assertEqual(coloured, "␛[31mlate␛[0m")
        self.assertIn('"name": "Müller 😀",\n  "note": "a \\"b\\"\\u202e"', shown)
        # An input turns the line ends of a pasted text into blanks.
        for text in "Müller", shown.replace("\n", " "), r"M\u00fcller", "trace: ab-12", "00 00 00 07":
            self.assertEqual(self.search(text=text), [shown], text)
        self.assertEqual([self.search(text=coloured), self.search(key="00 00 00 07")], [[coloured], [shown]])
        self.assertEqual(self.search(text="Muller"), [])

    def test_a_match_is_marked_wherever_the_page_cuts(self):
        self.start(1)
        filler = "é" * 10_000
        self.cluster.produce("orders", [filler + MARKUP + filler, json.dumps([filler, "Müller"])])
        self.cluster.produce("orders", [b"\xff" * 2000 + b"\1\2\3"], key=filler + "in-key")
        headers = [(f"h{it}", None) for it in range(40)] + [("trace", "ab-12")]
        self.cluster.produce("orders", ["value"], headers=headers)
        for text, marked, place in [
            (MARKUP, MARKUP, "value, at byte 20,000"),
            ("Müller", r"M\u00fcller", "value, at byte 60,006"),
            ("01 02", "01 02", "value, at byte 2,000, in hex"),
            ("in-key", "in-key", "key, at byte 20,000"),
            ("ab-1", "ab-1", "header, at byte 7"),
        ]:
            self.search(text=text)
            self.assertEqual(self.tab.texts(".excerpt mark"), [marked])
            self.assertIn(f"in the {place}", self.tab.texts(".excerpt")[0])
            self.assert_sound()

    def test_a_search_of_one_partition_says_so_and_offers_the_topic(self):
        self.start(3)
        self.send([(0, 1, "a", "first"), (1, 2, "b", "second")])
        self.search(key="a")
        self.tab.click(".record .top a", "partition 0")
        self.tab.until("#records-note", "The partition has the offsets")
        self.tab.fill("#search-key", "b")
        self.tab.click("#search button")
        self.tab.until(NOTE, "That is all in partition 0.")
        self.tab.click(f"{NOTE} a", "Search all 3 partitions")
        self.tab.until(VALUES, ["second"])

    def test_a_phone_shows_the_match_and_the_focus(self):
        self.start(8)
        self.send((it % 8, it + 1, None, f"order {it}") for it in range(20))
        self.tab.resize(390, 700)
        self.tab.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.visit(self.node, topic="orders")
        self.tab.until(NOTE, "That is all")
        self.tab.fill("#search-text", "order")
        self.tab.click("#search button")
        self.tab.until(NOTE, "20 matches. Searched 20 of 20")
        self.until_complete()
        self.assertTrue(self.tab.is_on_screen(VALUES))
        self.tab.run("document.querySelector('#search button').focus()")
        for presses in range(40):
            self.tab.press_tab()
            self.assertTrue(self.tab.is_on_screen("#records :focus"), presses)

    def test_a_topic_has_a_count_and_a_lag_says_what_it_leaves_out(self):
        self.start(3)
        self.send((it % 3, 1, None, "value") for it in range(1234))
        commit(self.cluster, "billing", "orders", [200])
        consumer = self.cluster.consumer("billing", {"enable.auto.commit": False})
        consumer.subscribe(["orders"])
        consumer.poll(PATIENCE)
        self.visit(self.node)
        self.tab.until("#groups td:nth-child(4)", ["1,034"])
        consumer.close()
        self.tab.until("#groups td:nth-child(4)", ["212\n822 not counted"])
        self.tab.until("#topics td:nth-child(4)", ["1,234"])
        self.assert_sound()
        self.tab.click("#groups a")
        self.tab.until("#group-note", "does not count 822 records")
        self.visit(self.node, topic="orders")
        self.tab.until("#topic-totals div", "records\n1,234")

    def test_a_search_has_a_budget_and_stops_and_goes_on(self):
        self.start(1)
        self.send((0, it + 1, None, "x" * 100_000 + ("" if it % 200 else "needle")) for it in range(400))
        query = {"topic": "orders", "partitions": 0, "ranges": "0-400", "text": "needle"}
        (answer,) = data(self.node, "search", **query)
        self.assertTrue(200 < int(answer["reached"]) < 400 and answer["bytes"] < 18 << 20, answer)
        for wrong in {"ranges": "7"}, {"partitions": ",".join("0" * 17)}:
            self.assertEqual(fetch(self.node, "search", **query | wrong)[0], 400)
        self.visit(self.node, topic="orders")
        self.tab.until(VALUES, "x")
        self.tab.run("BUDGET.bytes = 1")
        self.tab.fill("#search-text", "needle")
        self.tab.click("#search button")
        self.tab.until(BUTTON, ["Go on"])
        paused = self.tab.texts(NOTE)
        self.assertRegex(paused[0], r"^0 matches. Searched \d+ of 400 offsets .* back to 1970")
        self.node.process.send_signal(signal.SIGSTOP)
        self.tab.click(BUTTON, "Go on")
        self.tab.click(BUTTON, "Stop")
        self.tab.until(BUTTON, ["Go on"])
        self.node.process.send_signal(signal.SIGCONT)
        self.assertEqual(self.tab.texts(NOTE), paused)
        self.until_complete()
        self.assertEqual(self.tab.texts(".record .top b"), ["200", "0"])

    def test_a_search_names_what_it_cannot_read(self):
        self.cluster.start(3)
        self.node, _, three = self.cluster.nodes
        admin = self.connect(self.node)
        until(
            "it exists",
            lambda: admin.create(new("orders", -1, lists=[(0, [2]), (1, [3])]))["orders"] in (0, 36),
        )
        for second, (partition, value) in enumerate(
            [(1, "old"), (1, "spoilt"), (1, "later"), (0, "other")], 1
        ):
            self.send([(partition, second, None, value)])
        three.stop(signal.SIGTERM)
        self.visit(self.node, topic="orders")
        self.tab.until(VALUES, ["other"])
        self.tab.until(NOTE, "Partition 1 is left out")
        self.assertNotIn("That is all", self.tab.texts(NOTE)[0])
        self.tab.until("#partitions", "node 3 down")
        self.tab.until("#topic-totals div", "record\n≈\u00a01")
        self.tab.until("#topic-note", "partitions that do not answer")
        three.start()
        self.assertEqual(self.until_complete(), ["other", "later", "spoilt", "old"])
        three.stop(signal.SIGTERM)
        spoil(three, "orders-1", b"spoilt")
        three.start()
        three.wait()
        self.visit(three, topic="orders")
        self.assertEqual(self.until_complete(), ["other", "later", "old"])
        self.tab.until(NOTE, "1 offset is damaged or lost")

    def test_a_record_folds_and_is_copied_and_saved_whole(self):
        self.start(1)
        text, binary = "\ufeff" + json.dumps({"list": [*range(9000)]}) + "  \u202e", os.urandom(300_000)
        self.cluster.produce("orders", [text, binary], key=b"\xff", headers=[("h", None)], timestamp=7)
        home, context = Path(self.cluster.home), self.tab.context
        self.browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(home), **context)
        self.browser.call(
            "Browser.grantPermissions",
            permissions=["clipboardReadWrite", "clipboardSanitizedWrite"],
            **context,
        )
        self.tab.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.visit(self.node, topic="orders", offset=0)
        self.tab.until(".fold", ["Unfold"] * 2)
        height = "document.querySelector('.record').offsetHeight"
        self.assertLess(self.tab.run(height), 250)
        self.tab.click(".fold")
        self.assertGreater(self.tab.run(height), 1000)
        encoded = base64.b64encode(binary).decode()
        for card, copied in (".record:first-child", text), (".record:last-child", encoded):
            self.tab.click(f"{card} button", "Copy value")
            self.tab.until(f"{card} output", "Copied")
            self.assertTrue(self.tab.run("navigator.clipboard.readText()") == copied, card)
        for label, name in ("Save value", "orders-0-1.bin"), ("Save record", "orders-0-1.json"):
            self.tab.click(".record:last-child button", label)
            until(f"{name} is saved", lambda path=home / name: path.exists() and path.stat().st_size)
        self.assertEqual((home / "orders-0-1.bin").read_bytes(), binary)
        saved = json.loads((home / "orders-0-1.json").read_text())
        self.assertEqual(
            [saved[it] for it in ("key", "headers", "timestamp", "value")],
            ["/w==", [["aA==", None]], "7", encoded],
        )
        for offset in 2, 2**64 - 1:
            self.assertEqual(fetch(self.node, "record", topic="orders", partition=0, offset=offset)[0], 404)
        self.assert_sound()

    def test_tables_sort_and_a_consumer_without_a_commit_has_lag(self):
        self.start(1)
        self.cluster.produce("orders", numbers(100))
        commit(self.cluster, "a", "orders", [90])
        commit(self.cluster, "b", "orders", [91])
        consumer = self.cluster.consumer("hangs", {"enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.subscribe(["orders"])
        consumer.poll(PATIENCE)
        self.visit(self.node)
        for order in "hangs a b", "b a hangs", "a b hangs":
            self.tab.click("#groups th button", "lag")
            self.tab.until("#groups a", order.split())
        self.tab.click("#groups a", "hangs")
        self.tab.until("#offsets td", ["orders 0", "nothing", "100", "100"])
        self.tab.until("#group-totals dd", ["stable", "1", "100", "1"])
        self.assert_sound()
