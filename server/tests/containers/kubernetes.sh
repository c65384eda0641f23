# shellcheck shell=bash
# Starts a Kubernetes with one worker, whose volumes are folders. dnsmasq stands in for its DNS.
: "${work:?}"
kube=$work/kubernetes
gateway=10.77.0.1
export KUBECONFIG=$kube/config

# The argument is an image of podman that the worker gets.
start_kubernetes() {
  mkdir -p "$kube"/{cni,logs,pause}
  hostname worker
  ip link add cni0 type bridge
  ip address add $gateway/24 dev cni0
  ip link set cni0 up
  ip route add default dev cni0
  protect_machine
  start_control_plane
  start_worker
  start_dns

  cp "$(command -v catatonit)" "$kube/pause/pause"
  tar -C "$kube/pause" -c . | podman import -q --change 'ENTRYPOINT ["/pause", "-P"]' - localhost/pause:1 > /dev/null
  eventually "containerd runs" ctr version
  for name in localhost/pause:1 "$1"; do podman save -q "$name" | ctr -n k8s.io images import - > /dev/null; done
  for number in 0 1 2 3 4 5; do add_volume $number; done
  eventually "the worker is ready" kubectl wait --for condition=Ready node/worker
}

# The kubelet would change settings of the whole machine. So they are read-only here, with the values that it wants.
protect_machine() {
  local path setting
  mount --make-rshared /
  mount --bind "$kube/logs" /var/log
  for path in /proc/sys/vm /proc/sys/kernel; do mount --bind -o ro $path $path; done
  for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    echo "${setting#*=}" > "$kube/${setting#*/}"
    mount --bind "$kube/${setting#*/}" "/proc/sys/${setting%=*}"
  done
  for path in /sys/fs/cgroup /sys/fs/cgroup/*; do
    if mountpoint -q "$path"; then mount -o remount,bind,ro "$path"; fi
  done
}

background() { "$@" > "$kube/$1.log" 2>&1 & }

# Nothing taints a node whose kubelet is silent. So the scheduler takes an idle node for a worker.
start_control_plane() {
  openssl genrsa -out "$kube/accounts.key" 2048 2> /dev/null
  echo 'token,admin,1,system:masters' > "$kube/tokens"
  kubectl config set-cluster own --server https://127.0.0.1:6443 --insecure-skip-tls-verify > /dev/null
  kubectl config set-credentials admin --token token > /dev/null
  kubectl config set-context own --cluster own --user admin > /dev/null
  kubectl config use-context own > /dev/null
  background etcd --data-dir "$kube/etcd" --unsafe-no-fsync
  background kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$kube/certificates" \
    --token-auth-file "$kube/tokens" --service-account-issuer own --service-account-key-file "$kube/accounts.key" \
    --service-account-signing-key-file "$kube/accounts.key" --service-cluster-ip-range 10.78.0.0/24 \
    --advertise-address $gateway --kubelet-preferred-address-types InternalIP \
    --disable-admission-plugins TaintNodesByCondition
  eventually "the API of Kubernetes answers" kubectl get --raw /readyz
  local options=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  background kube-controller-manager "${options[@]}" --controllers '*,-node-lifecycle-controller' \
    --flex-volume-plugin-dir "$kube/plugins"
  background kube-scheduler "${options[@]}"
}

start_worker() {
  cat > "$kube/cni/pods.conflist" << END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0",
 "ipam": {"type": "host-local", "subnet": "${gateway%.*}.0/24", "gateway": "$gateway", "dataDir": "/run/ipam"}}]}
END
  printf '#!/bin/sh\nexec crun --cgroup-manager=disabled "$@"\n' > "$kube/crun"
  chmod +x "$kube/crun"
  cat > "$kube/containerd.toml" << END
version = 2
root = "$kube/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.monitor.v1.cgroups"]
no_prometheus = true
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$kube/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { BinaryName = "$kube/crun" }
END
  cat > "$kube/kubelet.yaml" << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupsPerQOS: false
clusterDNS: [$gateway]
clusterDomain: cluster.local
enforceNodeAllocatable: []
evictionHard: { memory.available: 1Mi }
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
maxOpenFiles: $(ulimit -Hn)
oomScoreAdj: 0
resolvConf: ""
syncFrequency: 10s
volumePluginDir: $kube/plugins
END
  background containerd --config "$kube/containerd.toml"
  background kubelet --kubeconfig "$KUBECONFIG" --config "$kube/kubelet.yaml" --node-ip $gateway
}

# As in a real cluster, only the endpoints that count as ready have names.
start_dns() {
  mkdir /run/names
  background dnsmasq -d -C /dev/null -h -R -z -a $gateway --local=/cluster.local/ --local=/svc/ --hostsdir /run/names
  local server=$! template='{{range .items}}{{range .endpoints}}{{if and .hostname .conditions.ready}}'
  template+='{{index .addresses 0}} {{.hostname}}.stonelogd.default.svc.cluster.local{{"\n"}}{{end}}{{end}}{{end}}'
  while sleep 3; do
    kubectl get endpointslices -o go-template="$template" > /run/names.new 2> /dev/null || continue
    cmp -s /run/names.new /run/names/pods && continue
    cp /run/names.new /run/names/pods
    kill -HUP $server
  done &
}

# Any node can mount it, as it could a network volume.
add_volume() {
  mkdir "$kube/volume-$1"
  kubectl apply -f - > /dev/null << END
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$1 }
spec:
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $kube/volume-$1 }
  nodeAffinity:
    required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] }
END
}

# A node without a kubelet. It gets pods, but runs none.
add_idle_node() {
  kubectl create -f - > /dev/null << END
apiVersion: v1
kind: Node
metadata: { name: $1, labels: { kubernetes.io/hostname: $1 } }
status:
  capacity: { cpu: 4, memory: 16Gi, pods: 10 }
END
}
