"""Clients that verify the certificate, follow no redirect and never retry."""

import base64
import hashlib
import http.client
import json
import os
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.parse import urlsplit

NAME = "registry.example.com"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
FAILURES = (OSError, http.client.HTTPException)


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Client(http.client.HTTPConnection):
    def __init__(self, host):
        super().__init__(NAME)
        self.machine = host
        self.slowest = 0

    def connect(self):
        context = ssl.create_default_context(cafile="/etc/roadstead/registry.crt")
        self.sock = context.wrap_socket(socket.create_connection((self.machine.name, 443), 40), server_hostname=NAME)

    def connect_and_read_tickets(self):
        """With unread TLS session tickets, `close` would reset the connection instead of ending it."""
        self.connect()
        timeout = self.sock.gettimeout()
        self.sock.settimeout(0.2)
        with suppress(TimeoutError):
            self.sock.recv(1)
        self.sock.settimeout(timeout)

    def send_head(self, method, path, body):
        headers = {
            "Authorization": f"Basic {base64.b64encode(b'ann:ann-secret').decode()}",
            "Accept": MANIFEST,
            "Content-Type": MANIFEST if "/manifests/" in path else "application/octet-stream",
            "Content-Length": len(body),
        }
        self.request(method, path, headers=headers)

    def call(self, method, path, body=b""):
        start = time.monotonic()
        try:
            self.send_head(method, path, body)
            self.send(body)
            answer = self.getresponse()
            answer.body = answer.read()
        finally:
            self.slowest = max(self.slowest, time.monotonic() - start)
        if answer.status >= 500:
            raise ConnectionError(f"{method} {path}: {answer.status} {answer.body}")
        assert answer.status < 300, f"{method} {path}: {answer.status} {answer.body}"
        return answer

    def push_blob(self, kind, content):
        upload = urlsplit(self.call("POST", "/v2/app/blobs/uploads/").headers["Location"])
        self.call("PUT", f"{upload.path}?{upload.query}&digest={digest(content)}", content)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest(content), "size": len(content)}

    def push(self):
        """Pushes a new image, and returns its manifest."""
        config = self.push_blob("config.v1+json", json.dumps({"author": os.urandom(8).hex()}).encode())
        layer = self.push_blob("layer.v1.tar", os.urandom(100_000))
        image = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]}).encode()
        self.call("PUT", f"/v2/app/manifests/{digest(image)[-12:]}", image)
        return image

    def pull(self, image):
        assert self.call("GET", f"/v2/app/manifests/{digest(image)[-12:]}").body == image
        manifest = json.loads(image)
        for blob in [manifest["config"], *manifest["layers"]]:
            assert digest(self.call("GET", f"/v2/app/blobs/{blob['digest']}").body) == blob["digest"]


class Traffic:
    """A client for each host of the list, which pushes and pulls during a `with` block."""

    def __init__(self, hosts):
        self.clients = [Client(host) for host in hosts]
        self.acknowledged = []
        self.errors = []
        self.ended = threading.Event()

    def __enter__(self):
        pool = ThreadPoolExecutor(len(self.clients))
        self.workers = [pool.submit(self.work, client) for client in self.clients]
        return self

    def __exit__(self, *_):
        self.ended.set()
        for worker in self.workers:
            worker.result()
        self.slowest = max(client.slowest for client in self.clients)
        print(f"{len(self.acknowledged)} images, slowest request {self.slowest:.1f} s, errors: {self.errors}")

    def work(self, client):
        while not self.ended.wait(0.3):
            try:
                image = client.push()
                self.acknowledged.append(image)
                client.pull(image)
            except FAILURES as error:
                self.errors.append(error)
                client.close()

    def wait_for_pushes(self, count):
        expected = len(self.acknowledged) + count
        deadline = time.monotonic() + 120
        while len(self.acknowledged) < expected:
            assert time.monotonic() < deadline, "pushes do not succeed"
            time.sleep(0.1)

    def assert_nothing_lost(self, host):
        client = Client(host)
        for image in self.acknowledged:
            client.pull(image)
