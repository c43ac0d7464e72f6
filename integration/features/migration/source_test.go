package migration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startAdvertising starts a source whose certificate is for a host, and that advertises its TLS listener as
// 127.0.0.2. The URI that it returns has an address without a broker, and then that host.
func startAdvertising(t *testing.T, host string) (*side, string) {
	authority, address := harness.NewAuthority(t), reserveOn(t, "127.0.0.2")
	port := strings.TrimPrefix(address, "127.0.0.2")
	cert, key := authority.Node("1", host)
	node := harness.Start(t, "--kafka-tls-listen", "0.0.0.0"+port,
		"--kafka-tls-advertise", address, "--tls-cert", cert, "--tls-key", key)

	source := connect(t, node.Addresses)
	source.create("events", 1)
	source.produce(records("events", 1, 3))
	return source, fmt.Sprintf("kafkas://%s,%s?cacertfile=%s", reserveOn(t, "127.0.0.3"), host+port, authority.CA)
}

func TestEachBrokerIsVerifiedUnderItsOwnName(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, uri := startAdvertising(t, "127.0.0.2")
	target := connect(t, harness.Start(t).Addresses)
	target.migrate(0, uri, "caught up")
	expectSame(source, target, "events")

	target.run("shovel set mirror src-uri=" + uri + " src-topic=events dest-protocol=kafka dest-topic=mirror")
	wait.Contains(t, "the shovel", `"forwarded":3`, func() string {
		return target.at.API().Must(t, http.MethodGet, "shovels/vhost/%2F/mirror", nil)
	})
}

func TestDryRunFailsIfALeaderCannotBeRead(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, uri := startAdvertising(t, "127.0.0.1")
	connect(t, harness.Start(t).Addresses).migrate(1, uri+" --dry-run", "x509")
}

func TestDryRunFailsWithoutThePermissionToRead(t *testing.T) {
	source, target := startNodes(t)
	source.run("user add migrator secret")
	source.run("rule allow migrator describe,describe_configs topic events")
	target.migrate(1, "kafka://migrator:secret@"+source.at.Kafka+" --dry-run",
		"topic 'events': refused: partition 0 in Kafka: TOPIC_AUTHORIZATION_FAILED")
}

func TestDryRunFailsIfTheTopicsExceedTheQuota(t *testing.T) {
	source, target := startNodes(t)
	source.create("news", 1)
	target.run("queue declare jobs")

	target.run("quota set max-queues=2")
	target.migrate(1, source.uri()+" --dry-run",
		"topic 'news': refused: the tenant would have 3 queues and topics, and its quota max-queues is 2")

	target.run("quota set max-queues=3")
	target.migrate(0, source.uri()+" --dry-run")
	target.migrate(0, source.uri())
	target.migrate(0, source.uri()+" --dry-run")
}

func TestDryRunSaysWhatClientsWouldMiss(t *testing.T) {
	source := connect(t, harness.Start(t, "--kafka-offsets-retention", "720h", "--kafka-max-transaction-timeout", "1h").Addresses)
	target := connect(t, harness.Start(t).Addresses)
	source.create("news", 1)
	for _, line := range []string{"user add migrator secret", "rule allow migrator all cluster",
		"rule allow migrator all topic *", "user add reader secret",
		"permission set reader ^$ ^$ ^$", "rule allow * read topic news"} {
		source.run(line)
	}

	t.Setenv("KAFKA_PASSWORD", "secret")
	target.migrate(0, "kafka://migrator@"+source.at.Kafka+" --dry-run",
		"user 'reader' could not log in", "trivium user create reader", "trivium permission set reader '^$' '^$' '^$'",
		"'allow read topic news' of User:* has no effect on a user without access", "trivium user tags migrator administrator",
		"trivium serve --kafka-offsets-retention=43200m", "trivium serve --kafka-max-transaction-timeout=3600000ms")
}

func TestFaultStaysVisibleUntilItIsOver(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	node := harness.Start(t)
	source, target := connect(t, node.Addresses), connect(t, harness.Start(t).Addresses)
	source.create("events", 1)
	source.run("user add migrator secret")
	source.run("permission set migrator .* .* .*")
	target.migrate(0, "kafka://migrator:secret@"+source.at.Kafka)

	shovel := func() string { return target.at.API().Must(t, http.MethodGet, "shovels/vhost/%2F/migrate-kafka", nil) }
	source.run("rule deny migrator read topic events")
	wait.Contains(t, "the shovel", "TOPIC_AUTHORIZATION_FAILED", shovel)

	node.Kill()
	wait.Contains(t, "the shovel", "list the topics", shovel)
	node.Run()
	wait.For(t, "the next listing", func() bool {
		status := shovel()
		expectParts(t, "the shovel", status, `"blocked"`)
		return strings.Contains(status, "TOPIC_AUTHORIZATION_FAILED")
	})

	source.run("rule remove migrator read topic events")
	wait.Contains(t, "the shovel", `"running"`, shovel)
}

func TestLengthLimitCountsOnlyWhatFollowsTheCopy(t *testing.T) {
	source, target := startNodes(t)
	source.begin(records("events", 1, 5))(kgo.TryAbort)
	source.produce(records("events", 1, 7))
	target.run(`policy set cap .* {"max-length":2} --apply-to=queues`)
	target.migrate(0, source.uri())
	_, ch := target.at.DialAMQP(t)
	_, err := ch.QueueDeclare("events", true, false, false, false, nil)
	harness.Must(t, err)
	target.run(`policy set cap .* {"max-length":3} --apply-to=queues`)
	wait.Equal(t, "the obstacles", "", func() string { return target.finish() })

	harness.Must(t, ch.Confirm(false))
	for i := range 5 {
		harness.PublishConfirmed(t, ch, "", "events", amqp.Publishing{Body: fmt.Append(nil, "new ", i)})
	}
	wait.Equal(t, "the depth", 10+3, func() int { return target.depth(ch, "events") })

	var got []string
	for range 13 {
		d, _, err := ch.Get("events", true)
		harness.Must(t, err)
		got = append(got, string(d.Body))
	}

	if got, want := strings.Join(got[9:], ", "), "value of record 6, new 2, new 3, new 4"; got != want {
		t.Errorf("the last messages: got %s, want %s", got, want)
	}
}
