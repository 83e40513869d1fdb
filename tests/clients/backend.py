"""A server for the keys of routes: backend.py PORT [CERTIFICATE]. Most paths answer with what it has received."""

import http.server
import json
import ssl
import sys
import time

TEXT = b"some text that repeats itself\n" * 1000


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, status, body, fields=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **(fields or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def verify(self, fields):
        if fields.get("cookie") == "session=ann":
            self.reply(202, b"", {"Remote-User": "ann", "X-Other": "a", "Set-Cookie": "session=renewed"})
        else:
            self.reply(500 if fields.get("cookie") == "session=crash" else 401, json.dumps(fields).encode())

    def echo(self, fields):
        size = len(self.rfile.read(int(fields.get("content-length", 0))))
        if "transfer-encoding" in fields:
            while chunk := int(self.rfile.readline(), 16):
                size += len(self.rfile.read(chunk + 2)) - 2
            self.rfile.readline()
        self.reply(200, json.dumps({"path": self.path, "bytes": size, **fields}).encode())

    def answer(self):
        fields = {name.lower(): value for name, value in self.headers.items()}
        if self.path == "/verify":
            self.verify(fields)
        elif self.path.startswith("/type/"):
            self.reply(200, TEXT, {"Content-Type": self.path.removeprefix("/type/"), "ETag": '"1"'})
        elif self.path in ("/cut", "/paused"):
            self.reply(200, TEXT, {"Content-Type": "text/plain", "Content-Length": 10**6, "Connection": "close"})
            time.sleep(60 if self.path == "/paused" else 0)
        elif self.path == "/refuse":
            self.reply(413, b"no", {"Connection": "close"})
        elif "upgrade" in fields:
            self.wfile.write(f"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: {fields['upgrade']}\r\n\r\n".encode())
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
        else:
            self.echo(fields)

    do_GET = do_POST = do_PUT = answer


server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
if sys.argv[2:]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[2])
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
