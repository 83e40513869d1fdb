#!/bin/bash
# The first process of a test machine, in new namespaces; see machines.rs. The machine runs until standard input ends.
#
#   machines.sh NAME DISK SHARED
#
# DISK keeps the machine's files across power cuts. SHARED becomes its /mnt, read-only.
set -euo pipefail
name=$1 disk=$2 shared=$3
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

mount_file_systems() {
    # Relative paths still lead to the disk when its path is hidden.
    cd "$disk"
    mount --bind -o ro "$shared" /mnt
    mkdir -p etc etc.work
    mount -t overlay -o "lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/etc.work" etc /etc
    mount -t tmpfs -o mode=755 run /run

    for directory in var/lib var/log var/tmp usr/local home root tmp; do
        mkdir -p "$directory"
        mount --no-canonicalize --bind "$directory" "/$directory"
    done
    chmod 1777 /tmp /var/tmp
    mkdir -p /usr/local/bin /run/sshd
}

set_up() {
    # The installer must not load a profile into the kernel, which all machines share.
    rm -rf /etc/hoist /etc/apparmor.d /etc/sudoers.d /etc/hosts /etc/resolv.conf /etc/machine-id /etc/ssh/ssh_config
    mkdir /etc/hoist /etc/sudoers.d
    cp daemon.json /etc/hoist
    cp hosts /etc
    : > /etc/resolv.conf
    tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id

    for user in fleet-admin fleet-guarded; do
        useradd --create-home --user-group --shell /bin/sh --password '*' "$user"
        install -d -o "$user" -m 700 "/home/$user/.ssh"
        install -o "$user" -m 600 id.pub "/home/$user/.ssh/authorized_keys"
    done
    echo "fleet-guarded:$(cat password)" | chpasswd
    cat > /etc/sudoers <<'END'
Defaults env_reset, use_pty, logfile=/var/log/sudo.log, loglinelen=0
Defaults secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
fleet-admin ALL=(ALL:ALL) NOPASSWD: ALL
fleet-guarded ALL=(ALL:ALL) ALL
END

    install -m 600 host_key /etc/ssh/host_key
    printf '%s\n' 'HostKey /etc/ssh/host_key' 'UsePAM yes' 'PasswordAuthentication no' 'MaxStartups 100' \
        'KexAlgorithms curve25519-sha256' > /etc/ssh/sshd_config
    : > is-set-up
}

hostname "$name"
ip link set lo up
mount_file_systems
[ -e is-set-up ] || set_up
cd /
/usr/sbin/sshd -E /var/log/sshd.log
echo ready

# As the first process, this shell also reaps orphans while it waits.
cat <&0 > /dev/null &
wait $!
