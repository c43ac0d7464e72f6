package deploy

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// installation is a release of the chart, named trivium, in a namespace of its own.
type installation struct {
	namespace string
	values    string // the path of the file
}

// baseValues have the ledger's login, and requests that fit five pods on a small machine.
const baseValues = `
image: {tag: latest}
admin: {user: ` + harness.ClusterUser + `, existingSecret: login}
resources: {requests: {cpu: 10m}}
`

// newInstallation prepares a namespace, whose pods are deleted when the test ends.
func newInstallation(t *testing.T, namespace, values string) installation {
	t.Helper()
	in := installation{namespace, t.TempDir() + "/values.yaml"}
	write(t, in.values, baseValues+values)
	sh(t, "kubectl create namespace %s; %s",
		namespace, in.kubectl("create secret generic login --from-literal password="+harness.ClusterPassword))
	diagnose := []string{
		in.kubectl("get pods"),
		in.kubectl("events --types Warning"),
		in.kubectl("logs --prefix --tail 25 --selector app.kubernetes.io/instance"),
	}

	cleanUp(t, strings.Join(diagnose, "; "), in.kubectl("delete statefulsets,jobs,pods --all"))
	return in
}

func (in installation) kubectl(args string) string {
	return "kubectl --namespace " + in.namespace + " " + args
}

// upgrade returns the command that installs or upgrades the release.
func (in installation) upgrade(set string) string {
	return fmt.Sprintf("helm upgrade --install trivium %s --namespace %s --values %s --set %s --wait --timeout 5m",
		chart, in.namespace, in.values, set)
}

// cli returns a command that runs in a pod.
func (in installation) cli(pod int, args string) string {
	return in.kubectl(fmt.Sprintf("exec trivium-%d -- trivium %s", pod, args))
}

func (in installation) host(pod int) string {
	return fmt.Sprintf("trivium-%d.trivium-nodes.%s.svc.cluster.local", pod, in.namespace)
}

func (in installation) nodes(pods ...int) (nodes []harness.Addresses) {
	for _, pod := range pods {
		nodes = append(nodes, standardPorts(in.host(pod)))
	}
	return nodes
}

// resize upgrades the release, and checks that the cluster then has that size.
func (in installation) resize(t *testing.T, replicas int) {
	t.Helper()
	sh(t, "%s", in.upgrade(fmt.Sprint("replicas=", replicas)))
	in.wantSize(t, replicas)
}

// wantSize checks the members, and waits until the cluster is healthy and has no other pods.
func (in installation) wantSize(t *testing.T, replicas int) {
	t.Helper()
	want := sh(t, "seq --separator , %d", replicas)
	if got := sh(t, `%s | jq -r '[.nodes[].name] | join(",")'`, in.cli(1, "cluster status --wait --output json")); got != want {
		t.Fatalf("members: got %s, want %s", got, want)
	}
	await(t, "[ $(%s | wc -l) = %d ]", in.kubectl("get pods --output name --selector app.kubernetes.io/name=trivium"), replicas)
}

// secrets returns the generated Secrets that no upgrade may change.
func (in installation) secrets(t *testing.T) string {
	t.Helper()
	return sh(t, `%s | jq '[.items[].data | del(.["4.pem", "4-key.pem", "5.pem", "5-key.pem"])]'`,
		in.kubectl("get secrets --output json --selector app.kubernetes.io/name=trivium"))
}

func TestKubernetes(t *testing.T) {
	needImage(t)
	cleanUp(t, "journalctl --unit k8s-kubelet --lines 20", "systemctl stop 'k8s-*' containerd")
	sh(t, "sandbox/kubernetes.sh")
	t.Run("three nodes", testChartRestartsGrowsAndShrinks)
	t.Run("one node", testChartGrowsFromOneNode)
	t.Run("TLS only", testChartWithTLSOnly)
}

func testChartRestartsGrowsAndShrinks(t *testing.T) {
	in := newInstallation(t, "three",
		"serviceMonitor: {enabled: true}\nnetworkPolicy: {enabled: true}\ningress: {host: mq.example.com}\n")
	in.resize(t, 3)
	secrets := in.secrets(t)
	first := in.nodes(1)[0]
	storeBacklog(t, first, "three")

	underLedger(t, "delete a pod", in.nodes(2, 3), func(t *testing.T) {
		sh(t, "%s", in.kubectl("delete pod trivium-1"))
		await(t, "%s", in.cli(1, "health"))
	})

	underLedger(t, "grow to 5", in.nodes(1, 2), func(t *testing.T) { in.resize(t, 5) })
	storeBacklog(t, first, "five")
	underLedger(t, "shrink to 3", in.nodes(1, 2), func(t *testing.T) { in.resize(t, 3) })
	underLedger(t, "grow on the old volumes", in.nodes(1, 2), func(t *testing.T) { in.resize(t, 5) })
	underLedger(t, "roll back to 3", in.nodes(1, 2), func(t *testing.T) {
		sh(t, "helm rollback trivium --namespace %s --wait", in.namespace)
		in.wantSize(t, 3)
	})

	const pods = "get pods --output jsonpath={.items[*].metadata.uid}"
	before := strings.Fields(sh(t, "%s", in.kubectl(pods)))
	sh(t, "%s; %s", in.upgrade("config.log.level=warn"), in.kubectl("rollout status statefulset/trivium"))
	if after := sh(t, "%s", in.kubectl(pods)); slices.ContainsFunc(before, func(id string) bool {
		return strings.Contains(after, id)
	}) {
		t.Errorf("pods after a change of the configuration: got %s, want none of %s", after, before)
	}
	in.wantSize(t, 3)
	checkBacklog(t, first, "three")
	checkBacklog(t, first, "five")
	if in.secrets(t) != secrets {
		t.Error("the upgrades changed a generated Secret, want all kept")
	}
}

func testChartGrowsFromOneNode(t *testing.T) {
	in := newInstallation(t, "one", "podSecurityContext: {runAsUser: 4321, fsGroup: 4321}\n")
	in.resize(t, 1)
	wantOutput(t, "4321", "%s",
		in.kubectl(
			"get pod trivium-1 --output jsonpath={.status.containerStatuses[0].user.linux.uid}{.spec.securityContext.runAsUser}"))

	only := in.nodes(1)
	storeBacklog(t, only[0], "one")
	underLedger(t, "grow to 3", only, func(t *testing.T) { in.resize(t, 3) })
	storeBacklog(t, only[0], "three")

	// A rollback must not delete the pods of nodes that it could not remove.
	setPassword := in.kubectl(`patch secret login --patch '{"stringData": {"password": "%s"}}'`)
	sh(t, setPassword, "wrong")
	wantFailure(t, "trivium-shrink", "helm rollback trivium 1 --namespace %s", in.namespace)
	sh(t, "helm rollback trivium 2 --namespace %s", in.namespace) // it keeps the size, and so needs no login
	sh(t, setPassword, harness.ClusterPassword)
	in.wantSize(t, 3)

	// Without a quorum no node can be removed, so the upgrade must fail and change nothing.
	sh(t, "%s; %s", in.kubectl("scale statefulset trivium --replicas 1"),
		in.kubectl("wait --for delete pod/trivium-2 pod/trivium-3 --timeout 2m"))
	wantFailure(t, "trivium-shrink", "%s", in.upgrade("replicas=1"))
	sh(t, "%s; %s", in.kubectl("scale statefulset trivium --replicas 3"), in.kubectl("rollout status statefulset/trivium"))
	in.wantSize(t, 3)

	underLedger(t, "shrink to 1", only, func(t *testing.T) {
		sh(t, "%s --force-conflicts", in.upgrade("replicas=1")) // kubectl scale has taken over the field
		in.wantSize(t, 1)
	})

	// The volume outlives the release, and serves the next one under another user ID.
	sh(t, "helm uninstall trivium --namespace %s; %s", in.namespace, in.kubectl("wait --for delete pod/trivium-1 --timeout 2m"))
	sh(t, "%s", in.upgrade("replicas=1,podSecurityContext.runAsUser=1234,podSecurityContext.fsGroup=1234"))
	await(t, "/share/src/trivium health --url http://%s", only[0].HTTP) // the name has a new address
	checkBacklog(t, only[0], "one")
	checkBacklog(t, only[0], "three")

	// A generated password is one that the volume has never had, so it takes effect.
	sh(t, "helm uninstall trivium --namespace %s; %s", in.namespace, in.kubectl("wait --for delete pod/trivium-1 --timeout 2m"))
	sh(t, "%s", in.upgrade("replicas=1,admin.existingSecret=,podSecurityContext.runAsUser=1234,podSecurityContext.fsGroup=1234"))
	wantOutput(t, "three0", "%s", in.cli(1, "queue list"))
	wantFailure(t, "Login failed", "%s", in.cli(1, "queue list --password "+harness.ClusterPassword+" --user "+harness.ClusterUser))
}

func testChartWithTLSOnly(t *testing.T) {
	in := newInstallation(t, "secure", `
tls: {existingSecret: server, only: true}
serviceMonitor: {enabled: true}
externalKafka: {address: "kafka-{id}.example.com:9093", type: ClusterIP}
definitions: {json: '{"queues": [{"name": "orders", "vhost": "/", "durable": true}]}'}
`)

	ca := harness.NewAuthority(t)
	cert, key := ca.Server("server")
	sh(t, "%s --cert %s --key %s", in.kubectl("create secret tls server"), cert, key)
	in.resize(t, 3)
	in.resize(t, 1)
	host := in.host(1)

	for _, port := range []int{5672, 1883, 9092, 15672} {
		wantFailure(t, "refused", ": </dev/tcp/%s/%d", host, port)
	}
	for _, port := range []int{5671, 8883} {
		conn, err := tls.Dial("tcp", fmt.Sprint(host, ":", port), ca.Trust())
		harness.Must(t, err)
		harness.Must(t, conn.Close())
	}

	for port, wantExternal := range map[int]bool{9093: false, 19092: true} {
		login := plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}
		client := harness.Addresses{Kafka: fmt.Sprint(host, ":", port)}.DialKafka(t,
			kgo.SASL(login.AsMechanism()), kgo.DialTLSConfig(ca.Trust()))
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client.SeedBrokers()[0])
		harness.Must(t, err)
		if got := resp.Brokers[0].Host; (got == "kafka-1.example.com") != wantExternal {
			t.Errorf("advertised on port %d: got %s, want the external address: %t", port, got, wantExternal)
		}
	}

	// Scrape as the ServiceMonitor says.
	for i, want := range []string{`trivium_vhost_memory_bytes{`, `rabbitmq_queue_messages{queue="orders"`} {
		field := func(path string) string {
			return sh(t, "%s", in.kubectl(fmt.Sprintf("get servicemonitor trivium --output jsonpath={.spec.endpoints[%d].%s}",
				i, path)))
		}

		secret := func(ref string) string {
			return sh(t, "%s %s --output jsonpath={.data.%s} | base64 --decode",
				in.kubectl("get secret"), field(ref+".name"), field(ref+".key"))
		}

		api := harness.API{
			URL:       field("scheme") + "://" + host + ":15671",
			Transport: &http.Transport{TLSClientConfig: ca.Trust()},
		}

		page := api.As(secret("basicAuth.username"), secret("basicAuth.password")).Must(t, http.MethodGet, field("path"), nil)
		if !strings.Contains(page, want) {
			t.Errorf("scrape of %s: got no %s", field("path"), want)
		}
	}
}
