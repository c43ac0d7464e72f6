package bench

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var commandFeatures = []feature{
	{"command-pub", 1000, "", commandPubSub},
	{"command-retained", 10_000, "", commandRetained},
	{"command-queue", 1000, "", commandQueue},
	{"command-forwarding", 1000, "", commandForwarding},
	{"command-sessions", 50, "", commandSessions},
	{"command-backup", 2000, "", commandBackup},
}

func commandPubSub(r *featureRun, n int) {
	lines := func() io.Reader { return strings.NewReader(strings.Join(numbered("reading %d\n", n), "")) }
	at := r.follower
	for _, c := range []struct{ protocol, server, source string }{
		{"amqp", at.AMQP, "amqp"}, {"amqp10", at.AMQP, "amqp10"}, {"mqtt", at.MQTT, "$queue/mqtt"}, {"kafka", at.Kafka, "kafka"},
	} {
		r.declare(c.protocol)
		r.measure(fmt.Sprintf("`pub -p %s` of N lines", c.protocol), func() {
			r.command(lines(), "pub", "-p", c.protocol, "-s", c.server, c.protocol)
		})

		sub := []string{"sub", "-p", c.protocol, "-s", c.server, c.source, "--count", fmt.Sprint(n)}
		if c.protocol == "kafka" {
			sub = append(sub, "--from-beginning")
		}
		r.measure(fmt.Sprintf("`sub -p %s` of N", c.protocol), func() { r.command(nil, sub...) })
	}

	if r.name != results.Trivium || *baseline != "" {
		return
	}
	r.declare("peer")
	host, port, err := net.SplitHostPort(at.MQTT)
	r.must(err)
	r.measureAs("`mosquitto_pub -l`", "`pub -p mqtt` of N lines", func() {
		r.execute(lines(), "mosquitto_pub", "-h", host, "-p", port, "-t", "peer", "-q", "1", "-l",
			"-u", r.tenant+":"+harness.ClusterUser, "-P", harness.ClusterPassword)
	})
}

func commandRetained(r *featureRun, n int) {
	r.dialMQTT("publisher").retain(n)
	r.measure("`retained list` of N", func() { r.command(nil, "retained", "list", "--limit", "0") })
	r.measure("`retained delete` of N", func() {
		r.expect(r.command(nil, "retained", "delete", "#"), fmt.Sprint("deleted: ", n))
	})
}

func commandQueue(r *featureRun, n int) {
	owner := r.declare("new", "copy", "dead")
	owner.declare("jobs", deadLettersTo("dead"))
	owner.publish("", "new", n, job(100))

	r.measure("`queue search` in N", func() { r.command(nil, "queue", "search", "new", "--key", "new", "--limit", "0") })
	r.measure("`queue replay` of N", func() { r.command(nil, "queue", "replay", "new", "copy") })
	r.measure("`queue move` of N", func() { r.command(nil, "queue", "move", "new", "jobs") })

	worker := r.dialAMQP(r.leader)
	r.settle(worker.consume("jobs", nil), n, func(d amqp.Delivery) error { return d.Reject(false) })
	r.must(worker.Close())
	r.await("the dead letters", func() bool {
		q, err := owner.QueueDeclarePassive("dead", true, false, false, false, nil)
		r.must(err)
		return q.Messages == n
	})
	r.measure("`queue redrive` of N", func() { r.command(nil, "queue", "redrive", "dead") })
}

func commandForwarding(r *featureRun, n int) {
	owner := r.declare("orders", "shovelled", "commands")
	owner.publish("", "orders", n, job(100))
	owner.publish("", "commands", n, job(100))
	c := r.dialAMQP(r.follower)

	r.measure("`shovel set`, until N have arrived", func() {
		r.command(nil, "shovel", "set", "orders", "src-queue=orders", "dest-queue=shovelled")
		c.drain("shovelled", n)
	})

	device := r.dialMQTT("device")
	device.subscribe(1, "dev/+/cmd")
	r.measure("`route set`, until a device has N", func() {
		r.command(nil, "route", "set", "commands", "commands", "dev/{key}/cmd", "--from-beginning")
		device.receive(n)
	})

	r.command(nil, "exchange", "log", "amq.fanout", "--topic", "history")
	r.measure("Publish N to an exchange with a log", func() { c.publish("amq.fanout", "", n, job(100)) })
}

func commandSessions(r *featureRun, n int) {
	r.connectDevices(n, nil)
	r.measure("`session list` of N", func() { r.expect(r.command(nil, "session", "list"), r.tenant+"-0") })
	r.measure("`connection list` of N", func() { r.command(nil, "connection", "list") })
}

func commandBackup(r *featureRun, n int) {
	r.declare("jobs").publish("", "jobs", n, job(1024))
	r.measure("`backup --file` after N messages of 1 KiB", func() {
		r.execute(nil, r.binary, "backup", "--file", filepath.Join(r.TempDir(), "backup.tar"), "--rate", "0")
	})
}
