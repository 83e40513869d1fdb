"""Runs a cell on a Jupyter server, as a browser does, and prints its output: notebook.py URL TOKEN CODE"""

import asyncio, json, sys, uuid

from tornado.httpclient import AsyncHTTPClient, HTTPRequest
from tornado.websocket import websocket_connect


async def main(url: str, token: str, code: str) -> None:
    headers = {"Authorization": f"token {token}"}
    created = await AsyncHTTPClient().fetch(f"{url}/api/kernels", method="POST", body="{}", headers=headers, request_timeout=100)
    kernel = json.loads(created.body)["id"]
    channels = HTTPRequest(f"ws{url[4:]}/api/kernels/{kernel}/channels", headers=headers, request_timeout=100)
    socket = await websocket_connect(channels)
    header = {"msg_id": uuid.uuid4().hex, "msg_type": "execute_request", "session": "test", "version": "5.3"}
    request = {"channel": "shell", "header": header, "parent_header": {}, "metadata": {}, "content": {"code": code, "silent": False}}
    await socket.write_message(json.dumps(request))
    while (message := json.loads(await socket.read_message()))["msg_type"] not in ("stream", "error"):
        pass
    print(message["content"].get("text", message["content"]), end="")


asyncio.run(asyncio.wait_for(main(*sys.argv[1:]), 150))
