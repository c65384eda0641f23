#!/bin/sh
# The setting is that of synchronous_commit.
set -eu
PATH=$POSTGRES_PROGRAMS:$PATH
client() { psql --no-psqlrc --host "$PWD" --dbname postgres --tuples-only --no-align "$@"; }

[ "$1" != setup ] || initdb --no-sync --no-locale --wal-segsize 1 data
options="-c listen_addresses= -k $PWD -c synchronous_commit=$2 -c shared_buffers=1MB"
if [ "$1" = check ]; then
  # After a real crash, the machine would have no process with the id in these files.
  rm -f data/postmaster.pid .s.PGSQL.*
  options="$options -c fsync=off"
fi
pg_ctl --pgdata data --options "$options" start >&2

stored=0 promised=0
case $1 in
  setup) client --command 'CREATE TABLE orders (number int PRIMARY KEY)' ;;
  write) seq -f 'INSERT INTO orders VALUES (%g);' 5 | client ;;
  check) stored=$(client --command 'SELECT count(*) FROM orders') promised=$(wc -l) ;;
esac
pg_ctl --pgdata data stop >&2
[ "$stored" -ge "$promised" ] || { echo "$((promised - stored)) orders are lost" && exit 1; }
