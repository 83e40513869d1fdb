# A model server that shares its GPUs with training jobs. It holds none until a request arrives, takes one from a job of
# lower priority if none is free, and returns it after ten minutes without a request.
#
#   hoist queue rules rules.yaml && hoist up -d
#   curl http://model.localhost/?x=4
name: model

services:
  llm:
    # For a language model, use an image such as vllm/vllm-openai, with a volume for its weights.
    image: python:3-slim
    command: python3 /serve.py
    volumes: ["./serve.py:/serve.py:ro"]
    init: true
    restart: unless-stopped
    gpus: [{ count: 1 }]
    # Requests are held until this passes. llama.cpp, for one, opens its port before it has loaded its model.
    healthcheck:
      test: [CMD, python3, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:8000/health')"]
      start_period: 5m
      start_interval: 1s
    # A request waits this long for a GPU and for the model to load, and then gets 503 with Retry-After.
    x-hoist-route: { host: model.localhost, port: 8000, wait: 5m }
    x-hoist-scale: { min: 0, max: 4, idle: "${IDLE:-10m}", requests: 16 }
    x-hoist-queue: { partition: day, priority: 8, project: vision }
