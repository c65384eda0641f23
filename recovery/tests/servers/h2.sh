#!/bin/sh
# By default, a commit of H2 is not durable. With the setting `synced`, CHECKPOINT SYNC follows each.
set -eu
[ "$1" != setup ] || javac Orders.java
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -cp "$H2_JAR:." Orders "$@"
