"""Runs a gRPC server at port 8000, and calls it through the proxy while other clients pause in large streams."""

from concurrent.futures import ThreadPoolExecutor

import grpc

PAUSED_CLIENTS = 6

methods = {
    "Stream": grpc.unary_stream_rpc_method_handler(lambda request, context: (bytes(1 << 20) for _ in range(200))),
    "Echo": grpc.unary_unary_rpc_method_handler(lambda request, context: request),
}
handlers = [grpc.method_handlers_generic_handler("Test", methods)]
server = grpc.server(ThreadPoolExecutor(20), handlers, options=[("grpc.max_concurrent_streams", PAUSED_CLIENTS)])
server.add_insecure_port("127.0.0.1:8000")
server.start()

options = [("grpc.default_authority", "grpc.test"), ("grpc.use_local_subchannel_pool", 1)]
last, *others = [grpc.insecure_channel("127.0.0.1:80", options) for _ in range(PAUSED_CLIENTS + 1)]
streams = [channel.unary_stream("/Test/Stream")(b"", timeout=100) for channel in others]
for stream in streams:
    next(stream)

print(len(last.unary_unary("/Test/Echo")(bytes(1 << 20), timeout=30)))
server.stop(0).wait()
