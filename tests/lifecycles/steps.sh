# shellcheck shell=bash
# The functions that a life cycle's script calls. They act on the daemon of DOCKER_HOST, which must be a Unix socket.

: "${DOCKER_HOST:?set it to the socket of a daemon for tests}"
: "${COMPOSE:=docker compose}" "${DOCKER_COMPOSE:=docker-compose}"
export PROJECT=${PROJECT:-lifecycle$$} PORT_PREFIX=${PORT_PREFIX:-200}

import_images() {
  local root applet release
  root=$(mktemp -d)

  install -D "$(command -v busybox)" "$root/bin/busybox"
  install "$(dirname "${BASH_SOURCE[0]}")/app.sh" "$root/bin/app"
  for applet in sh cat kill ln readlink sleep test; do
    ln -s busybox "$root/bin/$applet"
  done

  for release in 1 2 3; do
    echo "$release" >"$root/release"
    tar -C "$root" -c . | docker import -c 'ENV PATH=/bin' -c 'CMD ["app", "serve"]' - "lifecycle:$release" || return
  done
  rm -r "$root"
}

# Creates the project's directory in the given one, and enters it.
enter_project() {
  mkdir -p "$1/$PROJECT/gates"
  cd "$1/$PROJECT" || exit
  write_files 1
  move_tag 1
}

compose() { $COMPOSE "$@"; }
docker_compose() { $DOCKER_COMPOSE "$@"; }
move_tag() { docker tag "lifecycle:$1" "$PROJECT"; }
write_files() { echo "$1" | tee secret.txt >config.txt; }

# Once the cause of a failure is gone, a daemon that still retries gets the time to show it.
take_port() { docker run -d --name "$PROJECT-port$1" -p "$PORT_PREFIX$1:80" lifecycle:1; }
free_port() { docker rm -f "$PROJECT-port$1" && sleep 3; }
close_gate() { touch "gates/$1"; }
open_gate() { rm -f "gates/$1" && sleep 3; }

containers() { docker ps -a --filter "label=com.docker.compose.project=$PROJECT" "$@"; }

# interrupt SIGNAL SERVICE ARGUMENT...: signals Compose when it has nothing left to do but wait for the service's health.
interrupt() {
  local signal=$1 service=$2 pid before='' now status
  shift 2
  close_gate "$service"

  # Without job control, a background command would ignore SIGINT.
  set -m
  $COMPOSE "$@" &
  pid=$!
  set +m

  for _ in {1..30}; do
    sleep 2
    kill -0 "$pid" 2>/dev/null || break
    now=$(containers --format '{{.ID}} {{.State}}' | sort)
    [[ $now == "$before" && -n $(containers -q --filter health=starting) ]] && break
    before=$now
  done

  kill -s "$signal" -- "-$pid" 2>/dev/null
  wait "$pid"
  status=$?

  sleep 1
  open_gate "$service"
  return "$status"
}

# outside ACTION SERVICE: changes the service's first container without Compose.
outside() {
  local name
  name=$(containers --filter "label=com.docker.compose.service=$2" --filter label=com.docker.compose.oneoff=False \
    --format '{{.Names}}' | sort | head -1)
  [ -n "$name" ] || return 0

  case $1 in
  rm) docker rm -f "$name" ;;
  rename) docker rename "$name" "$name-renamed" ;;
  recreate) recreate "$name" ;;
  crash) docker exec "$name" kill -USR1 1 || true ;;
  *) docker "$1" "$name" ;;
  esac && sleep 1
}

# Replaces a container with a copy, as Watchtower does.
recreate() {
  local body
  body=$(docker inspect "$1" | jq '.[0] | .Config + {Hostname: "", HostConfig,
    NetworkingConfig: {EndpointsConfig: .NetworkSettings.Networks | map_values({Aliases})}}')

  docker stop "$1" && docker rm "$1" &&
    curl -sS --fail-with-body --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' -d "$body" \
      "http://localhost/containers/create?name=$1" &&
    docker start "$1"
}
