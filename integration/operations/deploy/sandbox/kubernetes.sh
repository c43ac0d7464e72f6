#!/bin/bash
# Runs in the sandbox, after image.sh. Starts Kubernetes with one node and some local volumes. It has no
# kube-proxy, so only headless Services work, and nothing enforces network policies or memory limits.
set -euo pipefail
mkdir -p /k /etc/cni/net.d /etc/containerd
cd /k

ip link add cni0 type bridge
ip addr add 10.77.0.1/24 dev cni0
ip link set cni0 up
cat >/etc/cni/net.d/10.conflist <<'END'
{"cniVersion": "0.4.0", "name": "k", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isGateway": true, "ipam": {"type": "host-local", "subnet": "10.77.0.0/24"}}]}
END

openssl genrsa -out sa.key 2048
echo sandbox,admin,1,system:masters >tokens.csv
cat >admin.conf <<'END'
apiVersion: v1
kind: Config
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
users: [{name: u, user: {token: sandbox}}]
clusters: [{name: c, cluster: {server: "https://127.0.0.1:6443", insecure-skip-tls-verify: true}}]
END
chmod 600 admin.conf

cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:1"
disable_apparmor = true
disable_cgroup = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
END
cat >kubelet.yaml <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
clusterDNS: [10.77.0.1]
clusterDomain: cluster.local
resolvConf: ""
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
evictionHard: {nodefs.available: "1%"}
imageGCHighThresholdPercent: 100
END

# dnsmasq serves the names of headless Services and their pods, in place of CoreDNS.
touch hosts
cat >dns.sh <<'END'
while sleep 1; do
	curl -sk -H 'Authorization: Bearer sandbox' https://127.0.0.1:6443/apis/discovery.k8s.io/v1/endpointslices | jq -r '
		.items[] | "\(.metadata.labels["kubernetes.io/service-name"]).\(.metadata.namespace).svc.cluster.local" as $service
		| .endpoints[]? | select(.hostname and .conditions.ready) | "\(.addresses[0]) \(.hostname).\($service) \($service)"' >/k/hosts.new
	cmp -s /k/hosts.new /k/hosts || { cp /k/hosts.new /k/hosts; systemctl kill -s HUP k8s-dnsmasq; }
done
END

start() { systemd-run -q -u "k8s-$1" -p Restart=always -p RestartSec=3 -p Delegate=yes "$(command -v "$1")" "${@:2}"; }
systemctl restart containerd
start etcd --data-dir /k/etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir /k/certs --advertise-address 10.77.0.1 --token-auth-file /k/tokens.csv \
	--service-account-{,signing-}key-file=/k/sa.key --service-account-issuer sandbox --service-cluster-ip-range 10.78.0.0/24 \
	--kubelet-preferred-address-types InternalIP
tar c -C /usr/bin catatonit | podman import -q -c 'ENTRYPOINT ["/catatonit","-P"]' - docker.io/library/pause:1
for image in pause:1 trivium; do
	podman save -q docker.io/library/$image | ctr -n k8s.io images import -
done
curl -skf --retry 180 --retry-delay 1 --retry-all-errors -H 'Authorization: Bearer sandbox' https://127.0.0.1:6443/readyz
start kube-controller-manager --kubeconfig /k/admin.conf --leader-elect=false --service-account-private-key-file /k/sa.key
start kube-scheduler --kubeconfig /k/admin.conf --leader-elect=false
start kubelet --config /k/kubelet.yaml --kubeconfig /k/admin.conf --node-ip 10.77.0.1
start dnsmasq -k -u root -R -h -H /k/hosts --listen-address 10.77.0.1,127.0.0.1 -z --local=/#/
start sh /k/dns.sh

for i in $(seq 12); do
	mkdir -p /pv/$i
	cat <<-END
		---
		apiVersion: v1
		kind: PersistentVolume
		metadata: {name: pv$i}
		spec:
		  capacity: {storage: 20Gi}
		  accessModes: [ReadWriteOnce]
		  local: {path: /pv/$i}
		  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
	END
done | kubectl apply -f -

# The Prometheus Operator's resource, without its schema.
kubectl apply -f - <<'END'
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
END
# kubectl fails at once if several of the objects that it waits for are missing.
for object in node/sandbox serviceaccount/default; do
	kubectl wait --for=create $object --timeout=5m
done
kubectl wait --for=condition=Ready node/sandbox --timeout=5m
