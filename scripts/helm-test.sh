#!/usr/bin/env bash
# Tests the Helm chart on a real Kubernetes cluster of one machine: a wrong image name, birth, clients
# inside and outside, a rolling upgrade under load, upgrades with a bad setting or a missing member,
# a lost volume, another CA, a fourth node and its removal, an installation by `helm template`, and the
# web console.
# Exit status 0 only if every step works, and no acknowledged message is lost.
#
# The test uses Kubernetes 1.34 and Helm 4, with a real kubelet, kube-proxy and CoreDNS, under the Pod
# Security Standard `restricted`. The clients also send through node ports and through HAProxy.
#
#   scripts/helm-test.sh
#
# The cluster runs in private namespaces and ends with the script. No image is pulled: the program
# comes from LEDGERMQ_BIN, or is built on the host. The script needs root.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/console.sh
. scripts/lib/containers.sh
. scripts/lib/kubernetes.sh

chart=deploy/helm/ledgermq

### Outside the namespaces: install, build, and check the templates.

if [ $# -eq 0 ]; then
    need_command curl curl
    setup_kubernetes
    setup_servers haproxy
    helm lint --quiet --strict "$chart"
    helm lint --quiet --strict "$chart" --set external.enabled=true,serviceMonitor.enabled=true,haproxy.enabled=true
    helm lint --quiet --strict "$chart" --set 'console.enabled=true,console.hosts={mq.example.com}'
    helm lint --quiet --strict "$chart" --set-file apply.file=docker/apply/cluster.toml --set apply.passwordsSecret=users
    says "key: (cluster-secret|password)" helm template "$chart" --set console.enabled=true --show-only templates/console.yaml &&
        fail "the console gets a secret of the cluster"
    says "replicas is below" helm template "$chart" --set replicas=2 || fail "fewer pods than seeds are accepted"
    says "replica'? .*not allowed" helm template "$chart" --set replica=5 || fail "a misspelt value is accepted"
    says "node ports suffice" helm template "$chart" --set external.enabled=true,replicas=10 ||
        fail "two pods may get the same node ports"
    says "cannot name a Service" helm template 1mq "$chart" || fail "a name that no Service can have is accepted"
    find_program
    run_inside "$@"
fi

### Inside the namespaces, as their first process.

work=$1 program=$2 domain=mq.svc.cluster.local

finish() {
    local status=$? pod
    trap - EXIT
    if [ "$status" -ne 0 ]; then
        tail -n 3 "$work"/*.log
        kubectl get pods --output wide
        kubectl get events --field-selector type=Warning | tail -n 15
        for pod in $(kubectl get pods --output name); do kubectl logs --prefix --tail 12 "$pod"; done
    fi >&2 || true
    stop_machine 2>/dev/null
    exit "$status"
}

# field KIND/NAME PATH
field() { kubectl get "$1" --output "jsonpath={$2}"; }
# admin POD ARGUMENT...
admin() { kubectl exec "ledgermq-$1" -- ledgermq admin "${@:2}"; }
is_ready() { [ "$(field "pod/ledgermq-$1" '.status.conditions[?(@.type=="Ready")].status' 2>&1)" = True ]; }
uids() { for pod; do field "pod/ledgermq-$pod" .metadata.uid; done; }
secrets() { kubectl get secrets ledgermq-{cluster,admin,tls} --output 'jsonpath={.items[*].data}'; }
upgrade() { helm upgrade ledgermq "$chart" --reset-then-reuse-values "$@"; }
check_log() { kubectl logs job/ledgermq-upgrade-check --all-containers; }
# evict POD: asks whether `kubectl drain` may evict the pod.
evict() {
    kubectl create --raw "/api/v1/namespaces/mq/pods/ledgermq-$1/eviction?dryRun=All" --filename - \
        <<<"{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"ledgermq-$1\"}}"
}
rolled_out() {
    local set
    for set in ledgermq ledgermq-namesrv; do
        kubectl rollout status "statefulset/$set" --timeout "$((2 * patience))s" >/dev/null
    done
    admin 1 health --all-members --wait "${patience}s" >/dev/null
}

# issue_certificate HOSTS: writes a new CA to own-ca.crt, and its certificate to tls.crt and tls.key.
issue_certificate() {
    local request=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
    quietly "${request[@]}" -subj /CN=own-ca -keyout "$work/own-ca.key" -out "$work/own-ca.crt"
    quietly "${request[@]}" -subj /CN=ledgermq -CA "$work/own-ca.crt" -CAkey "$work/own-ca.key" \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=$1" -keyout "$work/tls.key" -out "$work/tls.crt"
}

# Installs a cluster of one node as Argo CD and `kubectl apply` do, and deletes it again.
install_without_helm() {
    local own=(--selector app.kubernetes.io/instance=plain) hosts=DNS:plain-ledgermq-namesrv.$domain
    render() {
        helm template plain "$chart" --set secrets.cluster=plain,secrets.admin=plain,secrets.tls=plain,image.tag=first \
            --set replicas=1,birth.seeds=1,birth.groups=1,birth.segmentMiB=16,namesrv.replicas=1 \
            --set "resources.requests.cpu=50m,rollout.waitSeconds=$patience" "$@"
    }
    checks_pass() { kubectl wait --for condition=Complete job "${own[@]}" --timeout "${patience}s" >/dev/null; }
    issue_certificate "$hosts,DNS:*.plain-ledgermq-nodes.$domain,DNS:*.plain-ledgermq-namesrvs.$domain"
    kubectl create secret generic plain --from-file "ca.crt=$work/own-ca.crt,$work/tls.crt,$work/tls.key" \
        --from-literal "cluster-secret=$(openssl rand -hex 20)" --from-literal password=password-of-admin >/dev/null

    # Argo CD applies nothing else until the hook has passed, and then deletes the hook.
    render --show-only templates/upgrade-check.yaml | kubectl apply --filename - >/dev/null
    checks_pass || fail "the upgrade's check fails before the first installation"
    kubectl delete job "${own[@]}" --cascade=foreground >/dev/null

    render | kubectl apply --filename - >/dev/null
    kubectl rollout status statefulset/plain-ledgermq --timeout "${patience}s" >/dev/null
    render --set image.tag=second | kubectl apply --filename - >/dev/null
    kubectl rollout status statefulset/plain-ledgermq --timeout "${patience}s" >/dev/null
    checks_pass || fail "the upgrade's check fails beside kubectl apply"
    says "all is well|leader that serves" kubectl logs --selector app.kubernetes.io/component=upgrade-check --container members ||
        fail "the upgrade's check has skipped an existing cluster"
    kubectl delete statefulset,job "${own[@]}" >/dev/null
    say "installed and upgraded by helm template and kubectl apply"
}

# Prints about 100 numbered lines a second, until the file `enough` exists.
lines() {
    local n=0
    until [ -e "$work/enough" ]; do
        seq --format "$1-%.0f" $((n + 1)) $((n += 10))
        sleep 0.1
    done
}

# Checks that the topic has every line that the clients have sent.
nothing_is_lost() {
    local lost
    "$program" consume "${outside[@]}" --topic Orders | awk '{ print $NF }' | sort -u >"$work/read"
    lost=$(sort "$work"/*.sent | comm -23 - "$work/read" | wc -l)
    say "$1: $(cat "$work"/*.sent | wc -l) acknowledged, $lost lost"
    [ "$lost" -eq 0 ] || fail "BROKEN PROMISE: acknowledged messages were not read"
}

trap finish EXIT
start_docker --bridge none --iptables=false
build_image "$program" ledgermq:first
docker tag ledgermq:first ledgermq:second
build_haproxy_image
isolate_machine
start_control_plane
start_machine ledgermq:first ledgermq:second haproxy:2.6
add_volumes 12
kubectl create namespace mq >/dev/null
kubectl label namespace mq pod-security.kubernetes.io/enforce=restricted >/dev/null
until_done "the namespace's service account" quietly kubectl get serviceaccount default
say "Kubernetes $(field node/machine .status.nodeInfo.kubeletVersion) runs after $SECONDS s"

# The values that the installation below does not use must suit the API server too.
helm template other "$chart" --set secrets.cluster=a,secrets.admin=b,secrets.tls=c,spread.zones=required \
    --set 'external.enabled=true,external.type=LoadBalancer' --set "external.host=\$(POD_NAME).mq.example.com" |
    kubectl create --dry-run=server --warnings-as-errors --filename - >/dev/null

# The Secret of an ACME issuer has only public names, and no ca.crt.
issue_certificate DNS:mq.example.com
mv "$work/own-ca.crt" "$work/public-ca.crt"
kubectl create secret tls public --cert "$work/tls.crt" --key "$work/tls.key" >/dev/null
says secrets.externalTls helm install ledgermq "$chart" --set secrets.tls=public || fail "a Secret without ca.crt is accepted"

# These pods get no volumes and never start, so nothing shows which replicas they hold.
helm install idle "$chart" --set replicas=4,storage.data.className=none,storage.mark.className=none \
    --set image.repository=misspelt,image.pullPolicy=Never >/dev/null
says "no node is ready" helm upgrade idle "$chart" --reset-then-reuse-values --set replicas=3 ||
    fail "a cluster without a ready node may shrink"
helm uninstall idle >/dev/null

from=$SECONDS
helm install ledgermq "$chart" --set image.repository=misspelt,image.pullPolicy=Never,image.tag=first \
    --set secrets.externalTls=public,spread.machines=preferred,resources.requests.cpu=50m \
    --set "external.enabled=true,tls.extraHosts={$machine},birth.segmentMiB=16,zone=\$(MACHINE_NAME)" >/dev/null
lacks_image() { [ "$(kubectl get pods | grep -c ErrImageNeverPull)" -eq 6 ]; }
until_done "all pods to miss their image" lacks_image
upgrade --set image.repository=ledgermq >"$work/notes"
grep 'delete pod' "$work/notes" >"$work/advice" || fail "the upgrade does not say how to replace the broken pods"
quietly bash "$work/advice"
rolled_out
say "installed with a wrong image name, repaired, and ready after $((SECONDS - from)) s"
install_without_helm

export LEDGERMQ_PASSWORD=password-of-shop
kubectl exec --stdin ledgermq-0 -- ledgermq admin user create shop --new-password-file /dev/stdin <<<"$LEDGERMQ_PASSWORD"
admin 0 acl allow shop All '*'
admin 0 topic create Orders
field secret/ledgermq-tls '.data.ca\.crt' | base64 --decode >"$work/ca.crt"
outside=(--namesrv "$machine:30976" --user shop --tls-ca "$work/ca.crt")
sends_by_grpc "$machine:30981" ByGrpc "${outside[@]}"
says "username cannot be null" env -u LEDGERMQ_PASSWORD "$program" produce --namesrv "$machine:30976" --topic Orders hello ||
    fail "BROKEN PROMISE: a client without a user is not refused"
sends_by_grpc "$machine:30981" ByPublicName --namesrv "$machine:30976" --user shop \
    --tls-ca "$work/public-ca.crt" --tls-server-name mq.example.com

upgrade --set-file apply.file=docker/apply/cluster.toml >/dev/null
says '^.topics.orders.$' admin 0 export || fail "the file of apply.file is not applied"
upgrade --set apply.file=,haproxy.enabled=true >/dev/null
until_done "the stable addresses to work" uses_stable_addresses admin 0
kubectl wait --for condition=Ready pod/ledgermq-haproxy-{0,1} --timeout "${patience}s" >/dev/null
balancers=$(uids haproxy-0 haproxy-1)

say "upgrading while a client inside and a client outside send"
kubectl create --filename - >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: { name: client }
spec:
  restartPolicy: Never
  securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
  containers:
    - name: client
      image: ledgermq:first
      # A server keeps the container running, because the image has no shell.
      args: [namesrv]
      env: [{ name: LEDGERMQ_USER, value: shop }, { name: LEDGERMQ_PASSWORD, value: $LEDGERMQ_PASSWORD }]
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
END
kubectl wait --for condition=Ready pod/client --timeout "${patience}s" >/dev/null
inside() { kubectl exec --stdin client -- ledgermq "$@" --namesrv ledgermq-namesrv:9876; }
inside bench produce --grpc=ledgermq-grpc:8081 --count 100 --warm-up 0 --in-flight 4 --no-limits \
    </dev/null >"$work/grpc.out" 2>&1 ||
    { cat "$work/grpc.out"; fail "the sends over gRPC failed inside"; }
lines inside | tee "$work/inside.sent" | inside produce --topic Orders >"$work/inside.out" &
producers=($!)
lines outside | tee "$work/outside.sent" | "$program" produce "${outside[@]}" --topic Orders >"$work/outside.out" &
producers+=($!)
until_done "the first sends" test -s "$work/inside.out" -a -s "$work/outside.out"
from=$SECONDS kept=$(secrets) address=$(field pod/ledgermq-0 .status.podIP)
upgrade --set image.tag=second >/dev/null
rolled_out
touch "$work/enough"
for producer in "${producers[@]}"; do wait "$producer" || fail "a send failed during the upgrade"; done
[ "$(field pod/ledgermq-0 .status.podIP)" != "$address" ] || fail "the upgrade has not given ledgermq-0 a new address"
[ "$(secrets)" = "$kept" ] || fail "the upgrade has changed a generated Secret"
until_done "HAProxy to find the pods' new addresses" uses_stable_addresses admin 0
[ "$(uids haproxy-0 haproxy-1)" = "$balancers" ] || fail "the upgrade has restarted HAProxy"
nothing_is_lost "upgraded in $((SECONDS - from)) s without a failed send"

before=$(uids 0 1 2)
working_revision=$(helm get metadata ledgermq | sed -n 's/^REVISION: //p')
quietly upgrade --set 'settings=retension_ms = "1h"' && fail "an upgrade began with a misspelt setting"
says "retention_ms" check_log || fail "the upgrade's check does not name the key that was meant"
[ "$(uids 0 1 2)" = "$before" ] || fail "a misspelt setting has restarted a pod"
upgrade --no-hooks --set 'settings=retension_ms = "1h"' >/dev/null
until_done "the last pod to refuse the setting" says "retension_ms" kubectl logs ledgermq-2
says retension_ms field pod/ledgermq-0 .metadata.annotations && fail "an old pod has got the bad setting"
# The manual warns of this case, and promises that a rollback repairs it.
kubectl delete pod ledgermq-1 >/dev/null
until_done "the deleted pod to return with the bad setting" says "retension_ms" kubectl logs ledgermq-1
helm rollback ledgermq "$working_revision" >/dev/null
rolled_out
nothing_is_lost "a misspelt setting was refused, then forced on two pods, and rolled back"

until_done "the permission to evict a pod" quietly evict 1
say "deleting the data volume of ledgermq-0"
kubectl delete persistentvolumeclaim data-ledgermq-0 --wait=false >/dev/null
kubectl delete pod ledgermq-0 >/dev/null
until_done "a word on the lost volume" says "admin join" kubectl logs ledgermq-0
kubectl logs ledgermq-0 | grep "admin join" | tail -n 1
is_ready 0 && fail "ledgermq-0 is ready although its volume is empty"
says "disruption budget" evict 1 || fail "a second node may be evicted"

before=$(uids 1 2)
quietly upgrade --set rollout.waitSeconds=3,podAnnotations.change=refused && fail "an upgrade began without a member"
says "broker-a" check_log || fail "the upgrade's check does not name the group"
[ "$(uids 1 2)" = "$before" ] || fail "a refused upgrade has restarted a pod"
say "an upgrade is refused while a member is missing"

kubectl delete pod ledgermq-1 >/dev/null
until_done "a restarted pod to be ready while a member is missing" is_ready 1
say "a pod that merely restarts meanwhile becomes ready"

# Without its hook, an upgrade is in the state of one that loses a member halfway.
before=$(uids 1)
upgrade --no-hooks --set podAnnotations.change=held >/dev/null
serves() { [ "$(field pod/ledgermq-2 .metadata.annotations.change 2>&1)" = held ] && quietly admin 2 health 127.0.0.1:5557; }
until_done "the first upgraded node to serve" serves
# Three probes fail after the node's own readiness would have let the rollout continue.
failed_probes() {
    kubectl get --raw /api/v1/nodes/machine/proxy/metrics/probes |
        awk -v uid="$(uids 2)" '$0 ~ uid && /"Startup"/ && /"failed"/ { sum += $NF } END { print sum + 0 }'
}
enough=$(($(failed_probes) + 3))
has_waited() { [ "$(failed_probes)" -ge "$enough" ] || is_ready 2; }
until_done "further start-up probes" has_waited
if is_ready 2 || ! is_ready 1 || [ "$(uids 1)" != "$before" ]; then fail "the rollout went on without a member"; fi
echo held-1 | tee "$work/held.sent" | "$program" produce "${outside[@]}" --topic Orders >/dev/null
say "a running upgrade stops after its current pod, and clients are served"

admin 0 join replace --config /etc/ledgermq/ledgermq.toml
rolled_out
nothing_is_lost "ledgermq-0 has replaced its lost member, and the upgrade has finished"

cp "$work/ca.crt" "$work/first-ca.crt"
issue_certificate "DNS:ledgermq-stable.$domain,DNS:*.ledgermq-nodes.$domain,DNS:*.ledgermq-namesrvs.$domain,DNS:ledgermq-namesrv.$domain,IP:$machine"
cat "$work/first-ca.crt" "$work/own-ca.crt" >"$work/ca.crt"
kubectl create secret generic own --from-file "$work/ca.crt,$work/tls.crt,$work/tls.key" >/dev/null
upgrade --set secrets.tls=own >/dev/null
rolled_out
cp "$work/own-ca.crt" "$work/ca.crt"
nothing_is_lost "moved to another CA"

says "can never change" upgrade --set replicas=4,birth.seeds=4 || fail "the seeds can be changed"
before=$(uids 0 1 2)
upgrade --set replicas=4 >/dev/null
until_done "the fourth node to hold its share" says "ledgermq-3 +machine +up +2 " admin 0 node list
admin 0 balance --wait
rolled_out
[ "$(uids 0 1 2)" = "$before" ] || fail "a fourth node has restarted the seeds"
nothing_is_lost "a fourth node has joined, and holds two replicas"

quietly upgrade --set replicas=3,rollout.waitSeconds=1 && fail "a pod with replicas may be stopped"
says "node remove ledgermq-3" check_log || fail "the upgrade's check does not say how to shrink"
admin 0 node remove ledgermq-3
upgrade --set replicas=3 >/dev/null
kubectl wait --for delete pod/ledgermq-3 --timeout "${patience}s" >/dev/null
rolled_out
nothing_is_lost "the fourth node was removed, and then stopped"

helm uninstall ledgermq --cascade foreground --wait --timeout "${patience}s" >/dev/null
until_done "the pods to end" says "No resources" kubectl get pods --selector app.kubernetes.io/component=node
cp "$work/first-ca.crt" "$work/ca.crt"
helm install ledgermq "$chart" --set haproxy.enabled=true,image.tag=second,spread.machines=preferred,resources.requests.cpu=50m \
    --set "external.enabled=true,tls.extraHosts={$machine},birth.segmentMiB=16,tls.mode=required" >/dev/null
rolled_out
until_done "the stable addresses to work with TLS required" uses_stable_addresses admin 0
nothing_is_lost "uninstalled, and installed again with TLS required"

before=$(uids 0 1 2)
upgrade --set console.enabled=true >/dev/null
kubectl rollout status deployment/ledgermq-console --timeout "${patience}s" >/dev/null
console=(https://ledgermq-console:9885 --cacert "$work/ca.crt")
console+=(--resolve "ledgermq-console:9885:$(field service/ledgermq-console .spec.clusterIP)")
until_done "the web console to ask for a user" console_answers 401 "${console[@]}"
until_done "the web console to serve a user" console_answers 200 "${console[@]}" --user "shop:$LEDGERMQ_PASSWORD"
[ "$(uids 0 1 2)" = "$before" ] || fail "the web console has restarted the nodes"
say "the web console serves a user over HTTPS"
