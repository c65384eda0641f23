"""A real S3 server on loopback, behind a proxy that can fail. Each client gets an endpoint and keys."""

import http.client
import http.server
import os
import shutil
import subprocess
import tempfile
import threading
import time

from harness import PATIENCE, address, run, until

KEYS = {"AWS_ACCESS_KEY_ID": "stonelog-key", "AWS_SECRET_ACCESS_KEY": "stonelog-secret"}
CODES = {
    "400": b"InvalidArgument",
    "404": b"NoSuchBucket",
    "409": b"ConditionalRequestConflict",
    "503": b"SlowDown",
}


class Forwarding(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def receive(self, length):
        """All uploads share one link."""
        s3, body = self.server.s3, bytearray()
        while part := self.rfile.read(min(length - len(body), 1 << 16)):
            body += part
            if s3.bytes_per_second:
                with s3.link:
                    s3.busy_until = due = max(s3.busy_until, time.monotonic()) + len(part) / s3.bytes_per_second
                time.sleep(max(0, due - time.monotonic()))
        return bytes(body)

    def forward(self):
        s3, body = self.server.s3, self.receive(int(self.headers.get("Content-Length", 0)))
        s3.requests.append((self.command, self.path, len(body)))
        fault = s3.fault(self.command, self.path)
        has_checksum = "content-md5" in self.headers.get("Authorization", "")
        if fault == "knows no checksums" and has_checksum:
            fault = "400"
        if fault == "needs checksums" and not has_checksum:
            fault = "400"
        if fault == "flip":
            body = body[:-1] + bytes([body[-1] ^ 1])
        if fault in CODES:
            return self.answer(
                int(fault), [], b"<Error><Code>%s</Code></Error>" % CODES[fault]
            )
        upstream = http.client.HTTPConnection(s3.direct, timeout=PATIENCE)
        upstream.request(self.command, self.path, body, dict(self.headers))
        answer = upstream.getresponse()
        content = answer.read()
        upstream.close()
        time.sleep(fault == "slow")
        if fault == "lost":
            return self.answer(500, [], b"<Error><Code>InternalError</Code></Error>")
        return self.answer(answer.status, answer.getheaders(), content)

    def answer(self, status, headers, content):
        self.send_response_only(status)
        for name, value in {"Content-Length": len(content), **dict(headers)}.items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """The tests kill clients within their requests."""


class S3:
    def __init__(self):
        self.home, self.requests, self.fault = (
            tempfile.mkdtemp(prefix="s3-"),
            [],
            lambda *_: None,
        )
        self.bytes_per_second, self.link, self.busy_until = None, threading.Lock(), 0
        services = ("master", "volume", "filer", "s3")
        ports = {
            f"{it}.port{kind}": address().split(":")[1]
            for it in services
            for kind in ("", ".grpc")
        }
        flags = [f"-{name}={port}" for name, port in ports.items()]
        flags += [f"-{it}.localSocket={self.home}/{it}.sock" for it in ("filer", "s3")]
        flags += [
            "-ip=127.0.0.1",
            "-master.telemetry=false",
            "-master.peers=none",
            "-s3.port.iceberg=0",
        ]
        self.direct = "127.0.0.1:" + ports["s3.port"]
        self.process = subprocess.Popen(
            [
                "weed",
                f"-logdir={self.home}",
                "server",
                "-s3",
                "-volume.max=100",
                f"-dir={self.home}",
                *flags,
            ],
            env=os.environ | KEYS,
            cwd=self.home,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.proxy = Proxy(("127.0.0.1", 0), Forwarding)
        self.proxy.s3 = self
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        endpoint = f"http://127.0.0.1:{self.proxy.server_port}"
        self.environment = KEYS | {"AWS_ENDPOINT": endpoint, "AWS_ALLOW_HTTP": "true"}

    def curl(self, path, *flags):
        signing = [
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--user",
            ":".join(KEYS.values()),
        ]
        signing += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--noproxy", "*"]
        return run(
            "curl",
            "--silent",
            "--fail",
            *signing,
            *flags,
            f"http://{self.direct}/{path}",
        )

    def wait(self):
        until(
            "S3 takes a bucket",
            lambda: self.curl("bucket", "-X", "PUT").returncode == 0,
        )
        until(
            "S3 takes an object",
            lambda: self.curl("bucket/first", "-T", __file__).returncode == 0,
        )

    def close(self):
        self.proxy.shutdown()
        self.proxy.server_close()
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.home, ignore_errors=True)
