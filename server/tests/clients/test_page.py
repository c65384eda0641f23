"""The web page, in Chromium. STONELOG_FULL=1 adds a cluster with 1,000 partitions.

It meets hostile names and records, dead nodes, and damage. picture_page.py makes the picture for
the manual.
"""

import http.server
import json
import os
import signal
import threading
import unittest

from confluent_kafka import Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
)

from browser import REBOUND
from harness import PATIENCE, STONELOGD, refusal, run, spoil, until
from test_admin import new
from viewing import Viewing, commit, data, fetch

MARKUP = "</pre><img src=x onerror=alert(1)>&amp;\"'`${x}`"
OFFSETS, VALUES = ".record .top b", ".record .value"


def numbers(*limits):
    return [str(number) for number in range(*limits)]


class OneNode(Viewing):
    def setUp(self):
        super().setUp()
        self.cluster.start(1, "--rack", MARKUP)
        self.node = self.cluster.nodes[0]
        self.cluster.create("orders")

    def test_names_stay_text(self):
        group = MARKUP + " #a=b+%41/\u202e"
        shown = group.replace("\u202e", "\\u202e")
        self.cluster.produce("orders", [b"a"] * 7)
        commit(self.cluster, group, "orders", [2])
        consumer = self.cluster.consumer(group, {"client.id": MARKUP, "enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.subscribe(["orders"])
        self.assertEqual(consumer.poll(PATIENCE).offset(), 2)
        self.visit(self.node)
        self.tab.until("#headline", ["Nothing is wrong"])
        self.tab.until("#nodes", f"rack {MARKUP}")
        self.tab.until("#groups td", [shown, "stable", "1", "5", ""])
        self.assert_sound()
        self.tab.click("#groups a")
        self.tab.until("#group-name", [shown])
        self.tab.until("#members td", [f"{MARKUP}\n127.0.0.1", "orders 0"])
        self.tab.until("#offsets td", ["orders 0", "2", "7", "5"])
        self.tab.until("#group-plot", "at most 5")
        self.assert_sound()
        self.tab.click("#offsets a")
        self.tab.until(OFFSETS, numbers(2, 7))
        self.visit(self.node, topic=MARKUP)
        self.tab.until("#failure", "There is no such topic")
        self.assert_sound()

    def test_records_show_as_they_are_stored_and_a_huge_one_is_cut(self):
        document = '{"id":12345678901234567890,"a":[1.10,{}],"s":"{\\",: x"}'
        indented = '{\n  "id": 12345678901234567890,\n  "a": [\n    1.10,\n    {}\n  ],\n  "s": "{\\",: x"\n}'
        headers = [(MARKUP, MARKUP), ("none", None), ("raw", b"\xff\0")]
        self.cluster.produce("orders", [MARKUP], key=MARKUP, headers=headers, timestamp=1_700_000_000_123)
        self.cluster.produce("orders", [document, None, b"", b"\0\xffhi"], {"compression.type": "zstd"})
        self.cluster.produce(
            "orders", ["[" * 8000 + "]" * 8000, "é" * 5_000_000], {"message.max.bytes": 2**24}
        )
        self.visit(self.node, topic="orders", offset=0)
        self.tab.until(OFFSETS, numbers(7))
        self.tab.run("document.querySelectorAll('.fold').forEach((it) => it.remove())")
        *values, binary, deep, huge = self.tab.texts(VALUES)
        self.assertEqual(values, [MARKUP, indented, "null", "empty"])
        self.assertEqual(binary.split(), "000 00 ff 68 69 ..hi".split())
        self.assertLess(len(deep), 600_000)
        self.assertEqual(huge.split(), ["é" * 8192, *"cut after 16.0 KiB of 9.5 MiB".split()])
        self.assertEqual(self.tab.texts(".record .key")[:2], [MARKUP, "null"])
        self.assertEqual(
            self.tab.texts(".headers div"), [f"{MARKUP}: {MARKUP}", "none: null", "raw: hex ff 00"]
        )
        self.assertEqual(self.tab.texts(".record .top span")[0], "2023-11-15 03:43:20.123 UTC+05:30")
        self.assertRegex(self.tab.texts("#search-zone")[0], "^Asia/(Kolkata|Calcutta) time$")
        self.assert_sound()

        self.cluster.produce("orders", ['"' * 20_000] * 60)
        for start in ({"offset": 7}, {}):
            answer = data(self.node, "records", topic="orders", partition=0, **start)
            self.assertLess(len(json.dumps(answer)), 600_000)
            self.assertEqual([it["offset"] for it in answer["items"]], numbers(*map(int, answer["covered"])))
        self.assertEqual(answer["items"][-1]["offset"], "66")
        commit(self.cluster, "far", "orders", [2**63 - 1])
        self.visit(self.node, group="far")
        self.tab.until("#offsets td", ["orders 0", str(2**63 - 1), "67", "0"])

    def test_only_json_is_indented_however_long_it_is(self):
        texts = ["[2027-01-08 12:00:00] ERROR" + " a  b," * 3000, '{"a": 1}\n' * 3000, "[1,  2" + ", 3" * 6000]
        self.cluster.produce("orders", [*texts, json.dumps([True] * 4000)])
        self.visit(self.node, topic="orders", offset=0)
        self.tab.until(OFFSETS, numbers(4))
        *shown, indented = self.tab.run("[...document.querySelectorAll('.value pre')].map((it) => it.textContent)")
        self.assertEqual([it == text[:16384] for it, text in zip(shown, texts)], [True] * 3)
        self.assertEqual(indented[:17], "[\n  true,\n  true,")

    def test_the_page_of_a_frozen_node_says_that_it_is_old(self):
        self.visit(self.node)
        # The page must not wait for its request to time out.
        self.tab.run("AbortSignal.timeout = () => new AbortController().signal; route()")
        self.tab.until("#verdict", ["HEALTHY"])
        self.node.freeze()
        self.tab.until("#failure", "This node has not answered yet")
        self.assertRegex(self.tab.texts("#failure")[0], r"are old: they are from [-\d]+ [:\d]+ UTC\+05:30")
        self.tab.until("#verdict", ["OUT OF DATE"])
        self.node.process.send_signal(signal.SIGCONT)
        self.tab.until("#verdict, #failure", ["HEALTHY"])
        self.assert_sound()

    def test_live_records_pause_and_go_with_their_topic(self):
        self.cluster.produce("orders", ["old"])
        self.visit(self.node, topic="orders", live=1)
        self.tab.until(VALUES, ["old"])
        self.tab.click("#live-button", "Pause")
        self.cluster.produce("orders", numbers(60))
        # The figures are fetched less often than the records would be.
        self.tab.until("#topic-totals div", "records\n61")
        self.cluster.produce("orders", ["60"])
        self.tab.until("#topic-totals div", "records\n62")
        self.assertEqual(self.tab.texts(VALUES), ["old"])
        self.tab.until("#records-note", "Paused")
        self.tab.click("#live-button", "Resume")
        self.tab.until(VALUES, [*numbers(60, 10, -1), "old"])
        self.tab.until(".gap", ["Offsets 1 to 11: not shown, because they came during the pause."])
        self.assert_sound()
        self.assertIsNone(refusal((admin := self.cluster.admin()).delete_topics(["orders"])["orders"]))
        until("the topic is gone", lambda: "orders" not in admin.list_topics().topics)
        self.cluster.create("orders")
        self.cluster.produce("orders", ["new"])
        self.tab.until(VALUES, ["new"])

    def test_aborted_and_open_records_are_marked(self):
        producer = Producer(self.cluster.config({"transactional.id": "x", "transaction.timeout.ms": 600_000}))
        producer.init_transactions(PATIENCE)
        for end in producer.commit_transaction, producer.abort_transaction, producer.flush:
            producer.begin_transaction()
            producer.produce("orders", "value")
            producer.flush(PATIENCE)
            end(PATIENCE)
        self.visit(self.node, topic="orders", offset=0)
        self.tab.until(OFFSETS, ["0", "2", "aborted", "4", "waits for an open transaction"])
        self.tab.until(".gap", ["Offset 1: a transaction commits.", "Offset 3: a transaction aborts."])
        self.visit(self.node, topic="orders", **{"from": 0})
        self.tab.until(OFFSETS, ["4", "waits for an open transaction", "2", "aborted", "0"])
        self.tab.until("#topic-totals div", "records\n≈\u00a05")
        self.assert_sound()

    def test_the_newest_records_an_offset_a_time_and_live(self):
        for hour in range(3):
            values = numbers(hour * 40, hour * 40 + 40)
            self.cluster.produce(
                "orders", values, {"compression.type": "gzip"}, timestamp=(hour + 1) * 3_600_000
            )
        self.visit(self.node)
        self.tab.click("#topics a", "orders")
        self.tab.until(VALUES, numbers(119, 69, -1))
        self.tab.click("#records-more a", "Older")
        self.tab.until(VALUES, numbers(69, 19, -1))
        for start, value, first in [("offset", "5", 5), ("time", "1970-01-01T07:00", 40)]:
            self.tab.fill("#start", start)
            self.tab.fill(f"#{start}", value)
            self.tab.click("#seek button")
            self.tab.until(VALUES, numbers(first, first + 50))
        self.tab.fill("#start", "live")
        self.tab.until("#records-note", "Live")
        self.cluster.produce("orders", numbers(120, 123))
        self.tab.until(VALUES, numbers(122, 69, -1))
        for end in (163, 203):
            self.cluster.produce("orders", numbers(end - 40, end))
            self.tab.until(VALUES, str(end - 1))
        self.tab.until(VALUES, numbers(202, 102, -1))
        self.cluster.produce("orders", numbers(203, 1000), {"linger.ms": 60_000})
        self.tab.until(".gap", "not shown, because they came too fast")
        self.assert_sound()
        self.assertEqual(fetch(self.node, "records", topic="orders", partition=0, offset="x")[0], 400)

        def has_rate():
            self.cluster.produce("orders", [b"more"])
            return data(self.node, "topic", topic="orders")["topic"]["rate"]

        self.assertGreater(until("the topic has a rate", has_rate), 0)
        self.node.stop()
        self.tab.until("#failure", "This node does not answer")

    def test_configs_and_the_gaps_of_compaction(self):
        eager = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "min.cleanable.dirty.ratio": "0"}
        self.cluster.create("table", **eager)
        self.cluster.produce("table", [b"kept"], key="first")
        self.cluster.produce("table", numbers(1, 3001), key="second")
        survivors = lambda: data(self.node, "records", topic="table", partition=0)["items"]
        until("the topic is compacted", lambda: len(survivors()) == 3)
        self.visit(self.node, topic="table")
        self.tab.until(VALUES, ["3000", "kept"])
        self.assertEqual(self.tab.texts(".gap"), ["Offsets 1 to 2999: removed by compaction."])
        self.assertEqual(self.tab.texts("#configs td")[:2], ["cleanup.policy", "compact"])
        self.tab.until("#topic-totals div", "records\n≈\u00a03,001")
        self.tab.until("#topic-note", "not each of them has a record")

    def test_damage_shows_with_the_command_that_helps(self):
        # A producer that knows the partition sends nothing before the flush, and then one batch.
        producer = Producer(self.cluster.config({"linger.ms": 60_000, "enable.idempotence": True}))
        for batch in ([b"before"], [b"spoilt"] * 300, [b"after"]):
            for value in batch:
                producer.produce("orders", value, partition=0)
            self.assertEqual(producer.flush(PATIENCE), 0)
        self.node.stop(signal.SIGTERM)
        spoil(self.node, "orders-0", b"spoilt")
        self.node.start()
        self.node.wait()
        self.visit(self.node, topic="orders")
        self.tab.until(VALUES, ["after", "before"])
        self.tab.until(".gap", "Offsets 1 to 300: damaged")
        self.visit(self.node)
        self.tab.until("#headline", ["1 partition is damaged on node 1"])
        command = f"stonelogd repair --data {self.node.data}"
        self.tab.until("#problems pre", [command])
        (card,) = self.tab.texts("#problems li")
        self.assertEqual([card.count(" repair "), card.count("`")], [1, 0], card)
        self.assertIn("Its records cannot be read", card)
        self.tab.until("#legend li", "damaged")
        self.cluster.create("intact")
        self.tab.until("#topics a", ["orders", "intact"])
        self.tab.click("#troubled")
        self.tab.until("#topics a", ["orders"])
        self.assert_sound()
        self.node.stop(signal.SIGTERM)
        run(STONELOGD, *command.split()[1:], "--apply", "--accept-loss")
        self.node.start()
        self.node.wait()
        self.visit(self.node, topic="orders")
        self.tab.until(".gap", "Offsets 1 to 300: given up by a repair")
        self.tab.until(VALUES, ["after", "before"])

    def test_a_viewer_wakes_no_log_and_creates_no_topic(self):
        self.cluster.produce("orders", [b"a"])
        commit(self.cluster, "readers", "orders", [0])
        idle = lambda: data(self.node, "topic", topic="orders")["partitions"][0]
        until("the log is idle", lambda: (it := idle())["offsets"] == ["0", "1"] and it["idleMillis"])
        last = idle()["idleMillis"]
        for place, selector in [
            ({}, "#topics a"),
            ({"group": "readers"}, "#offsets a"),
            ({"topic": "orders"}, VALUES),
        ]:
            self.visit(self.node, **place)
            self.tab.until(selector, "")
            # After a wake-up, the time would be unknown, and then begin again.
            for _ in range(2):
                now = until("the page has a new look", lambda: (it := idle())["idleMillis"] != last and it)
                self.assertGreater(now["idleMillis"] or 0, last, place)
                last = now["idleMillis"]
        for what in ("topic", "records"):
            self.assertEqual(fetch(self.node, what, topic="missing", partition=0)[0], 404)
        self.assertEqual(list(self.connect(self.node).topics()), ["orders"])

    def test_other_sites_cannot_read_it_and_it_reaches_no_other_site(self):
        asked = []

        class Site(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                asked.append(self.path)
                self.send_response(200)
                self.send_header("Content-Type", "text/html")
                self.send_header("Access-Control-Allow-Origin", "*")
                self.end_headers()

            def log_message(self, *_):
                pass

        site = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Site)
        threading.Thread(target=site.serve_forever, daemon=True).start()
        self.addCleanup(site.server_close)
        self.addCleanup(site.shutdown)
        own, other = f"http://{self.node.address}", f"http://127.0.0.1:{site.server_port}"
        status = lambda url, mode: self.tab.run(
            f"fetch('{url}', {{mode: '{mode}'}}).then((it) => it.status, () => -1)"
        )
        embed = """new Promise((done) => document.body.append(Object.assign(document.createElement("%s"),
            {src: "%s", onload: () => done(true), onerror: () => done(false)})))"""

        self.tab.open(other)
        self.assertEqual(status(other, "cors"), 200)
        self.assertEqual([status(f"{own}/page/overview", mode) for mode in ("cors", "no-cors")], [-1, -1])
        self.assertFalse(self.tab.run(embed % ("script", f"{own}/page/page.js")))
        self.tab.run(embed % ("iframe", own))
        (frame,) = self.tab.call("Page.getFrameTree")["frameTree"]["childFrames"]
        self.assertEqual(frame["frame"].get("unreachableUrl"), f"{own}/")

        self.tab.open(own.replace("127.0.0.1", REBOUND))
        self.tab.until("body", "host name")
        # The script of that site would have no policy.
        self.tab.call("Page.setBypassCSP", enabled=True)
        self.tab.open(own.replace("127.0.0.1", REBOUND))
        paths = ["/page/overview", "/page/records?topic=orders&partition=0", "/status", "/metrics"]
        self.assertEqual([status(path, "same-origin") for path in paths], [403] * 4)
        self.tab.call("Page.setBypassCSP", enabled=False)

        self.tab.open(own.replace("127.0.0.1", "localhost"))
        self.tab.until("#topics a", ["orders"])
        self.assertEqual(status(f"{other}/leak", "cors"), -1)
        self.assertFalse(self.tab.run(embed % ("img", f"{other}/leak")))
        inline = "document.body.append(Object.assign(document.createElement('script'), {text: 'ran = 1'}))"
        self.assertEqual(self.tab.run(f"{inline}; typeof ran"), "undefined")
        self.assertNotIn("/leak", asked)


class ThreeNodes(Viewing):
    def start(self, *flags):
        self.cluster.start(3, *flags)
        self.admin = self.connect(self.cluster.nodes[0])
        return self.cluster.nodes

    def place(self, topic, *lists):
        wish = new(topic, -1, lists=list(enumerate(lists)))
        until(f"{topic} exists", lambda: self.admin.create(wish)[topic] in (0, 36))

    def test_each_node_shows_the_whole_cluster_and_then_a_dead_node(self):
        one, two, three = self.start("--move-rate", "1024")
        self.place("orders", [1, 2, 3], [2, 3, 1])
        self.place("alone", [3])
        for value in (b"first", b"spoilt", b"last"):
            self.cluster.produce("alone", [value])
        commit(self.cluster, "readers", "alone", [1])
        for node in (one, two, three):
            self.visit(node)
            self.tab.until("#headline", ["Nothing is wrong"])
            self.tab.until("#groups td", ["readers", "empty", "0", "2", ""])
            self.tab.until("#legend span", ["3", "4"])
        self.visit(one, topic="alone")
        self.tab.until(VALUES, ["last", "spoilt", "first"])
        until("the size is known", lambda: data(one, "topic", topic="alone")["topic"]["bytes"])

        self.visit(one)
        three.stop(signal.SIGTERM)
        self.tab.until("#problems b", ["1 partition has no leader", "Node 3 is down"])
        self.tab.until("#problems pre", f"stonelogd remove 3 --server {one.address}")
        self.tab.until("#nodes .state", ["up", "up", "down"])
        self.assertEqual(self.tab.texts("#groups td")[3], "\u2013")
        self.assertEqual(self.tab.texts("#problems p code"), ["stonelogd replace"])
        self.assert_sound()

        spoil(three, "alone-0", b"spoilt")
        three.start()
        three.wait()
        until(
            "a read finds the damage",
            lambda: "damaged" in str(data(three, "records", topic="alone", partition=0)),
        )
        self.tab.until("#problems b", ["1 partition is damaged on node 3"])
        self.tab.until("#problems pre", [f"stonelogd repair --data {three.data}"])

        self.place("large", [2])
        self.cluster.produce("large", [os.urandom(900_000) for _ in range(8)])
        until("the move begins", lambda: self.admin.move("large", 0, [3]) == 0)
        self.tab.until("#problems b", "1 partition is moving")
        self.tab.until("#legend", "arriving")
        self.tab.run("troubled.click()")
        until(
            "the map is filtered",
            lambda: self.tab.run("mapped.runs.map((it) => it.name)") == ["alone", "large"],
        )
        self.tab.run("""{
            const [box, run] = [map.getBoundingClientRect(), mapped.runs.find((it) => it.name === "large")];
            map.dispatchEvent(new MouseEvent("click", {clientX: box.x + run.x + 5, clientY: box.y + run.y + 5}));
        }""")
        self.tab.until("#partitions", "node 3 arriving")

        self.visit(one)
        for node in (two, three):
            node.stop()
        self.tab.until("#headline", "Node 1 reaches no majority")
        self.tab.until("#problems pre", f"stonelogd start-alone --data {one.data}")
        self.tab.until("#topics a", ["alone", "large", "orders"])
        self.tab.fill("#find", "ORD")
        self.tab.until("#topics a, #groups a", ["orders"])

    @unittest.skipUnless(os.environ.get("STONELOG_FULL") == "1", "STONELOG_FULL=1 runs it")
    def test_a_thousand_partitions_fit_on_a_screen(self):
        one, _, _ = self.start()
        for number in range(4):
            self.cluster.create(f"topic-{number}", 250)
        self.visit(one)
        self.tab.until("#legend span", ["1,000", "2,000"])
        self.assertLess(self.tab.run("map.clientHeight"), 700)
        self.assertLess(len(json.dumps(data(one, "overview"))), 30_000)
        self.assert_sound()
        self.visit(one, topic="topic-3", partition=199)
        self.tab.until("#partitions .chosen", "199")
        self.tab.click("#partitions a", "Later")
        self.tab.until("#partitions td a", [f"partition\u00a0{it}" for it in range(200, 250)])


class Permissions(Viewing):
    def allow(self, kind, name, *operations):
        literal, allowed, admin = ResourcePatternType.LITERAL, AclPermissionType.ALLOW, self.cluster.admin()
        rules = [AclBinding(kind, name, literal, "User:bob", "*", it, allowed) for it in operations]
        until("the rules are stored", lambda: not any(map(refusal, admin.create_acls(rules).values())))

    def test_a_user_sees_only_what_the_rules_allow(self):
        users, bob = f"{self.cluster.home}/users", "bob:password"
        for name in ("anna", "bob"):
            run(STONELOGD, "add-user", name, "--users", users, input="password\n", check=True)
        self.cluster.start(1, "--users", users, "--admins", "anna")
        self.cluster.options = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN"}
        self.cluster.options |= {"sasl.username": "anna", "sasl.password": "password"}
        (node,) = self.cluster.nodes
        for topic, count in [("open", 3), ("secret", 500)]:
            self.cluster.create(topic)
            self.cluster.produce(topic, [f"in {topic}"] * count)
            commit(self.cluster, "shared", topic, [1])
        self.cluster.produce("secret", [b"last"])
        commit(self.cluster, "secret-group", "open", [0])
        node.stop(signal.SIGTERM)
        spoil(node, "secret-0", b"in secret")
        node.start()
        node.wait()
        data(node, "records", "anna:password", topic="secret", partition=0)
        consumer = self.cluster.consumer("shared", {"enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.subscribe(["open", "secret"])

        def has_both_topics():
            consumer.poll(0.1)
            members = data(node, "group", "anna:password", group="shared")["members"]
            return [it["count"] for it in members] == [2]

        until("the member has both topics", has_both_topics)
        until(
            "anna sees damage",
            lambda: "secret" in str(data(node, "overview", "anna:password")["cluster"]["problems"]),
        )

        self.visit(node, bob)
        self.tab.until("#headline", ["Your topics and groups"])
        self.assertEqual(self.tab.texts("#verdict, #nodes, #map, main a"), [])
        self.allow(ResourceType.TOPIC, "open", AclOperation.DESCRIBE)
        self.allow(ResourceType.GROUP, "shared", AclOperation.DESCRIBE)
        self.tab.until("#groups td", ["shared", "stable", "1", "2", ""])
        self.tab.click("#topics a", "open")
        self.tab.until("#records-note", "need the permission Read")
        self.assertEqual(self.tab.texts("#configs-section"), [])
        reads = ("records", "record", "bounds", "search")
        place = {"partition": 0, "partitions": 0, "offset": 0, "ranges": "0-1"}
        for what in (*reads, "acls"):
            self.assertEqual(fetch(node, what, bob, topic="open", **place)[0], 403, what)

        self.allow(ResourceType.TOPIC, "open", AclOperation.READ, AclOperation.DESCRIBE_CONFIGS)
        self.allow(ResourceType.BROKER, "kafka-cluster", AclOperation.DESCRIBE)
        self.visit(node, bob, topic="open")
        self.tab.until(VALUES, ["in open"] * 3)
        self.tab.until("#configs", "only defaults")
        plot = until("the lag has a plot", lambda: data(node, "group", bob, group="shared")["group"]["plot"])
        self.assertLessEqual(max(lag for _, lag in plot), 2)
        overview, *others = [
            data(node, it, bob, topic="open", group="shared") for it in ("overview", "topic", "group")
        ]
        self.assertNotIn("secret", json.dumps([overview, others]))
        (own,), totals = overview["cluster"]["nodes"], overview["totals"]
        self.assertEqual([totals["topics"], totals["partitions"], totals["groups"], own["copies"]], [1] * 4)
        self.assertEqual([totals["bytes"], own["bytes"]], [overview["topics"]["rows"][0]["bytes"]] * 2)
        self.assertEqual(overview["cluster"]["problems"], [])
        for what in ("topic", "group", *reads):
            forbidden = fetch(node, what, bob, topic="secret", group="secret-group", **place)
            self.assertEqual(forbidden, fetch(node, what, bob, topic="missing", group="missing", **place))
            self.assertEqual(forbidden[0], 404)

        self.allow(ResourceType.GROUP, MARKUP, AclOperation.READ)
        self.visit(node, bob)
        self.tab.click("#where a", "ACLs")
        self.tab.until("#rules td:first-child", ["User:bob"] * 6)
        self.tab.fill("#find-rule", "onerror")
        self.tab.until("#rules td", ["User:bob", "Allow", "Read", "Group", MARKUP, "*"])
        self.assert_sound()
