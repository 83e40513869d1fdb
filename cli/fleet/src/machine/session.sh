#!/bin/sh
# Answers the client's requests on a machine, through one SSH connection. $1 marks the end of an answer.
#
# A request is a line "NAME COUNT" and a line for each argument, so no argument is ever parsed as code, and no secret
# is in the arguments of a process. In an answer, lines "@KEY=VALUE" are facts, and the others are messages.
marker=$1
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
umask 022
cd / || exit

releases=/var/lib/hoist-releases
state=/run/hoist-step
socket=unix:///run/hoist/hoist.sock
settings=/etc/hoist/daemon.json

fact() {
    printf '@%s=%s\n' "$1" "$2"
}

fail() {
    printf '%s\n' "$*"
    exit 1
}

digest() {
    sha256sum < "$1" | cut -d' ' -f1
}

installed_binary() {
    found=$(command -v hoist) && readlink -f "$found"
}

# Waits for a step that an interrupted command has left running, and keeps others out.
lock() {
    (umask 077 && mkdir -p $state)
    exec 9> "$state/lock"
    flock -w 600 9 || fail "another installation has been running for ten minutes; see $releases/step.log"
}

op_login() {
    fact uid "$(id -u)"
    fact user "$(id -un)"
    fact connection "${SSH_CONNECTION:-}"

    if ! command -v sudo > /dev/null; then
        fact sudo missing
    elif sudo -k -n true 2> /dev/null; then
        fact sudo allowed
    else
        fact sudo password
    fi
}

op_try_password() {
    printf '%s\n' "$1" | sudo -k -S -p '' true
}

op_survey() {
    [ "$(uname -s)" = Linux ] || fail "it runs $(uname -s), but nodes need Linux"
    for tool in find flock gzip setsid sha256sum tar timeout; do
        command -v $tool > /dev/null || fail "the program $tool is missing: install it"
    done
    [ ! -d $state ] || lock

    fact hostname "$(uname -n)"
    fact architecture "$(uname -m)"
    [ ! -e $settings ] || fact settings "$(digest $settings)"
    [ ! -e $releases/unfinished ] || fact unfinished yes

    binary=$(installed_binary) || return 0
    fact binary "$binary"
    fact digest "$(digest "$binary")"

    if [ "$(dpkg-query --search "$binary" 2> /dev/null | cut -d: -f1)" = hoist ]; then
        fact owner deb
    elif [ "$(rpm --query --file --queryformat '%{NAME}' "$binary" 2> /dev/null)" = hoist ]; then
        fact owner rpm
    fi

    daemon=$(cat /run/hoist/hoist.pid 2> /dev/null) || return 0
    grep -qszx daemon "/proc/$daemon/cmdline" || return 0
    if [ -n "$(find "$binary" -cnewer /run/hoist/hoist.pid)" ]; then
        fact daemon outdated
    else
        fact daemon running
    fi
}

op_time() {
    fact time "$(date +%s)"
}

# Lists the files of the stored releases whose binary is the installed one.
op_stored() {
    binary=$(installed_binary) || return 0
    installed=$(digest "$binary")

    for record in "$releases"/*/binary.sha256; do
        [ "$(cat "$record" 2> /dev/null)" = "$installed" ] || continue
        for file in "${record%/*}"/*; do
            fact file "${file#"$releases"/}"
        done
    done
}

# reach HOST PORT
op_reach() {
    command -v bash > /dev/null || return 0
    # shellcheck disable=SC2016 # Bash expands them.
    timeout 10 bash -c 'exec 3<> "/dev/tcp/$0/$1"' "$1" "$2" 2> /dev/null || fact unreachable yes
}

# has FILE DIGEST
op_has() {
    [ ! -f "$releases/$1" ] || [ "$(digest "$releases/$1")" != "$2" ] || fact has yes
}

# receive FILE DIGEST SIZE, followed by the content
op_receive() {
    file=$releases/$1
    part=$file.$$.part
    mkdir -p "${file%/*}" || true
    rm -f "$file".*.part || true

    # The content is read to its end even if the disk is full: the rest would be taken for requests.
    head -c "$3" | { cat > "$part" || cat > /dev/null; }
    if [ "$(digest "$part")" != "$2" ]; then
        rm -f "$part"
        fail "$file has not arrived whole; check the free space there"
    fi

    sync "$part"
    mv "$part" "$file"
}

# send FILE
op_send() {
    size=$(wc -c < "$releases/$1")
    fact size "$size"
    cat "$releases/$1"
}

# unpack RELEASE ARCHIVE
op_unpack() {
    release=$releases/$1
    lock
    rm -rf "$release/unpacked"
    mkdir "$release/unpacked"
    tar -C "$release/unpacked" --strip-components=1 --no-same-owner -xzf "$release/$2"

    said=$(timeout 60 "$release/unpacked/hoist" --version 2>&1) || fail "its binary does not run here: $said"
    digest "$release/unpacked/hoist" > "$release/binary.sha256"
    sync "$release/binary.sha256" "$release"
}

# Removes a release, unless it is the installed one.
op_discard() {
    lock
    if binary=$(installed_binary); then
        [ "$(cat "$releases/$1/binary.sha256" 2> /dev/null)" != "$(digest "$binary")" ] || return 0
    fi

    rm -rf "${releases:?}/$1"
    rmdir $releases 2> /dev/null || true
}

# validate BINARY [LINE...] checks the machine's daemon.json, or one with these lines.
op_validate() {
    binary=$1
    shift
    if [ $# = 0 ]; then
        timeout 60 "$binary" daemon --validate
        return
    fi

    file=$(mktemp)
    trap 'rm -f "$file"' EXIT
    printf '%s\n' "$@" > "$file"
    timeout 60 "$binary" daemon --validate --config-file "$file"
}

# check BINARY [DATA_ROOT]
op_check() {
    [ $# = 1 ] || export HOIST_DATA_ROOT="$2"
    # It exits with 1 for every problem, and the client decides which of them matter.
    timeout 60 "$1" system check --format json | sed 's/^/@finding=/'
}

# write_settings LINE...
op_write_settings() {
    mkdir -p "${settings%/*}"
    printf '%s\n' "$@" > "$settings.new"
    sync "$settings.new"
    mv "$settings.new" $settings
}

op_join_group() {
    getent group hoist > /dev/null || fail "the group hoist does not exist: install Hoist with its installer or a package"
    usermod --append --groups hoist -- "$1"
}

# api METHOD PATH LENGTH BODY
op_api() {
    # A change must have ended before a repeated command looks at the machine.
    [ "$1" = GET ] || lock

    printf '%s %s HTTP/1.0\r\nHost: hoist\r\nContent-Type: application/json\r\nContent-Length: %s\r\n\r\n%s' "$@" |
        timeout 120 hoist --host $socket system dial-stdio 9>&-
}

# start_step UNLOCK_KEY ARGUMENT... runs step.sh, which the client has uploaded, apart from this connection.
op_start_step() {
    key=$1
    shift
    lock
    rm -f "$state/outcome" "$state/phase"
    cp $releases/step.sh $state/step.sh

    set -- sh $state/step.sh "$@"
    # systemd may end all processes of a login with it.
    [ ! -d /run/systemd/system ] || set -- systemd-run --quiet --scope --collect "$@"
    # The step inherits the lock.
    printf '%s\n' "$key" | setsid --fork "$@" > $releases/step.log 2>&1
}

op_await_step() {
    if flock -w 1 $state/lock true; then
        fact outcome "$(cat $state/outcome 2> /dev/null || echo interrupted)"
        tail -n 12 $releases/step.log
    else
        fact phase "$(cat $state/phase 2> /dev/null)"
    fi
}

printf '\n%s 0\n' "$marker"
while read -r name count; do
    set --
    while [ $# -lt "$count" ]; do
        IFS= read -r argument || exit
        set -- "$@" "$argument"
    done

    case $name in
        # The arguments are a command, which takes over the connection.
        become) exec "$@" ;;
        receive) (set -e; op_receive "$@") 2>&1 ;;
        *) (set -e; "op_$name" "$@") < /dev/null 2>&1 ;;
    esac
    printf '\n%s %s\n' "$marker" $?
done
