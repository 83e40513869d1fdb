#!/bin/sh
# Installs a release on this machine and waits for its daemon. It runs apart from the SSH connection, and does not rely
# on the release that it installs, so that it can bring back the earlier one.
#
#   step.sh start TIMEOUT
#   step.sh restart TIMEOUT
#   step.sh install TIMEOUT RELEASE
#   step.sh replace TIMEOUT RELEASE BINARY [PACKAGE EARLIER_PACKAGE]
#   step.sh upgrade ...     the same for a node, which is ready only when it is connected to its leader
#
# A manager's unlock key is the line on standard input. The outcome is done, failed, restored or broken.
set -u
read -r unlock_key || unlock_key=
exec < /dev/null

action=$1
timeout=$2
release=${3:-}
binary=${4:-$(command -v hoist || echo /usr/local/bin/hoist)}
package=${5:-}
earlier_package=${6:-}

releases=/var/lib/hoist-releases
state=/run/hoist-step
prefix=${binary%/bin/hoist}
units=/etc/systemd/system

phase() {
    echo "$1" > $state/phase
}

finish() {
    echo "$1" > $state/outcome
    exit 0
}

has_systemd() {
    [ -d /run/systemd/system ]
}

has_unit() {
    has_systemd && systemctl cat hoist.service > /dev/null 2>&1
}

set_deadline() {
    deadline=$(($(uptime_seconds) + timeout))
}

# Unlike the clock, this does not jump.
uptime_seconds() {
    cut -d. -f1 /proc/uptime
}

is_late() {
    [ "$(uptime_seconds)" -ge "$deadline" ]
}

# A process holds its locks until its last thread has ended.
is_alive() {
    [ -n "$1" ] && grep -qs '^State:[[:space:]]*[^[:space:]ZX]' "/proc/$1"/task/*/status
}

daemon_pid() {
    pid=$(cat /run/hoist/hoist.pid 2> /dev/null) && grep -qszx daemon "/proc/$pid/cmdline" && echo "$pid"
}

# With an address, a command does not start a daemon.
ask() {
    timeout 10 "$binary" --host unix:///run/hoist/hoist.sock "$@" 9>&-
}

# Without a unit, the daemon gets back the arguments, variables, directory and log that it has now.
remember_daemon() {
    printf 'daemon\n--ready-fd\n3\n' > $state/arguments
    : > $state/variables
    directory=/
    log=/run/hoist/daemon.log
    pid=$(daemon_pid) || return 0

    tr '\0' '\n' < "/proc/$pid/cmdline" | sed '1d; /^--ready-fd$/ { n; s/.*/3/; }' > $state/arguments
    tr '\0' '\n' < "/proc/$pid/environ" | grep '^[A-Za-z_][A-Za-z0-9_]*=' > $state/variables
    [ ! -d "$(readlink "/proc/$pid/cwd")" ] || directory=$(readlink "/proc/$pid/cwd")
    [ ! -f "$(readlink "/proc/$pid/fd/2")" ] || log=$(readlink "/proc/$pid/fd/2")
}

end_process() {
    is_alive "$1" || return 0
    kill "$1"

    tenths=0
    while is_alive "$1"; do
        [ $tenths != 300 ] || kill -9 "$1"
        [ $tenths != 400 ] || return 1
        tenths=$((tenths + 1))
        sleep 0.1
    done
}

spawn_daemon() (
    set --
    while IFS= read -r argument; do set -- "$@" "$argument"; done < $state/arguments
    while IFS= read -r variable; do export "${variable?}"; done < $state/variables

    mkdir -p /run/hoist
    (umask 077 && : >> "$log")
    cd "$directory" || exit
    # shellcheck disable=SC2016 # The new shell expands them.
    setsid --fork sh -c 'echo $$ > "$0"; exec "$@"' $state/spawned "$binary" "$@" >> "$log" 2>&1 3> /dev/null 9>&-
)

start_daemon() {
    if has_unit; then
        systemctl reset-failed hoist.service hoist.socket 2> /dev/null
        systemctl start --no-block hoist.service
    elif ! daemon_pid > /dev/null; then
        spawn_daemon
    fi
}

stop_daemon() {
    if has_unit; then
        systemctl stop hoist.service 2> /dev/null
    else
        # A daemon that hangs may not have recorded its process id.
        end_process "$(cat $state/spawned 2> /dev/null)"
        rm -f $state/spawned
    fi
    end_process "$(daemon_pid)"
}

runs_replaced_binary() {
    daemon_pid > /dev/null && [ -n "$(find -L "$binary" -cnewer /run/hoist/hoist.pid)" ]
}

has_exited() {
    if has_unit; then
        systemctl is-failed --quiet hoist.service
    else
        [ -s $state/spawned ] && ! is_alive "$(cat $state/spawned)" && ! daemon_pid > /dev/null
    fi
}

is_ready() {
    membership=$(ask info --format '{{.Swarm.LocalNodeState}}' 2> /dev/null) || return 1
    if [ "$membership" = locked ] && [ -n "$unlock_key" ]; then
        printf '%s\n' "$unlock_key" | ask swarm unlock
        return 1
    fi

    [ "$action" != upgrade ] || { [ "$membership" = active ] && has_session; }
}

has_session() {
    case $(ask system info --format json) in
        *'"HasSession":true'*) return 0 ;;
        *'"HasSession":false'*) return 1 ;;
    esac

    # Releases before 0.13.0 only report an error, after they have tried for ten seconds.
    active_since=${active_since:-$(uptime_seconds)}
    [ "$(uptime_seconds)" -gt $((active_since + 11)) ] || return 1

    # Their managers may report one although they have a session. Without a leader, no node is shown as ready.
    [ -z "$(ask info --format '{{.Swarm.Error}}')" ] ||
        [ "$(ask node inspect --format '{{.Status.State}}' self 2> /dev/null)" = ready ]
}

# A daemon that exits just after its start must not count, so it has to be ready twice.
await_daemon() {
    phase "waiting for the daemon"
    seen=
    active_since=
    until is_late; do
        if has_exited; then
            echo "its daemon exited:"
            print_log
            return 1
        fi

        if is_ready; then
            [ "$seen" != "$(daemon_pid)" ] || return 0
            seen=$(daemon_pid)
            sleep 1
        else
            seen=
            sleep 0.3
        fi
    done

    echo "its daemon was not ready within $timeout s:"
    print_log
    return 1
}

print_log() {
    if has_unit; then
        journalctl --quiet --no-pager --output cat --lines 5 --unit hoist.service
    else
        tail -n 3 "$log"
    fi
}

# Under systemd, installers wait for the daemon. They are not killed when it hangs, as that would damage a package
# database: stopping the unit makes them return.
run_installer() {
    "$@" > $state/installer.log 2>&1 9>&- &
    installer=$!
    while is_alive $installer; do
        if is_late && has_unit; then systemctl stop --no-block hoist.service 2> /dev/null; fi
        sleep 0.2
    done

    wait $installer && return 0
    if is_late; then
        echo "its daemon was not ready within $timeout s:"
    else
        echo "its installation failed: $(tail -n 4 $state/installer.log)"
    fi
    ! has_unit || print_log
    return 1
}

install_package() {
    case $1 in
        *.deb) run_installer dpkg --install "$1" ;;
        *) run_installer rpm --upgrade --oldpackage --replacepkgs "$1" ;;
    esac
}

install_release() {
    phase installing
    # Tells the next command that a power cut has left the installation incomplete.
    : > $releases/unfinished
    sync $releases

    if [ -n "$package" ]; then
        install_package "$package"
    else
        run_installer "$release/unpacked/install" --prefix "$prefix" --units "$units"
    fi
}

# Runs the installed binary, whether or not the installer has restarted the daemon.
activate() {
    sync -f "$binary"
    if runs_replaced_binary; then
        phase restarting
        stop_daemon
    fi

    start_daemon
    await_daemon
}

save_installation() {
    rm -rf $releases/earlier
    mkdir $releases/earlier
    cp "$binary" $releases/earlier/hoist || return 1

    set --
    for file in "$units"/hoist.service "$units"/hoist.socket "$prefix"/share/hoist/apparmor \
        "$prefix"/share/man/man1/hoist.1.gz "$prefix"/share/man/man1/hoist-*.1.gz; do
        [ ! -e "$file" ] || set -- "$@" "$file"
    done
    [ $# = 0 ] || tar -cPf $releases/earlier/files.tar "$@"
}

restore_installation() {
    if [ -n "$package" ]; then
        install_package "$earlier_package"
        return
    fi

    cp $releases/earlier/hoist "$binary.earlier" && sync "$binary.earlier" && mv "$binary.earlier" "$binary"
    [ ! -e $releases/earlier/files.tar ] || tar -xPf $releases/earlier/files.tar
    ! has_systemd || systemctl daemon-reload
}

# Keeps the installed release, for new nodes, and the earlier one, whose package may be needed again.
tidy() {
    installed=$(sha256sum < "$binary" | cut -d' ' -f1)
    for record in "$releases"/*/binary.sha256; do
        rm -rf "${record%/*}/unpacked"
        case $(cat "$record" 2> /dev/null) in
            '' | "$installed" | "$earlier_digest") ;;
            *) rm -rf "${record%/*}" ;;
        esac
    done
    rm -rf $releases/earlier $releases/unfinished
}

replace() {
    earlier_digest=$(sha256sum < "$binary" | cut -d' ' -f1)
    if has_unit && [ -z "$package" ]; then
        units=$(dirname "$(systemctl show --value --property FragmentPath hoist.service)")
    fi
    [ -n "$package" ] || save_installation || finish failed

    if install_release && activate; then
        tidy
        finish 'done'
    fi

    phase "restoring the earlier release"
    # An installer that could not begin, as when another one has the package database, has left the daemon alone.
    [ "$(sha256sum < "$binary" | cut -d' ' -f1)" = "$earlier_digest" ] || stop_daemon
    set_deadline
    restore_installation

    if [ "$(sha256sum < "$binary" | cut -d' ' -f1)" = "$earlier_digest" ] && activate; then
        tidy
        finish restored
    fi
    finish broken
}

earlier_digest=
rm -f $state/spawned
remember_daemon
set_deadline

case $action in
    start)
        activate || finish failed
        ;;
    restart)
        stop_daemon
        activate || finish failed
        ;;
    install)
        install_release || finish failed
        activate || finish failed
        tidy
        ;;
    replace | upgrade)
        replace
        ;;
esac
finish 'done'
