"""One release of a web application. It answers with RELEASE, and FAULT says what is wrong with it."""

import http.server
import os
import sys
import threading
import time

RELEASE = os.environ["RELEASE"]
FAULT = os.getenv("FAULT", "")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/events":
            return self.stream()
        if self.path.startswith("/sleep/"):
            time.sleep(float(self.path.split("/")[2]))

        status = 200
        if FAULT == "unready":
            status = 503
        elif self.headers["host"] != "shop.test" and self.path != "/health":
            status = 400
        self.wfile.write(f"HTTP/1.1 {status} -\r\ncontent-length: {len(RELEASE)}\r\n\r\n{RELEASE}".encode())

    def stream(self) -> None:
        self.close_connection = True
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")
        for _ in range(1000):
            self.wfile.write(f"data: {RELEASE}\n\n".encode())
            time.sleep(0.5)


print(f"this is release {RELEASE}", flush=True)
if FAULT == "crash":
    sys.exit(3)
if FAULT == "finish":
    sys.exit(0)
if FAULT == "hang":
    time.sleep(1000)
if FAULT == "crash-later":
    threading.Timer(1, os._exit, [3]).start()

address = "127.0.0.1" if FAULT == "loopback" else ""
http.server.ThreadingHTTPServer((address, 9000 if FAULT == "other-port" else 8000), Handler).serve_forever()
