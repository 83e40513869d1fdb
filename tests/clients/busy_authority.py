"""Stands in front of Pebble, refuses the requests that rules.json describes, and logs all to requests.log.

A rule has `match`, a regular expression for "PATH PAYLOAD", and either `pretend`, a status for an order, or `status`
with optional `type`, `detail` and `retry_after`. Once the file `renew` exists, one certificate is to be renewed at once.
"""

import base64
import http.client
import http.server
import json
import re
import ssl
from pathlib import Path

ADDRESS = "10.213.0.254"
trust = ssl.create_default_context(cafile="pebble.crt")


class Handler(http.server.BaseHTTPRequestHandler):
    def serve(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        payload = base64.urlsafe_b64decode(json.loads(body or "{}").get("payload", "") + "==").decode()
        line = f"{self.path} {payload}"
        rules = json.loads(Path("rules.json").read_text())
        rule = next((rule for rule in rules if re.search(rule["match"], line)), {})
        with open("requests.log", "a") as log:
            log.write(f"{'changed' if rule else 'passed'} {line}\n")

        if "status" in rule:
            self.refuse(rule)
        elif self.path.startswith("/renewal/"):
            self.suggest_renewal()
        else:
            self.forward(body, rule.get("pretend"))

    do_GET = do_HEAD = do_POST = serve

    def refuse(self, rule):
        problem = {"type": f"urn:ietf:params:acme:error:{rule.get('type')}", "detail": rule.get("detail")}
        body = json.dumps(problem) if "type" in rule else "<h1>Busy</h1>"
        self.answer(rule["status"], {"retry-after": rule.get("retry_after")}, body.encode())

    def suggest_renewal(self):
        year = 2000 if Path("renew").exists() else 2100
        Path("renew").unlink(missing_ok=True)
        window = {"start": f"{year}-01-01T00:00:00Z", "end": f"{year}-01-02T00:00:00Z"}
        self.answer(200, {}, json.dumps({"suggestedWindow": window}).encode())

    def forward(self, body, pretended_status):
        # Pebble builds its URLs from the field Host, so they lead back here.
        pebble = http.client.HTTPSConnection(ADDRESS, 14000, context=trust)
        pebble.request(self.command, self.path, body, dict(self.headers))
        response = pebble.getresponse()
        body = response.read()

        if self.path == "/dir":
            body = json.dumps(json.loads(body) | {"renewalInfo": f"https://{ADDRESS}:14001/renewal"}).encode()
        elif pretended_status:
            body = json.dumps(json.loads(body) | {"status": pretended_status}).encode()
        self.answer(response.status, {name: response.getheader(name) for name in ("location", "replay-nonce")}, body)

    def answer(self, status, headers, body):
        self.send_response_only(status)
        for name, value in (headers | {"content-length": len(body)}).items():
            if value is not None:
                self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("pebble.crt", "pebble.key")
server = http.server.ThreadingHTTPServer((ADDRESS, 14001), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
