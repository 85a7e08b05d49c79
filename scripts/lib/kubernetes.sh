# A Kubernetes cluster of one machine, for scripts/helm-test.sh: etcd, the control plane, a kubelet
# on containerd, kube-proxy and CoreDNS. It runs inside that script's namespaces, and pulls no image.
# shellcheck shell=bash disable=SC2154 # $work and $engine come from scripts/lib/containers.sh.

# The machine's address. It exists only in the script's network namespace.
machine=192.0.2.7

# Installs the missing programs from Debian and conda-forge.
setup_kubernetes() {
    need_command dockerd docker.io
    need_command containerd containerd
    need_file "CNI plugins|containernetworking-plugins" /usr/lib/cni/bridge /opt/cni/bin/bridge
    need_command ip iproute2
    need_command iptables iptables
    need_command openssl openssl
    install_missing
    local tools="$LEDGERMQ_TOOLS/kubernetes"
    local programs=(helm etcd coredns kubectl kubelet kube-{apiserver,controller-manager,scheduler,proxy})
    # Other machines often have only a kubectl, of any version, so the installed set comes first.
    export PATH="$tools/bin:$PATH"
    quietly hash "${programs[@]}" && return
    quietly command -v micromamba || fail "install micromamba, or put these programs on PATH: ${programs[*]}"
    say "installing Kubernetes and Helm from conda-forge"
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge \
        kubernetes-{server,node,client}=1.34 kubernetes-helm etcd coredns
}

# daemon PROGRAM ARGUMENT...
daemon() { "$@" >"$work/$1.log" 2>&1 & }

# Gives the namespaces their own addresses and folders. The kubelet would also change settings of
# the whole kernel, so it gets files that already hold the values that it wants.
isolate_machine() {
    hostname machine
    ip link add machine type bridge
    ip address add "$machine/24" dev machine
    ip link set machine up
    # The addresses of Services need a route before kube-proxy's rules can rewrite them.
    ip route add 10.96.0.0/16 dev machine
    mount -t tmpfs tmpfs /var/lib
    mount -t tmpfs tmpfs /var/log
    mount --make-rshared /
    local setting file
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file="$work/setting-${setting##*/}"
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
}

start_control_plane() {
    export KUBECONFIG="$work/kubeconfig" KUBECACHEDIR="$work/cache" HELM_CACHE_HOME="$work/cache"
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >"$work/tokens.csv"
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1 \
        -keyout "$work/api.key" -out "$work/api.crt" 2>/dev/null
    {
        kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority "$work/api.crt"
        kubectl config set-credentials test --token "$token"
        kubectl config set-context test --cluster test --user test --namespace mq
        kubectl config use-context test
    } >/dev/null
    # In memory, so that etcd does not compete with the nodes for the disk.
    daemon etcd --data-dir /run/etcd
    daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$machine" \
        --tls-cert-file "$work/api.crt" --tls-private-key-file "$work/api.key" --token-auth-file "$work/tokens.csv" \
        --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 --kubelet-preferred-address-types InternalIP \
        --service-account-issuer test --service-account-key-file "$work/api.key" \
        --service-account-signing-key-file "$work/api.key"
    until_done "the API server" quietly kubectl get --raw /readyz
    local options=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
    daemon kube-controller-manager "${options[@]}" --pvclaimbinder-sync-period 2s
    daemon kube-scheduler "${options[@]}"
}

# start_machine IMAGE...: starts the kubelet, with these images of the Docker engine. Stops that
# engine.
start_machine() {
    mkdir "$work/cni"
    cat >"$work/cni/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
    cat >"$work/containerd.toml" <<END
version = 2
root = "$work/containerd"
[plugins."io.containerd.internal.v1.opt"]
path = "$work/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:test"
restrict_oom_score_adj = true
cni = { conf_dir = "$work/cni", bin_dir = "$([ -d /usr/lib/cni ] && echo /usr/lib/cni || echo /opt/cni/bin)" }
END
    cat >"$work/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$machine]
clusterDomain: cluster.local
resolvConf: ""
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: 0
evictionHard: { nodefs.available: 100Mi }
imageGCHighThresholdPercent: 100
END
    printf '.:53 {\n bind %s\n kubernetes cluster.local {\n kubeconfig %s test\n }\n}\n' "$machine" "$KUBECONFIG" >"$work/Corefile"

    # A pod's first container only holds its namespaces open.
    { echo /bin/sleep; ldd /bin/sleep | grep -o '/[^ ]*'; } | tar --create --dereference --files-from - 2>/dev/null |
        docker import --change 'ENTRYPOINT ["/bin/sleep", "infinity"]' - pause:test >/dev/null
    docker save --output "$work/images.tar" pause:test "$@"
    kill "$engine"
    wait "$engine" || true

    daemon containerd --config "$work/containerd.toml"
    containerd=$!
    until_done containerd quietly ctr version
    ctr --namespace k8s.io images import "$work/images.tar" >/dev/null
    daemon kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$machine" --root-dir "$work/kubelet"
    daemon kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/24 --conntrack-max-per-core 0 --oom-score-adj 0
    daemon coredns -conf "$work/Corefile"
    until_done "the kubelet" says ' Ready ' kubectl get node machine
}

# add_volumes COUNT: offers empty local volumes. A released volume is never used again.
add_volumes() {
    local n
    for n in $(seq "$1"); do
        mkdir -p "$work/volumes/$n"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$n }
spec:
  capacity: { storage: 20Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $work/volumes/$n }
  nodeAffinity:
    required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] }
END
    done | kubectl create --filename - >/dev/null
}

# Removes all pods, so that containerd deletes their control groups, which outlive the namespaces.
stop_machine() {
    local task
    # shellcheck disable=SC2046 # One word for each daemon.
    kill -KILL $(jobs -p | grep -vx "${containerd:-}") 2>/dev/null || true
    for task in $(ctr --namespace k8s.io tasks list --quiet 2>/dev/null); do
        quietly ctr --namespace k8s.io tasks delete --force "$task" || true
    done
}
