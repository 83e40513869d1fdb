"""The groups "proxy", "updates" and "wake": routes beside nginx, Caddy and Traefik.

Needs Debian's nginx-light, wrk and nghttp2-client. Caddy and Traefik are measured if they are in PATH.

Hoist logs each request, so nginx is measured twice: without a log, and with one of the same fields, buffered as Hoist's is.
Both add the same four headers to a request as Hoist.
"""

import json, os, re, signal, subprocess, time

import compare_tools as tools
from compare_base import GroupBase, host_program, seconds_until

HOST = "shop.localhost"
SITE = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "tests/clients/site.py")
NGINX_PATHS = " ".join(f"{kind}_temp_path /tmp;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
NGINX_LOG_FIELDS = {"time": "$time_iso8601", "client": "$remote_addr", "method": "$request_method", "host": "$host", "path": "$uri",
                    "status": "$status", "bytes": "$body_bytes_sent", "micros": "$request_time", "service": "$proxy_host",
                    "task": "$upstream_addr", "user_agent": "$http_user_agent"}


def nginx_settings(pid: str, workers: str, http: str) -> str:
    return (f"daemon off; user root; pid {pid}; worker_processes {workers}; events {{ worker_connections 4096; }}\n"
            f"http {{ access_log off; keepalive_requests 10000000; {NGINX_PATHS} {http} }}\n")


def pss_mib(pid: int) -> float:
    """The proportional set size of a process and its children."""
    pids = [str(pid), *open(f"/proc/{pid}/task/{pid}/children").read().split()]
    lines = [line for one in pids for line in open(f"/proc/{one}/smaps_rollup") if line.startswith("Pss:")]
    return sum(int(line.split()[1]) for line in lines) / 1024


class RouteGroups(GroupBase):
    def up(self, project: str, service: dict[str, object]) -> None:
        path = self.write(f"{project}/compose.yaml", json.dumps({"services": {"web": service}}))
        self.engines[0].run("up", "-d", "--wait", "-f", path)

    def proxy(self) -> None:
        """Requests a second through each proxy to one nginx in a container, which answers with a few bytes."""
        hoist, work = self.engines[0], self.work
        backend = self.write("backend.conf", nginx_settings("/tmp/pid", "1", "server { listen 80; return 200 hello; }"))
        service = host_program("/usr/sbin/nginx -e stderr -c /nginx.conf")
        self.up("proxy", {**service, "volumes": ["/usr:/usr:ro", f"{backend}:/nginx.conf:ro"], "x-hoist-route": HOST})
        target = hoist.run("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "proxy-web-1") + ":80"
        crt, key = f"{work}/site.crt", f"{work}/site.key"
        self.sh("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", crt,
                "-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}")

        def nginx(base: int, log: str) -> tuple[int, list[str]]:
            settings = nginx_settings(f"{work}/nginx-{base}.pid", "auto", f"""log_format entry escape=json '{json.dumps(NGINX_LOG_FIELDS)}';
                upstream site {{ server {target}; keepalive 256; keepalive_requests 10000000; }}
                server {{ listen {base + 80}; listen {base + 443} ssl http2; ssl_certificate {crt}; ssl_certificate_key {key}; access_log {log};
                location / {{ proxy_pass http://site; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
                proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr;
                proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Host $host; }} }}""")
            return base, ["/usr/sbin/nginx", "-e", "stderr", "-c", self.write(f"nginx-{base}.conf", settings)]

        caddy = (f"{{\nadmin off\nauto_https off\n}}\nhttp://{HOST}:2080 {{\nreverse_proxy {target}\n}}\n"
                 f"https://{HOST}:2443 {{\ntls {crt} {key}\nreverse_proxy {target}\n}}\n")
        router = {"rule": f"Host(`{HOST}`)", "service": "site"}
        traefik = {"tls": {"certificates": [{"certFile": crt, "keyFile": key}]}, "http": {
            "routers": {"plain": router, "secure": {**router, "tls": {}}},
            "services": {"site": {"loadBalancer": {"servers": [{"url": f"http://{target}"}]}}}}}
        peers = {
            "nginx, with a log": nginx(6000, f"{work}/nginx-access.log entry buffer=64k flush=10ms"),
            "nginx, without a log": nginx(1000, "off"),
            "caddy": (2000, ["caddy", "run", "--adapter", "caddyfile", "--config", self.write("Caddyfile", caddy)]),
            "traefik": (3000, ["traefik", "--entrypoints.a.address=:3080", "--entrypoints.b.address=:3443", "--global.checknewversion=false",
                               "--providers.file.filename=" + self.write("traefik.yml", json.dumps(traefik))]),
        }
        running = {name: (base, self.spawn(argv, f"{name}.log", {**os.environ, "HOME": work})) for name, (base, argv) in peers.items()
                   if tools.installed(name, argv[0])}
        subjects = {"hoist": (0, int(self.sh("pgrep", "-f", f"^hoist-proxy {work}/"))), **{name: (base, child.pid) for name, (base, child) in running.items()}}
        for name, (base, pid) in subjects.items():
            seconds_until(lambda: self.answers(f"https://{HOST}:{base + 443}/"), 30)
            self.table.add("idle proxy, PSS", name, pss_mib(pid), "MiB")
        seconds = str(self.options.traffic_seconds)
        has_wrk, has_h2load = tools.installed("HTTP/1.1", "wrk"), tools.installed("HTTP/2", "h2load")
        for _ in range(self.options.traffic_rounds):
            for name, (base, _) in subjects.items():
                if has_wrk:
                    report = self.sh("wrk", "-t1", "-c50", "-d", seconds, "-H", f"Host: {HOST}", f"http://127.0.0.1:{base + 80}/")
                    if "Non-2xx" in report:
                        raise RuntimeError(f"{name}: {report}")
                    self.table.add("requests a second, HTTP/1.1 (wrk)", name, float(re.findall(r"Requests/sec:\s+(\S+)", report)[0]), "1/s", "more")
                if has_h2load:
                    report = self.sh("h2load", "-c10", "-m10", "-D", seconds, f"--connect-to=127.0.0.1:{base + 443}", f"https://{HOST}:{base + 443}/")
                    self.table.add("requests a second, HTTP/2 with TLS (h2load)", name, int(re.findall(r"(\d+) 2xx", report)[0]) / int(seconds), "1/s", "more")
        for _, child in running.values():
            child.terminate()
        hoist.run("compose", "-p", "proxy", "down")

    def updates(self) -> None:
        """Ten updates under two-second requests. Traefik finds the same containers through Docker's API."""
        hoist = self.engines[0]
        site = {**host_program("/usr/bin/python3 /site.py"), "volumes": ["/usr:/usr:ro", f"{SITE}:/site.py:ro"]}
        subjects: dict[str, tuple[int, dict[str, object]]] = {"hoist": (80, {"x-hoist-route": f"{HOST}:8000"})}
        if tools.installed("traefik", "traefik"):
            self.spawn(["traefik", "--entrypoints.a.address=:4080", "--global.checknewversion=false", "--providers.providersthrottleduration=0s",
                        f"--providers.docker.endpoint={hoist.env['HOIST_HOST']}", "--providers.docker.exposedbydefault=false"], "traefik-updates.log")
            labels = {"traefik.enable": "true", "traefik.http.routers.site.rule": f"Host(`{HOST}`)", "traefik.http.services.site.loadbalancer.server.port": "8000"}
            subjects["traefik"] = (4080, {"labels": labels, "x-hoist-probe": {"ready": {"tcp": 8000}}})
        layouts = {"two replicas, start-first": {"replicas": 2, "update_config": {"order": "start-first", "monitor": "1s"}}, "one replica, stop-first": {}}
        for layout, deploy in layouts.items():
            for name, (port, keys) in subjects.items():
                self.up("updates", {**site, **keys, "deploy": deploy})
                seconds_until(lambda: self.answers(f"http://{HOST}:{port}/"), 30)
                argv = ["wrk", "-t1", "-c20", "-d600", "--timeout", "60s", "-H", f"Host: {HOST}", f"http://127.0.0.1:{port}/sleep/2"]
                with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as wrk:
                    try:
                        for release in range(10):
                            time.sleep(0.5)
                            self.up("updates", {**site, **keys, "deploy": deploy, "environment": {"RELEASE": str(release)}})
                    finally:
                        wrk.send_signal(signal.SIGINT)
                    report = wrk.communicate()[0]
                failed = sum(map(int, re.findall(r"(?:responses:|connect|read|write|timeout) (\d+)", report)))
                self.table.add(f"failed requests in ten updates, {layout}", name, failed, "")
                hoist.run("compose", "-p", "updates", "down")

    def wake(self) -> None:
        hoist = self.engines[0]
        self.up("wake", {"image": "busybox", "init": True, "command": "httpd -f -h /etc", "x-hoist-route": HOST, "x-hoist-scale": {"idle": "1s"}})
        for _ in range(10):
            seconds_until(lambda: not hoist.run("ps", "-q", "-f", "name=wake"), pause=0.2)
            time.sleep(0.3)
            took = self.sh("curl", "-sfo", "/dev/null", "-w", "%{time_total}", f"http://{HOST}/passwd")
            self.table.add("first answer of a sleeping busybox httpd", "hoist", float(took) * 1000)
        hoist.run("compose", "-p", "wake", "down")
