#!/bin/sh
# The setting is that of appendfsync.
set -eu
client() { "$REDIS_PROGRAMS/redis-cli" -s socket "$@"; }

# A power cut can leave zeros at the end of the file. Redis then refuses to start, and advises this repair.
[ "$1" != check ] || echo y | "$REDIS_PROGRAMS/redis-check-aof" --fix appendonlydir/appendonly.aof.manifest
"$REDIS_PROGRAMS/redis-server" --port 0 --unixsocket socket --save '' --appendonly yes --appendfsync "$2" >&2 &
server=$!
until [ -S socket ] && [ "$(client ping)" = PONG ]; do
  kill -0 "$server"
  sleep 0.05
done

stored=0 promised=0
case $1 in
  write) seq -f 'SET order%g paid' 5 | client ;;
  check) stored=$(client dbsize) promised=$(wc -l) ;;
esac
kill "$server"
wait
[ "$stored" -ge "$promised" ] || { echo "$((promised - stored)) orders are lost" && exit 1; }
