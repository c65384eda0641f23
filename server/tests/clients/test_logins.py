"""Passwords: the file of users, its commands, and what a failed login leaves behind."""

import base64
import hmac
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from differential.permissions import ADMIN, login, write_users
from differential.wire import CLOSED, Connection, schemas
from guarded import Guarded, call
from harness import PATIENCE, STONELOGD, run, until


def setUpModule():
    # The first use can take longer than a node waits for a login.
    schemas()


def first_answer(node, mechanism, message):
    connection = Connection(node.address)
    try:
        connection.ask("SaslHandshake", 1, Mechanism=mechanism)
        return connection.ask("SaslAuthenticate", 1, AuthBytes=message.encode())
    finally:
        connection.close()


def salt(node, user, mechanism="SCRAM-SHA-256"):
    answer = until("SCRAM begins", lambda: first_answer(node, mechanism, f"n,,n={user},r=x").get("AuthBytes"))
    return re.fullmatch(r"r=x[^,]+,s=([^,]{24}),i=4096", answer.decode())[1]


def logs_in(node, user, password):
    return first_answer(node, "PLAIN", f"\0{user}\0{password}")["ErrorCode"] == 0


def add_user(path, user, password):
    return run(STONELOGD, "add-user", user, "--users", path, input=password, check=True)


def listed(path):
    return run(STONELOGD, "list-users", "--users", path, check=True).stdout.splitlines()


def status_of(node, target, *headers):
    host, port = node.address.split(":")
    with socket.create_connection((host, int(port)), PATIENCE) as connection:
        connection.sendall("\r\n".join([f"GET {target} HTTP/1.1", "Connection: close", *headers, "", ""]).encode())
        return int(connection.makefile("rb").read().split()[1])


def basic(user, password, scheme="Basic"):
    return f"Authorization: {scheme} {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


class Salts(Guarded):
    def test_an_unknown_user_has_one_salt_in_a_cluster_which_no_password_gives(self):
        self.start(2)
        first, second = self.cluster.nodes
        until("the nodes agree", lambda: salt(first, "nobody") == salt(second, "nobody"))
        usual = salt(first, "nobody")
        self.assertNotIn(usual, [salt(first, "other"), salt(first, "nobody", "SCRAM-SHA-512")])
        key = base64.b64decode(Path(self.users).read_text().splitlines()[0].split(":")[-1])
        self.assertNotEqual(base64.b64decode(usual), hmac.digest(key, b"nobody", "sha256")[:18])
        apart = self.cluster.add("--users", self.users)
        apart.start(), apart.wait()
        self.assertNotEqual(salt(apart, "nobody"), usual)
        self.assertEqual(salt(apart, "bob"), salt(first, "bob"))

        # The node comes back after a kill, with new passwords, and without a majority.
        first.stop(), second.stop(), write_users(self.users)
        Path(first.output).write_text("")
        first.start(), until("the node is ready", lambda: "is ready" in first.messages())
        self.assertEqual(salt(first, "nobody"), usual)
        second.start(), second.wait()
        self.assertEqual(salt(second, "nobody"), usual)


class File(Guarded):
    def test_appended_lines_replace_a_password_with_every_mechanism(self):
        self.start()
        users, other = Path(self.users), Path(f"{self.users}-new")
        add_user(other, "bob", "new")
        old, lines = users.read_text(), other.read_text().splitlines(keepends=True)
        for appended in lines, lines[:1], lines[1:], lines * 2:
            users.write_text(old + "".join(appended))
            self.assertTrue(logs_in(self.node, "bob", "new"))
            self.assertFalse(logs_in(self.node, *login("bob")))
            for line in lines:
                offered = salt(self.node, "bob", line.split(":")[1])
                self.assertEqual((offered in line, offered in old), (line in appended, False))
        self.assertRegex(self.node.messages(), 'WARN a user has several passwords.*user="bob"')
        self.assertIn("several passwords", run(STONELOGD, "list-users", "--users", users).stderr)
        run(STONELOGD, "remove-user", "bob", "--users", users, check=True)
        self.assertNotIn("bob:", users.read_text())

    def test_the_commands_follow_links_and_keep_the_other_lines(self):
        self.start()
        users, (link, inner, hard) = Path(self.users), (Path(self.cluster.home, name) for name in "abc")
        users.write_text("# the team\n" + users.read_text())
        others = [line for line in users.read_text().splitlines() if not line.startswith("bob:")]
        link.symlink_to("b"), inner.symlink_to(users)
        add_user(link, "bob", "new")
        self.assertEqual([logs_in(self.node, "bob", it) for it in ("new", login("bob")[1])], [True, False])
        run(STONELOGD, "remove-user", "bob", "--users", link, check=True)
        self.assertEqual((users.read_text().splitlines(), link.is_symlink()), (others, True))
        again = run(STONELOGD, "remove-user", "bob", "--users", link)
        self.assertEqual((again.returncode, 'has no user "bob"' in again.stderr), (1, True))
        users.unlink(), add_user(link, "carl", "new")
        self.assertEqual(listed(users), ["carl"])
        os.link(users, hard)
        self.assertIn("keep the old users", add_user(hard, "carl", "newer").stderr)

    def test_commands_at_the_same_time_lose_no_user_and_editors_lose_none(self):
        users, names = Path(self.cluster.home, "users"), [f"user{number}" for number in range(8)]
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: add_user(users, name, "sesame"), names))
        text = "# Zoë's team\n" + users.read_text()
        for encoding, end in (
            ("utf-8", "\r"),
            ("utf-8-sig", " \t\r\n"),
            ("utf-16", "\r\n"),
            ("utf-16-be", "\n"),
        ):
            users.write_bytes(text.replace("\n", end).encode(encoding))
            self.assertEqual(listed(users), names, encoding)

    def test_the_connections_of_a_removed_user_end_on_each_node(self):
        self.start(2), self.cluster.create("t")
        nodes = self.cluster.nodes
        leaving, staying = (
            [Connection(it.address, login=login(user)) for it in nodes] for user in (ADMIN, "bob")
        )
        for connection in leaving + staying:
            self.addCleanup(connection.close)
            self.assertIn("Brokers", connection.ask("Metadata", 1, Topics=[]))
        add_user(self.users, "bob", "new")
        run(STONELOGD, "remove-user", ADMIN, "--users", self.users, check=True)
        self.assertEqual(listed(self.users), ["bob", "eve"])
        for node, ended, kept in zip(nodes, leaving, staying):
            self.assertFalse(logs_in(node, *login(ADMIN)))
            self.assertEqual(ended.socket.recv(1), b"")
            self.assertNotEqual(kept.ask("Metadata", 1, Topics=[]), CLOSED)
            until("the node knows its peer", lambda node=node: "closed to strangers" in node.messages())
        # The nodes had proved that user's line to each other.
        self.node.stop(), self.node.start()
        until("the node is back", lambda: self.node.get("/health?strict"))


class Http(Guarded):
    def test_each_failed_login_is_counted_and_each_cause_is_logged(self):
        self.start()
        for _ in range(10):
            for header in (
                basic("bob", "hush"),
                basic("hush", "x"),
                "Authorization: Bearer hush",
                "Accept: */*",
            ):
                self.assertEqual(status_of(self.node, "/members", header), 401)
            self.assertFalse(logs_in(self.node, "eve", "hush"))
        count = "\nstonelogd_failed_authentications_total 40\n"
        until("all are counted", lambda: count in call(self.node, ADMIN, "GET /metrics").text)
        lines = re.findall(r'not let in from=127.0.0.1:\d+ protocol="(\w+)" why="(.*)"', self.node.messages())
        causes = ["wrong password for bob", "unknown user", "the header Authorization has no Basic login"]
        self.assertEqual({*lines}, {*(("HTTP", why) for why in causes), ("SASL", "wrong password for eve")})
        self.assertLess(len(lines), 13)
        self.assertNotIn("hush", self.node.messages())

    def test_a_scheme_has_any_case_and_a_target_can_be_a_url(self):
        self.start()
        for scheme in "basic", "BASIC ":
            for target in "/members", f"http://{self.node.address}/status?brief", "HTTP://localhost?a=/b":
                self.assertEqual(status_of(self.node, target, basic(*login(ADMIN), scheme)), 200, target)
                self.assertEqual(status_of(self.node, target), 401, target)
        self.assertEqual(status_of(self.node, "http://localhost/health"), 200)

    def test_a_setting_allows_the_host_name_of_a_proxy(self):
        self.cluster.start(1, "--page-hosts", "logs.example,second.example")
        for host, status in ("Logs.example:443", 200), ("second.example", 200), ("other.example", 403):
            self.assertEqual(status_of(self.cluster.nodes[0], f"http://{host}/"), status)
        refused = run(STONELOGD, "--data", f"{self.cluster.home}/unused", "--page-hosts", "https://logs.example")
        self.assertIn("write only a host name", refused.stderr)

    def test_the_host_of_a_url_overrides_the_header(self):
        self.cluster.start(1)
        for url, header, status in ("other.example", "localhost", 403), ("localhost", "other.example", 200):
            self.assertEqual(status_of(self.cluster.nodes[0], f"http://{url}/", f"Host: {header}"), status)
