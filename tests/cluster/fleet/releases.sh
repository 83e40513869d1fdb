#!/bin/bash
# Makes the directory that the test machines see as /mnt:
#
#   releases.sh DIRECTORY BINARY PROTOCOL [EARLIER_BINARY]
#
#   hoist          the binary without its symbols
#   later          its release, from contrib/package
#   earlier        the release of EARLIER_BINARY, or a small one that supports the protocol only below PROTOCOL
#   one, two       small releases that work
#   exits, hangs   small releases whose daemons do not
#
# A small release has launcher.sh as its binary, because unpacking and hashing a debug build takes seconds on each machine.
set -euo pipefail
directory=$1 binary=$2 protocol=$3 earlier=${4:-}
here=$(cd "$(dirname "$0")" && pwd)
contrib=$here/../../../contrib
umask 022
mkdir -p "$directory"
cd "$directory"

package() {
    PACKAGE_LEVEL=1 PACKAGE_FORMATS='' "$contrib/package" "$1" "$2" > /dev/null
}

# small NAME NEWEST_PROTOCOL
small() {
    local tree=hoist-$version-linux-$machine
    local archive=$tree.tar.gz
    mkdir "$1" "$tree"

    sed "s/^release=.*/release=$1 next_protocol=$(($2 + 1))/" "$here/launcher.sh" > "$tree/hoist"
    cp "$contrib"/{setup.sh,hoist.service,hoist.socket} "$tree"
    cp "$contrib/apparmor/hoist" "$tree/apparmor"
    touch "$tree"/completion.{bash,zsh,fish}
    cp "$contrib/install" "$tree/install-files"
    cat > "$tree/install" <<'END'
#!/bin/sh
set -e
"${0%/*}/hoist" hold before-installing
"${0%/*}/install-files" "$@"
# The daemon's binary counts as replaced when its name is gone.
rm -f /usr/local/lib/hoist
"${0%/*}/hoist" hold installed
END
    chmod 755 "$tree/hoist" "$tree/install"
    tar --remove-files -czf "$1/$archive" "$tree"

    sed -e "s/\"sha256\": \"[0-9a-f]*\"/\"sha256\": \"$(sha256sum < "$1/$archive" | cut -d' ' -f1)\"/" \
        -e "s/\"newest\": [0-9]*/\"newest\": $2/" later/release.json > "$1/release.json"
}

strip -o hoist "$binary"
install -m 755 "$here/ssh.py" ssh.py
package hoist later
version=$(./hoist --version | cut -d' ' -f2)
machine=$(uname -m)

for name in one two exits hangs; do
    small "$name" "$protocol"
done

if [ -n "$earlier" ]; then
    strip -o earlier-hoist "$earlier"
    package earlier-hoist earlier
    rm earlier-hoist
else
    small earlier $((protocol - 1))
    sed -i 's/"date": "[^"]*"/"date": "2020-01-01T00:00:00Z"/' earlier/release.json
fi
