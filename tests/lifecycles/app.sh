#!/bin/sh
# The program of every container: `app serve`, or `app job NAME`, which fails while the file /gates/NAME exists.

# The delays are long enough to show whether Compose waits for this container.
trap 'sleep 0.1; exit 0' TERM
trap 'exit 1' USR1

# The first container on a volume marks it. Creating a link is atomic, so replicas agree on the mark.
line=started
for volume in named anonymous; do
  [ -d "/$volume" ] || continue
  read -r mark </proc/sys/kernel/random/uuid
  ln -s "$mark" "/$volume/mark" 2>/dev/null
  line="$line $volume=$(readlink "/$volume/mark")"
done
echo "$line"

if [ "$1" = job ]; then
  sleep 0.1
  exec test ! -e "/gates/$2"
fi

sleep 3600 &
wait
