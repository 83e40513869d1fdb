#!/bin/sh
# The binary of a small release; releases.sh fills in the next line. It runs the binary under test.
release='' next_protocol=''

# Waits here if the test has asked for it, so that it can cut the power at an exact step.
hold() {
    mv "/var/tmp/hold-$1" /var/tmp/held 2> /dev/null || return 0
    while [ -e /var/tmp/held ]; do sleep 0.1; done
}

case "$release: $*" in
    *': hold '*)
        hold "$2"
        exit
        ;;
    *': daemon --validate --config-file '*)
        if grep -q "\"cluster-protocol\": *$next_protocol" "$4"; then
            echo "invalid value \"$next_protocol\" for --cluster-protocol" >&2
            exit 1
        fi
        ;;
    *': daemon --validate'*) ;;
    'exits: daemon'*)
        echo 'this release is broken' >&2
        exit 1
        ;;
    'hangs: daemon'*) exec sleep 600 ;;
    *': daemon'*) hold starting ;;
esac

[ "$0" = /usr/local/bin/hoist ] || exec /mnt/hoist "$@"
# The installer removes this name, as it would replace a real binary.
ln /usr/local/lib/hoist-under-test /usr/local/lib/hoist 2> /dev/null
[ -e /usr/local/lib/hoist ] || exec /mnt/hoist "$@"
exec /usr/local/lib/hoist "$@"
