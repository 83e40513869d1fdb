"""Sends generated requests and responses through Hoist, nginx and Caddy: proxies.py SEED COUNT.

Where the other two agree, Hoist must agree, or the docs must state why not. The server is this script, at port 8000.
"""

import hashlib
import http.client
import random
import socket
import socketserver
import sys
import threading
from urllib.parse import unquote_to_bytes

PORTS = {"hoist": 80, "nginx": 1080, "caddy": 2080}
METHODS = [b"GET"] * 4 + b"POST POST PUT DELETE PATCH HEAD OPTIONS PROPFIND".split()
PIECES = b'a a B / / // %20 %2F %25 ;x=1 + , : @ ~ " < > ` { } | [ ] ^ \\ .x \xc3\xa4 \xe4 %C3%A4 = & ? ?'.split()
VALUES = [b"a", b"", b"a, b", b" padded\t", b"a\tb", b'"q"', b"\xc3\xa4", b"\xe4", b"v" * 1500]
REQUEST_FIELDS = b"X-A X-A x-b Cookie Authorization Range Content-Type Origin If-None-Match".split()
RESPONSE_FIELDS = b"X-A X-A x-b Set-Cookie Set-Cookie Cache-Control WWW-Authenticate Link".split()
COMPARED_FIELDS = {name.lower() for name in REQUEST_FIELDS + RESPONSE_FIELDS} | {b"x-119"}

responses = {}
received = {}


def digest(body):
    return len(body), hashlib.sha256(body).hexdigest()[:8]


def chunked(chance, body):
    size = chance.choice([700, 16384, 100000])
    extension = chance.choice([b"", b"", b";a=b"])
    chunks = [body[at : at + size] for at in range(0, len(body), size)]
    return b"".join(b"%X%s\r\n%s\r\n" % (len(chunk), extension, chunk) for chunk in chunks) + b"0\r\n\r\n"


def some_fields(chance, names):
    fields = [name + b": " + chance.choice(VALUES) for name in chance.sample(names, chance.randrange(4))]
    return fields + [b"X-%d: a" % number for number in range(chance.choice([0, 0, 0, 120]))]


def some_body(chance):
    return chance.randbytes(chance.choice([0, 1, 100, 5000, 200000]))


def some_request(chance, method):
    target = b"/" + b"".join(chance.choices(PIECES, k=chance.randrange(6)))
    target = chance.choice([b""] * 9 + [b"http://shop.test"]) + target
    fields = [b"Host: " + chance.choice([b"shop.test", b"SHOP.test", b"shop.test:80"]), b"X-Case: CASE"]
    fields += some_fields(chance, REQUEST_FIELDS)

    framing = chance.choice(["none", "length", "chunked"])
    body = b"" if framing == "none" else some_body(chance)
    if framing == "length":
        fields.append(b"Content-Length: %d" % len(body))
    if framing == "chunked":
        fields.append(b"Transfer-Encoding: " + chance.choice([b"chunked", b"Chunked"]))
        body = chunked(chance, body)

    version = b"HTTP/1.0" if framing != "chunked" and chance.random() < 0.1 else b"HTTP/1.1"
    end = chance.choice([b"\r\n"] * 9 + [b"\n"])
    return end.join([b" ".join([method, target, version]), *fields, b"", body])


def some_response(chance, method):
    status = chance.choice([200, 200, 200, 201, 204, 206, 299, 302, 304, 404, 418, 500, 503])
    fields = [b"Connection: close", b"Content-Type: a/b", *some_fields(chance, RESPONSE_FIELDS)]
    fields += chance.choice([[]] * 12 + [[b"X-Folded: a", b" b"], [b"X-Spaced : a"]])

    body = some_body(chance)
    framing = chance.choice(["length"] * 3 + ["chunked"] * 3 + ["close", "both", "twice", "short", "unfinished"])
    lengths = {"length": [len(body)], "both": [1], "twice": [len(body)] * 2, "short": [len(body) + 1]}
    fields += [b"Content-Length: %d" % length for length in lengths.get(framing, [])]
    is_whole = framing not in ("short", "unfinished")
    content = digest(body) if is_whole else "broken"
    if framing in ("chunked", "both", "unfinished"):
        fields.append(b"Transfer-Encoding: chunked")
        body = chunked(chance, body)[: None if is_whole else -5]
    if method == b"HEAD" or status in (204, 304):
        body, content = b"", digest(b"")

    line = b"HTTP/1.1 %d%s" % (status, chance.choice([b" OK", b" ", b"", b" Very \xe4"]))
    return b"\r\n".join([line, *fields, b"", body]), content


def read_head(stream):
    first = stream.readline().split()
    fields = {}
    while line := stream.readline().strip():
        name, _, value = line.partition(b":")
        fields.setdefault(name.lower(), []).append(value.strip())
    return first, fields


def compared(fields):
    return {name: values for name, values in fields.items() if name in COMPARED_FIELDS}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        first, fields = read_head(self.rfile)
        if not first:
            return

        body = self.rfile.read(int(fields.get(b"content-length", [0])[0]))
        if b"transfer-encoding" in fields:
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size + 2)[:-2]
            self.rfile.readline()

        # The docs state that Hoist encodes a few characters of the target.
        case = fields[b"x-case"][0]
        received[case] = {"line": [first[0], unquote_to_bytes(first[1])], "upload": digest(body)}
        received[case]["request fields"] = compared(fields)
        self.wfile.write(responses[case])


def observe(port, case, method, request):
    seen = {"body": "broken"}
    with socket.create_connection(("127.0.0.1", port), 30) as connection:
        response = http.client.HTTPResponse(connection, method=method.decode())
        try:
            connection.sendall(request.replace(b"CASE", case, 1))
            response.begin()
            seen["status"] = response.status
            fields = {name.lower().encode(): response.headers.get_all(name) for name in response.headers}
            seen["response fields"] = compared(fields)
            seen["body"] = digest(response.read())
        except (http.client.HTTPException, ConnectionError):
            pass
    return {**seen, **received.pop(case, {})}


def differences(seed):
    chance = random.Random(seed)
    method = chance.choice(METHODS)
    request = some_request(chance, method)
    response, content = some_response(chance, method)

    seen = {}
    for name, port in PORTS.items():
        case = f"{name}-{seed}".encode()
        responses[case] = response
        seen[name] = observe(port, case, method, request)
        del responses[case]

    expected = {aspect: value for aspect, value in seen["nginx"].items() if seen["caddy"].get(aspect) == value}
    # HTTP/1.0 has no way to say that a body of unknown length is incomplete.
    if content != "broken" or b" HTTP/1.0" not in request[:200]:
        expected["body"] = content

    wrong = [aspect for aspect, value in expected.items() if seen["hoist"].get(aspect) != value]
    for aspect in wrong:
        print(f"{seed}, {aspect}: {seen['hoist'].get(aspect)!s:.300} instead of {expected[aspect]!s:.300}")
        print(f"  {request[:200]}\n  {response[:200]}")
    return len(wrong), "upload" in expected


def main():
    http.client._MAXHEADERS = 1000
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 8000), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()

    count = int(sys.argv[2])
    wrong, passed_on = map(sum, zip(*(differences(f"{sys.argv[1]}.{number}") for number in range(count))))
    print(f"{wrong} differences; nginx and Caddy both passed on {passed_on} of {count} requests")
    sys.exit(wrong > 0 or passed_on < count / 2)


main()
