"""Certificates: those of clients never pass for those of nodes, and the log explains each refusal."""

import contextlib
import os
import re
import signal
import socket
import ssl
from pathlib import Path

from differential.wire import CLOSED, Connection
from guarded import call
from harness import PATIENCE, STONELOGD, Case, run, until

LEAF, AUTHORITY = "subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:TRUE"


def pem(*paths):
    return "".join(Path(f"{path}.pem").read_text() for path in paths)


class Authorities(Case):
    def setUp(self):
        super().setUp()
        # Only their keys tell them apart.
        self.peers, self.clients = (self.certificate(name, subject="/CN=CA") for name in ("peers", "clients"))
        self.own = self.certificate("node", self.peers)
        self.client_ca, self.peer_ca = (Path(self.cluster.home, name) for name in ("client-ca", "peer-ca"))
        self.client_ca.write_text(pem(self.clients)), self.peer_ca.write_text(pem(self.peers))

    def sign(self, name, issuer, extension, days=1):
        path = self.certificate(name)
        request = run("openssl", "req", "-new", "-key", f"{path}.key", "-subj", f"/CN={name}").stdout
        Path(f"{path}.ext").write_text(extension)
        flags = ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key", "-days", str(days), "-out", f"{path}.pem"]
        flags += ["-extfile", f"{path}.ext"] if extension else []
        run("openssl", "x509", "-req", *flags, input=request, check=True)
        return path

    def launch(self, own, *flags):
        node = self.cluster.add("--tls-cert", f"{own}.pem", "--tls-key", f"{own}.key", *flags)
        node.flags += ["--peer-ca", self.peer_ca]
        node.start()
        return node

    def says(self, node, words):
        until(
            f"node {node.id} says {words}", lambda: re.search(words, node.messages()) or node.process.poll()
        )
        self.assertRegex(node.messages(), words)

    def start(self, *flags):
        node = self.launch(self.own, "--client-ca", self.client_ca, *flags)
        self.says(node, "is ready")
        return node

    def holding(self, path=None):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(f"{self.peers}.pem")
        if path:
            tls.load_cert_chain(f"{path}.pem", f"{path}.key")
        return tls

    def test_a_shared_authority_is_refused_at_a_start_and_at_a_reload(self):
        running, shared = self.start(), pem(self.peers)
        renewed = run("openssl", "req", "-x509", "-key", f"{self.peers}.key", "-subj", "/CN=CA").stdout
        forms = [shared.replace("\n", "\r\n"), f"# ours\n{shared}", pem(self.clients) + shared, renewed]
        cases = [(form, shared) for form in [*forms, pem(self.sign("below", self.peers, AUTHORITY))]]
        anna = self.holding(self.certificate("anna", self.clients))
        for of_clients, of_peers in *cases, (pem(self.clients), pem(self.peers, self.clients)):
            Path(running.output).write_text("")
            self.client_ca.write_text(of_clients), self.peer_ca.write_text(of_peers)
            new = self.launch(self.own, "--client-ca", self.client_ca)
            self.says(new, "--client-ca and --peer-ca must differ")
            self.assertEqual(new.process.wait(PATIENCE), 1)
            running.process.send_signal(signal.SIGHUP)
            self.says(running, "the old ones stay.*must differ")
            self.assertEqual(call(running, None, "GET /members", anna).status, 200)

    def test_a_client_cannot_join_with_a_chain_that_the_files_do_not_show(self):
        middle = self.sign("middle", self.peers, AUTHORITY)
        lower = self.sign("lower", middle, AUTHORITY)
        anna, first = self.sign("anna", lower, LEAF), self.start()
        Path(f"{anna}.pem").write_text(pem(anna, lower, middle)), self.client_ca.write_text(pem(lower))
        self.says(first, "loaded again")
        client = self.launch(anna, "--peers", first.peer)
        self.says(first, "a node is refused, because its certificate is from --client-ca")
        self.start("--peers", first.peer)
        members = call(first, None, "GET /members", self.holding(anna)).text
        self.assertEqual(
            (re.findall(r"(?m)^\d+", members), os.listdir(f"{client.data}/logs")), (["1", "3"], [])
        )
        self.says(self.launch(anna, "--client-ca", self.client_ca), "The chain in .*anna.pem")

    def test_the_authority_of_the_nodes_may_be_below_that_of_the_clients(self):
        below = self.sign("below", self.clients, AUTHORITY)
        self.own = self.sign("member", below, LEAF)
        (
            Path(f"{self.own}.pem").write_text(pem(self.own, below, self.clients)),
            self.peer_ca.write_text(pem(below)),
        )
        self.assertIn("cluster joined", self.start("--peers", self.start().peer).messages())

    def test_only_health_needs_no_certificate(self):
        node, probe = self.start(), self.holding()
        silent = probe.wrap_socket(socket.socket(), server_hostname="127.0.0.1")
        self.addCleanup(silent.close)
        silent.settimeout(PATIENCE), silent.connect(Connection(node.address).place)
        for request in "GET /health", "HEAD /health", "GET /health?strict":
            until(request, lambda request=request: call(node, None, request, probe).status == 200)
        self.assertNotIn("not let in", node.messages())
        for request in "GET /", "GET /members", "GET /metrics", "GET /health/../status", "DELETE /members/1":
            self.assertEqual(call(node, None, request, probe).status, 403, request)
        self.assertEqual(Connection(node.address, tls=probe).ask("ApiVersions", 0), CLOSED)
        self.says(node, 'protocol="TLS" why="the client has shown no certificate')
        self.assertEqual(silent.recv(1), b"")

    def test_the_log_says_why_a_certificate_is_refused(self):
        node, plain = self.start(), self.sign("plain", self.clients, "")
        cases = {
            "is not from --client-ca": self.certificate("eve", self.certificate("other")),
            "has expired": self.sign("old", self.clients, LEAF, days=-1),
            "extendedKeyUsage=clientAuth": self.sign("server", self.clients, "extendedKeyUsage=serverAuth"),
            "that of an authority": self.sign("signer", self.clients, AUTHORITY),
        }
        # From 3.2 on, OpenSSL makes only version 3 this way.
        if "Version: 1" in run("openssl", "x509", "-text", "-in", f"{plain}.pem").stdout:
            cases["version 1.*-extfile <.echo basicConstraints=CA:FALSE"] = plain
            flags = ["--ca", f"{self.peers}.pem", "--cert", f"{plain}.pem", "--key", f"{plain}.key"]
            self.assertIn("version 1", run(STONELOGD, "status", "--server", node.address, *flags).stderr)
        for words, path in cases.items():
            for _ in range(5):
                with contextlib.suppress(OSError):
                    self.fail(call(node, None, "GET /members", self.holding(path)))
            self.says(node, f"not let in from=127.0.0.1.*{words}")
        advised = self.holding(self.sign("advised", self.clients, "basicConstraints=CA:FALSE"))
        count = f"\nstonelogd_failed_authentications_total {5 * len(cases)}\n"
        until("all are counted", lambda: count in call(node, None, "GET /metrics", advised).text)
        self.assertLess(node.messages().count("not let in"), 2 * len(cases))

    def test_the_strict_probe_fails_while_the_certificate_has_expired(self):
        node, blind = self.start(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        blind.check_hostname, blind.verify_mode = False, ssl.CERT_NONE
        until("it passes", lambda: call(node, None, "GET /health?strict", blind).status == 200)
        node.stop()
        self.sign("node", self.peers, LEAF, days=-1)
        node.start()
        self.says(node, "(?s)is ready.*is ready")
        until("it fails", lambda: "has expired" in call(node, None, "GET /health?strict", blind).text)
        self.assertEqual(call(node, None, "GET /health?strict", blind).status, 503)

    def test_files_work_as_editors_save_them(self):
        anna = self.certificate("anna", self.clients)
        self.client_ca.write_text(pem(self.certificate("other")).strip() + pem(self.clients))
        files = [
            self.client_ca,
            self.peer_ca,
            *(Path(it + end) for it in (self.own, anna) for end in (".pem", ".key")),
        ]
        for path, encoding in zip(files, ["utf-8", "utf-8-sig", "utf-16"] * 2):
            path.write_bytes(path.read_text().replace("\n", " \t\u00a0\r\n  ").encode(encoding))
        second = self.start("--peers", self.start().peer)
        flags = ["--server", second.address, "--ca", self.peer_ca, "--cert", files[4], "--key", files[5]]
        until("status works", lambda: run(STONELOGD, "status", *flags).returncode == 0)
