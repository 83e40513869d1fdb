# What installation and removal do besides copying files. The archive's installer reads this file, and the scripts of the
# .deb and the .rpm contain it, so that all three behave alike.

has_systemd() {
    [ -d /run/systemd/system ]
}

# Creates the group, and lets ordinary users make namespaces where AppArmor (Ubuntu 24.04) forbids that. $1 is the profile.
prepare() {
    getent group hoist > /dev/null || groupadd --system hoist
    if [ -e /etc/apparmor.d/abi/4.0 ]; then
        cp "$1" /etc/apparmor.d/hoist
        apparmor_parser --replace /etc/apparmor.d/hoist || true
    fi
}

start_units() {
    if has_systemd; then
        systemctl daemon-reload
        systemctl enable --now hoist.socket hoist.service
    elif command -v systemctl > /dev/null; then
        # This is the image of a machine that boots later.
        systemctl enable hoist.socket hoist.service || true
    fi
}

# Replaces a running daemon after an upgrade. Containers keep running.
restart_daemon() {
    has_systemd || return 0
    systemctl daemon-reload
    systemctl try-restart hoist.service
}

is_daemon() {
    [ -n "$1" ] && grep -qszx daemon "/proc/$1/cmdline"
}

has_containers() {
    [ -n "$(ls -A /run/hoist/containers 2> /dev/null)" ]
}

# Stops the daemon and all containers, which nothing could stop once the program is gone. $1 is the program.
stop_all() {
    # Containers may have outlived their daemon, and any command starts one. Variables and contexts may name another machine.
    if has_containers && [ -x "$1" ]; then
        env -i PATH="$PATH" "$1" --context default ps --quiet > /dev/null || true
    fi
    # The daemon then stops them as it does at a shutdown. After "hoist stop", a cluster would start its tasks again.
    [ ! -d /run/hoist ] || : > /run/hoist/stop-containers
    if has_systemd; then
        [ -z "$(systemctl cat hoist.service 2> /dev/null)" ] || systemctl disable --now hoist.service hoist.socket || true
    elif command -v systemctl > /dev/null; then
        systemctl disable hoist.service hoist.socket 2> /dev/null || true
    fi
    daemon=$(cat /run/hoist/hoist.pid 2> /dev/null) || daemon=
    if is_daemon "$daemon"; then
        kill "$daemon" || true
        while is_daemon "$daemon"; do sleep 1; done
    fi
    rm -f /run/hoist/stop-containers
}

# Removes what the daemon has left in the kernel and in other programs.
clean_up() {
    ! has_systemd || systemctl daemon-reload
    # Bridges and tunnels can have any name; their alias says that the machine's daemon made them.
    for link in $(grep -ls '^hoist::' /sys/class/net/*/ifalias | cut -d/ -f5); do
        ip link delete "$link" || true
        [ "${link#hst-}" != "$link" ] || untrust "$link"
    done
    untrust hst-+
    # The rules of a cluster's routing mesh.
    for family in -4 -6; do
        for priority in 32600 32601; do
            while ip $family rule delete priority $priority protocol kernel 2> /dev/null; do :; done
        done
    done
    nft delete table inet hoist 2> /dev/null || true
    nft delete table bridge hoist 2> /dev/null || true
    for iptables in iptables ip6tables; do
        $iptables -D FORWARD -j HOIST-FORWARD 2> /dev/null || continue
        $iptables -F HOIST-FORWARD
        $iptables -X HOIST-FORWARD
    done
    # The process that answers look-ups of names while there is no daemon ends with its file.
    rm -f /run/hoist/names.pid
    [ "$(readlink /run/docker.sock)" != hoist/hoist.sock ] || rm /run/docker.sock
    profiles=/sys/kernel/security/apparmor/.remove
    [ ! -w $profiles ] || printf hoist-default 2> /dev/null > $profiles || true
    if [ -e /etc/apparmor.d/hoist ]; then
        apparmor_parser --remove /etc/apparmor.d/hoist || true
        rm -f /etc/apparmor.d/hoist
    fi
    ! has_containers || return 0
    erase /run/hoist
    # systemd forgets the unit's cgroup if the daemon's helpers end after the unit is gone.
    cgroup=/sys/fs/cgroup/system.slice/hoist.service
    for attempt in 1 2 3 4 5; do
        [ ! -d $cgroup ] || rmdir $cgroup 2> /dev/null || sleep 1
    done
}

untrust() {
    firewall-cmd --quiet --zone=trusted --remove-interface="$1" 2> /dev/null || true
}

# Removes images, volumes, stored releases, settings and the group.
purge() {
    for directory in /var/lib/hoist /var/lib/hoist-releases /run/hoist /etc/hoist; do
        erase $directory
    done
    ! getent group hoist > /dev/null || groupdel hoist
}

# Removes a directory, but not the files of what is mounted below it: a volume may be a share, or a directory of a user.
erase() {
    [ -d "$1" ] || return 0
    real=$(cd "$1" && pwd -P)
    cut -d' ' -f2 /proc/mounts | grep "^$real/" | sort -r | while read -r mount; do
        umount --lazy "$(printf '%b' "$mount")" || true
    done
    if cut -d' ' -f2 /proc/mounts | grep -q "^$real/"; then
        echo "hoist: $1 is not removed: unmount the file systems below it, then remove it" >&2
        return 0
    fi
    find "$real" -mindepth 1 -delete
    # It stays if it is a disk of its own.
    rmdir "$1" 2> /dev/null || [ ! -L "$1" ] || rm "$1"
}
