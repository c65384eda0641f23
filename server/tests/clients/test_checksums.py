"""The checksums of uploads to Google Cloud and Azure. A server on loopback only records them."""

import base64
import hashlib
import hmac
import http.server
import json
import os
import threading
from unittest import mock

from harness import Case, until

KEY = b"the key of the account"
# Azure signs the values of these headers, in this order.
SIGNED = [
    "Content-Encoding",
    "Content-Language",
    "Content-Length",
    "Content-MD5",
    "Content-Type",
    "Date",
    "If-Modified-Since",
    "If-Match",
    "If-None-Match",
    "If-Unmodified-Since",
    "Range",
]


class Recording(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.uploads.append((self.path, self.headers, body))
        self.send_error(403)

    def log_message(self, *_):
        pass


class Checksums(Case):
    def setUp(self):
        super().setUp()
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Recording)
        self.server.uploads = []
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.endpoint = f"http://127.0.0.1:{self.server.server_port}"

    def first_upload(self, url, **variables):
        self.enterContext(mock.patch.dict(os.environ, variables))
        self.cluster.start(1, "--archive", url)
        until("an upload comes", lambda: self.server.uploads)
        path, headers, body = self.server.uploads[0]
        digest = base64.b64encode(hashlib.md5(body).digest()).decode()
        self.assertEqual(headers["Content-MD5"], digest)
        return path, headers

    def test_google_cloud_gets_an_md5(self):
        account = dict.fromkeys(["client_email", "private_key", "private_key_id"], "")
        account |= {"gcs_base_url": self.endpoint, "disable_oauth": True}
        self.first_upload(
            "gs://bucket/prefix",
            GOOGLE_SERVICE_ACCOUNT_KEY=json.dumps(account),
            GOOGLE_ALLOW_HTTP="true",
        )

    def test_azure_gets_an_md5_that_the_shared_key_signs(self):
        path, headers = self.first_upload(
            "az://container/prefix",
            AZURE_STORAGE_ACCOUNT_NAME="account",
            AZURE_STORAGE_ACCOUNT_KEY=base64.b64encode(KEY).decode(),
            AZURE_ENDPOINT=self.endpoint,
            AZURE_ALLOW_HTTP="true",
        )
        own = sorted(it.lower() for it in headers if it.lower().startswith("x-ms-"))
        lines = ["PUT", *(headers.get(name, "") for name in SIGNED)]
        lines += [f"{name}:{headers[name]}" for name in own] + [f"/account{path}"]
        signature = hmac.digest(KEY, "\n".join(lines).encode(), "sha256")
        self.assertEqual(
            headers.get_all("Authorization"),
            [f"SharedKey account:{base64.b64encode(signature).decode()}"],
        )
