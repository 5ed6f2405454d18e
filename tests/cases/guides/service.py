"""Serves the files in /guide/www by HTTPS, accepts each POST, and prints each request as a line of JSON."""

import http.server
import json
import ssl
import sys


class Handler(http.server.SimpleHTTPRequestHandler):
    def __init__(self, *arguments):
        super().__init__(*arguments, directory="/guide/www")

    def record(self, body):
        print(json.dumps({"path": self.path, "authorization": self.headers["Authorization"], "body": body}), flush=True)

    def do_GET(self):
        self.record(None)
        super().do_GET()

    def do_POST(self):
        self.record(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(204)
        self.end_headers()


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/guide/domain.crt", "/guide/domain.key")
server = http.server.HTTPServer((sys.argv[1], 443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
