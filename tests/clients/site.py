"""A web server behind a route. It answers with what it has received, and dies at SIGTERM like a careless one."""

import asyncio, http.server, json, os, socket, threading, time

import websockets


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        print(self.command, self.path, flush=True)
        received = 0
        if self.headers.get("transfer-encoding"):
            while size := int(self.rfile.readline(), 16):
                received += len(self.rfile.read(size + 2)) - 2
            self.rfile.readline()
        while received < int(self.headers.get("content-length", 0)):
            received += len(self.rfile.read1(1 << 20)) or 1 << 62
        if self.path.startswith("/sleep/"):
            time.sleep(float(self.path.split("/")[2]))
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = json.dumps({"task": socket.gethostname(), "path": self.path, "bytes": received, "release": os.getenv("RELEASE"), **headers})
        self.wfile.write(f"HTTP/1.1 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    do_GET = do_POST = do_PUT = answer


async def echo(client):
    async for message in client:
        await client.send(message)


async def main():
    async with websockets.serve(echo, port=8001):
        time.sleep(float(os.getenv("START_DELAY", "0")))
        http.server.ThreadingHTTPServer.request_queue_size = 256
        threading.Thread(target=http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever, daemon=True).start()
        await asyncio.Future()


asyncio.run(main())
