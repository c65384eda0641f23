"""What the tests of the page share: a browser, and a look at the JSON behind the page."""

import base64
import json
import urllib.error
import urllib.parse
import urllib.request

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition

from browser import Browser, Tab
from harness import PATIENCE, refusal, until
from placing import Placing


def fetch(node, what, login=None, **query):
    """The status and the JSON of an answer."""
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
    url = f"http://{node.address}/page/{what}?{urllib.parse.urlencode(query)}"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        answer = direct.open(urllib.request.Request(url, headers=headers), timeout=PATIENCE)
    except urllib.error.HTTPError as error:
        answer = error
    with answer:
        return answer.status, json.load(answer)


def data(node, what, login=None, **query):
    """Waits for an answer with data. The page may be a second behind."""

    def attempt():
        status, body = fetch(node, what, login, **query)
        return status == 200 and body

    return until(f"the page has {what} {query}", attempt)


def commit(cluster, group, topic, offsets):
    """Commits one offset for each partition."""
    partitions, admin = [TopicPartition(topic, *it) for it in enumerate(offsets)], cluster.admin()

    def is_stored():
        future = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, partitions)])[group]
        return not refusal(future) and not any(it.error for it in future.result().topic_partitions)

    until(f"{group} has committed", is_stored)


class Viewing(Placing):
    @classmethod
    def setUpClass(cls):
        cls.browser = Browser()
        cls.addClassCleanup(cls.browser.close)

    def setUp(self):
        super().setUp()
        self.tab = Tab(self.browser)
        self.addCleanup(self.tab.close)

    def visit(self, node, login=None, **place):
        user = f"{login}@" if login else ""
        self.tab.open(f"http://{user}{node.address}/#{urllib.parse.urlencode(place)}")

    def assert_sound(self):
        """No script has failed, no text has become markup, and nothing overflows a narrow window."""
        self.assertEqual(
            self.tab.run("document.querySelectorAll('body img, body script, body style').length"), 0
        )
        self.tab.resize(400)
        self.assertLessEqual(self.tab.run("document.documentElement.scrollWidth"), 400)
        self.tab.resize(1100)
        self.assertEqual(self.tab.errors(), [])
