package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	adminEnv = "--env TRIVIUM_ADMIN_USER=" + harness.ClusterUser + " --env TRIVIUM_ADMIN_PASSWORD=" + harness.ClusterPassword
	login    = "--user " + harness.ClusterUser + " --password " + harness.ClusterPassword
)

// checkKafka sends a record from a container on network to a client on the host, and one back. Each of
// three topics may have another leader.
func checkKafka(t *testing.T, network, inside, outside string) {
	t.Helper()
	container := func(command, args string) string {
		return fmt.Sprintf("timeout 60 podman run --rm --network %s trivium %s --protocol kafka --server %s %s %s",
			network, command, inside, login, args)
	}

	host := func(command, args string) string {
		return fmt.Sprintf("timeout 60 /share/src/trivium %s --protocol kafka --server %s %s %s", command, outside, login, args)
	}
	for _, topic := range []string{"a", "b", "c"} {
		sh(t, "%s; %s", container("pub", topic+" inside"), host("pub", topic+" outside"))
		for _, client := range []func(command, args string) string{container, host} {
			wantOutput(t, "inside\noutside", "%s", client("sub", topic+" --from-beginning --count 2"))
		}
	}
}

func TestImageServesClientsInsideAndOutside(t *testing.T) {
	needImage(t)
	cleanUp(t, "podman logs broker", "podman rm --force broker; podman volume rm data; podman network rm apps")
	// These are the options of the install guide.
	start := `podman run --detach --name broker --network apps --volume data:/var/lib/trivium -p 5672:5672 -p 1883:1883 -p 9092:19092 -p 15672:15672 ` +
		`--env TRIVIUM_KAFKA_EXTERNAL_LISTEN=0.0.0.0:19092 --env TRIVIUM_KAFKA_EXTERNAL_ADVERTISE=localhost:9092 ` +
		adminEnv + ` trivium`
	const healthy = `podman inspect --format '{{.State.Health.Status}}' broker | grep -x healthy`
	sh(t, "podman network create apps; %s", start)

	await(t, healthy)
	checkKafka(t, "apps", "broker:9092", "localhost:9092")
	published := standardPorts("127.0.0.1")
	storeBacklog(t, published, "image")
	wantOutput(t, "image0", "podman exec broker trivium queue list")

	sh(t, "podman stop broker")
	wantOutput(t, "exit code 0", "podman inspect --format 'exit code {{.State.ExitCode}}' broker")
	sh(t, "podman rm broker; %s", start)
	await(t, healthy)
	checkBacklog(t, published, "image")
}

func TestImageHealthCheckFollowsAMountedConfiguration(t *testing.T) {
	needImage(t)
	cleanUp(t, "podman logs broker", "podman rm --force --volumes broker")
	sh(t, `echo '{amqp: {listen: off}, http: {listen: "0.0.0.0:8080"}}' >/mounted.yaml
		podman run --detach --name broker --network none --volume /mounted.yaml:/etc/trivium/trivium.yaml trivium`)
	await(t, "podman healthcheck run broker && podman exec broker trivium health")
	if log := sh(t, "podman logs broker"); strings.Contains(log, ":5672") {
		t.Errorf("with listen: off in the mounted file, got an AMQP listener:\n%s", log)
	}
}

func TestImageNamesItsUserIfTheVolumeIsUnwritable(t *testing.T) {
	needImage(t)
	wantFailure(t, "user ID 65532",
		"mkdir -p /unwritable; podman run --rm --network none --volume /unwritable:/var/lib/trivium trivium")
}

func TestComposeRunsACluster(t *testing.T) {
	needImage(t)
	const compose = "TRIVIUM_ADMIN_PASSWORD=first docker-compose --file " + deployDir + "/docker/compose.yaml" +
		" --file " + deployDir + "/docker/compose.stomp.yaml"
	const up = compose + " up --no-build --wait"
	cleanUp(t, compose+" ps --all; "+compose+" logs --tail 30",
		compose+" down --volumes; systemctl stop podman.socket podman.service")
	sh(t, "systemctl start podman.socket; %s", up)
	var nodes []harness.Addresses
	for i := range 3 {
		at := func(port int) string { return fmt.Sprint("127.0.0.1:", port+i) }
		nodes = append(nodes, harness.Addresses{AMQP: at(5672), MQTT: at(1883), Kafka: at(9092), HTTP: at(15672)})
		sh(t, "/share/src/trivium health --url http://%s", nodes[i].HTTP)
		sh(t, "podman exec trivium-node%d-1 trivium config show | grep 0.0.0.0:61613", i+1)
		keys := sh(t, "cd /proc/$(podman inspect --format '{{.State.Pid}}' trivium-node%d-1)/root; grep -rl 'PRIVATE KEY' etc var", i+1)
		if want := fmt.Sprintf("etc/trivium/certs/%d-key.pem", i+1); keys != want {
			t.Errorf("keys of node %d: got %q, want only %s", i+1, keys, want)
		}
	}

	const cli = "podman exec trivium-node1-1 trivium "
	sh(t, cli+"user add %s %s --tags administrator", harness.ClusterUser, harness.ClusterPassword)
	sh(t, cli+"permission set %s '.*' '.*' '.*'", harness.ClusterUser)
	checkKafka(t, "trivium_default", "node1:9092", "localhost:9092")
	storeBacklog(t, nodes[0], "compose")

	underLedger(t, "restart a node", nodes[:2], func(t *testing.T) {
		sh(t, "%s restart --no-deps node3", compose)
		await(t, "podman exec trivium-node3-1 trivium health")
	})

	const certificate = "podman cp trivium-node1-1:/etc/trivium/certs/1.pem - | tar --extract --to-stdout"
	before := sh(t, certificate)
	sh(t, "%s down; %s", compose, up)
	checkBacklog(t, nodes[2], "compose")
	if sh(t, certificate) != before {
		t.Error("the second start replaced the certificate of node 1, want it kept")
	}
}
