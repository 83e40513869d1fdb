"""Opens WebSockets, and checks that all of them work whenever a line arrives on standard input."""

import asyncio, sys

import websockets


async def main(count):
    sockets = [await websockets.connect("ws://shop.test/socket", host="10.213.0.1", ping_interval=None) for _ in range(count)]
    while line := await asyncio.to_thread(sys.stdin.readline):
        for socket in sockets:
            await socket.send(line)
            assert await asyncio.wait_for(socket.recv(), 30) == line
        print(len(sockets), "work", flush=True)


asyncio.run(main(int(sys.argv[1])))
