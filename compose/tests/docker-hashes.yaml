name: p
services:
  plain: {image: x}
  uncounted: {image: x, build: /src, pull_policy: never, scale: 2, depends_on: [plain], x-note: 1}
  text:
    image: x
    command: sh -c 'a <b && c >d'
    entrypoint: []
    environment: {b: "é\u2028\t\b\"", A: "", UNSET_IN_TEST: null, C: $$1}
    extra_hosts: [b=10.0.0.2, a=10.0.0.9, a=10.0.0.1, a-b=::1]
  zeros:
    image: x
    cpus: 0
    init: false
    user: ""
    mem_limit: 0
    mem_swappiness: 0
    stop_grace_period: 0s
    healthcheck: {test: "true", retries: 0, interval: 0s}
    ulimits: {core: 0, nofile: {soft: 0, hard: 9}, nproc: 5}
    deploy: {replicas: 2, update_config: {parallelism: 0, delay: 0s}, restart_policy: {delay: 0s}}
  limits:
    image: x
    blkio_config: {weight_device: [{path: /dev/a, weight: 10}], device_read_bps: [{path: /dev/a, rate: 1m}]}
    devices: [/dev/a, /dev/b:/dev/c:r]
    deploy:
      resources: {limits: {cpus: "0.1", memory: 1g}, reservations: {cpus: 2, devices: [{capabilities: [gpu]}]}}
  mounts:
    image: x
    secrets: [{source: key, mode: 0400}]
    volumes:
      - data:/a/
      - /b
      - /host:/c:ro,z
      - {type: bind, source: /host, target: /d}
      - {type: bind, source: /host, target: /e, bind: {create_host_path: false}}
      - {type: tmpfs, target: /f, tmpfs: {size: 1m, mode: 0755}}
  connected:
    image: x
    ports: [80, "127.0.0.1:90-91:90-91/udp", {target: 1, published: 2}]
    networks: {default: {}, back: {aliases: [b, a], priority: 5}}
  hooks:
    image: x
    pre_start: [{command: a}]
    post_start: [{command: b, environment: [A=1]}]
    develop: {watch: [{path: /src, action: sync, target: /app}]}
secrets: {key: {file: /key}}
volumes: {data: {labels: {a: b}, x-note: 1}}
networks: {back: {enable_ipv6: false, ipam: {config: [{subnet: 10.9.0.0/24}]}, x-note: 1}}
