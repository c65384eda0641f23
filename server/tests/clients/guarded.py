"""What the tests of permissions share: a cluster with users, and calls in the name of each."""

import base64
import collections
import http.client
import os
import time

from differential import acls
from differential.permissions import ADMIN, login, write_users
from differential.session import Session, codes, offered
from differential.wire import Connection
from harness import PATIENCE, STONELOGD, Case, run, until

Page = collections.namedtuple("Page", "status text")


def call(node, user, request, tls=None):
    """`request` is a method and a path."""
    headers = {}
    if user:
        headers["Authorization"] = "Basic " + base64.b64encode(":".join(login(user)).encode()).decode()
    if tls:
        connection = http.client.HTTPSConnection(node.address, timeout=PATIENCE, context=tls)
    else:
        connection = http.client.HTTPConnection(node.address, timeout=PATIENCE)
    try:
        connection.request(*request.split(), headers=headers)
        answer = connection.getresponse()
        return Page(answer.status, answer.read().decode())
    finally:
        connection.close()


def command(node, user, *words):
    env = {**os.environ, "STONELOGD_PASSWORD": login(user)[1]}
    return run(STONELOGD, *words, "--server", node.address, "--user", user, env=env)


def sasl(user):
    """The options of librdkafka."""
    options = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "SCRAM-SHA-256"}
    return options | dict(zip(["sasl.username", "sasl.password"], login(user)))


def ask(node, user, api, version, /, **request):
    connection = Connection(node.address, login=login(user))
    try:
        return connection.ask(api, version, **request)
    finally:
        connection.close()


def topics_of(node, user):
    """None if the node hangs up, as it does while it cannot learn the rules."""
    listed = ask(node, user, "Metadata", 12, Topics=None).get("Topics")
    return None if listed is None else {topic["Name"] for topic in listed}


class Guarded(Case):
    def start(self, count=1):
        self.users = write_users(f"{self.cluster.home}/users")
        self.cluster.start(count, "--users", self.users, "--admins", ADMIN)
        self.cluster.options, self.node = sasl(ADMIN), self.cluster.nodes[0]

    def session(self):
        """It knows the ids of all topics."""
        versions, now = offered(self.node.address), int(time.time() * 1000)
        s = Session(self.node.address, versions, 1, "", now, False, login)
        self.addCleanup(s.close)
        s.settle()
        return s

    def grant(self, *rules, node=None):
        self.change(node, "CreateAcls", 3, Creations=list(rules))

    def revoke(self, *rules, node=None):
        self.change(node, "DeleteAcls", 3, Filters=[acls.only(it) for it in rules])

    def change(self, node, api, version, **request):
        """It can fail during an election."""
        until(f"{api} works", lambda: codes(ask(node or self.node, ADMIN, api, version, **request)) == {0})
