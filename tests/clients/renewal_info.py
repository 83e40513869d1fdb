"""Adds to Pebble's directory what it lacks of RFC 9773, and asks once for a renewal at once."""

import http.server, json, ssl, urllib.request

asked = set()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/dir":
            trust = ssl.create_default_context(cafile="pebble.crt")
            answer = json.load(urllib.request.urlopen("https://10.213.0.254:14000/dir", context=trust))
            answer["renewalInfo"] = "https://10.213.0.254:14001/renewal"
        else:
            year = 2100 if asked - {self.path} else 2000
            asked.add(self.path)
            answer = {"suggestedWindow": {"start": f"{year}-01-01T00:00:00Z", "end": f"{year}-01-02T00:00:00Z"}}
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.send_header("retry-after", "3600")
        self.end_headers()
        self.wfile.write(body)


server, tls = http.server.HTTPServer(("10.213.0.254", 14001), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("pebble.crt", "pebble.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
