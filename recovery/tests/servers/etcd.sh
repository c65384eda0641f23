#!/bin/sh
# Before 3.4.21, a single node answers before it syncs. The setting is the directory of etcd and etcdctl.
set -eu
programs=$2
client() { ETCDCTL_API=3 "$programs/etcdctl" --endpoints unix://localhost:1 --command-timeout 30s "$@"; }

"$programs/etcd" --data-dir data --heartbeat-interval 20 --election-timeout 200 \
  --listen-client-urls unix://localhost:1 --advertise-client-urls unix://localhost:1 \
  --listen-peer-urls unix://localhost:2 --initial-advertise-peer-urls unix://localhost:2 \
  --initial-cluster default=unix://localhost:2 >&2 &
server=$!
until [ -S localhost:1 ] && client get ready; do
  kill -0 "$server"
  sleep 0.1
done

stored=0 promised=0
case $1 in
  write) for order in 1 2 3 4 5; do client put "order$order" paid; done ;;
  check) stored=$(client get --prefix order | grep -c paid || true) promised=$(wc -l) ;;
esac
kill "$server"
wait
[ "$stored" -ge "$promised" ] || { echo "$((promised - stored)) orders are lost" && exit 1; }
