"""Serves the line that examples/train fits: GET /?x=4 answers with the prediction. Only Python's own library is needed."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

SLOPE, OFFSET = 3.0, 2.0


class Predictions(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.send_response(200)
            return self.end_headers()

        try:
            x = float(parse_qs(urlsplit(self.path).query)["x"][0])
        except (KeyError, ValueError):
            return self.send_error(400, "expected a number, as in /?x=4")
        body = json.dumps({"y": SLOPE * x + OFFSET}).encode() + b"\n"
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8000), Predictions).serve_forever()
