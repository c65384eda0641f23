# shellcheck shell=bash
# Gives podman a store of its own, and stand-ins for the base images of deploy/Dockerfile.
: "${work:?}"

start_podman() {
  mount -t tmpfs none /run
  mount -t tmpfs none /var/lib
  ip link set lo up
  # crun refuses a mix of both versions of cgroups. Only this namespace sees the change.
  if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
  mkdir "$work"/{tmp,networks}
  export TMPDIR=$work/tmp BUILDAH_ISOLATION=chroot CONTAINERS_CONF=$work/containers.conf
  export CONTAINERS_STORAGE_CONF=$work/storage.conf CONTAINERS_REGISTRIES_CONF=/dev/null
  cat > "$CONTAINERS_STORAGE_CONF" << END
storage = { driver = "overlay", graphroot = "$work/store", runroot = "/run/store" }
END
  cat > "$CONTAINERS_CONF" << END
containers = { cgroups = "disabled", default_ulimits = [], log_driver = "k8s-file" }
network = { network_backend = "netavark", network_config_dir = "$work/networks" }
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
pull_policy = "never"
END
  import_bases "$1"
}

copy_libraries() { ldd "$1" | grep -o '/[^ ]*' | xargs cp -L --parents -t "$2" /etc/ld.so.cache; }

import_bases() {
  local root=$work/base builder runtime tool
  { read -r builder && read -r runtime; } < <(awk '$1 == "FROM" { print $2 }' deploy/Dockerfile)
  # Like the real one, this has the C library and no shell.
  mkdir -p "$root/etc"
  copy_libraries "$1" "$root"
  echo 'nonroot:x:65532:65532::/:' > "$root/etc/passwd"
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
  tar -C "$root" -c . | podman import -q --change 'USER 65532' - "$runtime" > /dev/null

  # Its cargo hands out the program under test, if the Dockerfile has copied the sources.
  for tool in /bin/sh /bin/mkdir /bin/cp; do
    cp -L --parents "$tool" "$root"
    copy_libraries "$tool" "$root"
  done
  strip -o "$root/stonelogd" "$1"
  printf '#!/bin/sh\n%s\n' '[ -f Cargo.lock ] && mkdir -p target/release && cp /stonelogd target/release' \
    > "$root/bin/cargo"
  chmod +x "$root/bin/cargo"
  tar -C "$root" -c . | podman import -q --change 'ENV PATH=/bin' - "$builder" > /dev/null
}
