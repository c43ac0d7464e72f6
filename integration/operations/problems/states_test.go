package problems

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// clearTime is how long a problem may remain after its cause, on a busy machine.
const clearTime = kernel.SymptomTime + wait.Timeout

// A patient is a node, with what the sick states need to harm and to cure it.
type patient struct {
	*harness.Broker
	t *testing.T
}

// A sickState is a state that the status must name.
type sickState struct {
	name           string
	kind, severity string
	text           string   // in the title, the object or the message
	args           []string // of the node
	// cause brings the state about. cure is nil if the state ends because nobody repeats what caused it.
	cause func(p patient)
	cure  func(p patient)
}

// commands returns a step that runs command lines.
func commands(lines ...string) func(patient) { return func(p patient) { p.run(lines...) } }

// restartWith returns a step that restarts the node with further arguments.
func restartWith(args ...string) func(patient) {
	return func(p patient) {
		p.Stop()
		p.AddArgs(args...)
		p.Run()
	}
}

func (p patient) run(lines ...string) { run(p.t, p.Addresses, lines...) }

// refused runs a command line that must fail.
func (p patient) refused(line string) {
	address := map[string]string{"amqp": p.AMQP, "mqtt": p.MQTT, "kafka": p.Kafka}
	args := strings.Fields(line)
	args = append(args, "-s", address[args[slices.Index(args, "-p")+1]])
	if out, code := harness.Command(p.t, wait.Timeout, args...); code == 0 {
		p.t.Fatalf("trivium %s: got %q, want a refusal", line, out)
	}
}

// channel returns a channel of guest with confirms.
func (p patient) channel() *amqp.Channel {
	_, ch := p.DialAMQP(p.t)
	harness.Must(p.t, ch.Confirm(false))
	return ch
}

func (p patient) declare(ch *amqp.Channel, queue string, args amqp.Table) {
	_, err := ch.QueueDeclare(queue, true, false, false, false, args)
	harness.Must(p.t, err)
}

func (p patient) publish(queue string, n int) {
	ch := p.channel()
	for range n {
		harness.PublishConfirmed(p.t, ch, "", queue, amqp.Publishing{Body: []byte("x")})
	}
}

// rejectOne publishes a message to a queue and rejects it.
func (p patient) rejectOne(queue string) {
	p.publish(queue, 1)
	d, ok, err := p.channel().Get(queue, false)
	if err != nil || !ok {
		p.t.Fatalf("get from %s: got %v and error %v, want a message", queue, ok, err)
	}
	harness.Must(p.t, d.Reject(false))
}

// segments returns the directory of the segment files.
func (p patient) segments() string { return filepath.Join(p.Dir, "group-1", "segments") }

// publishFlushable publishes more than smallSegments holds, in messages that begin with "payload" and cannot be compressed.
func (p patient) publishFlushable(queue string) {
	ch := p.channel()
	body := append([]byte("payload"), make([]byte, 10<<10)...)
	for range 120 {
		_, _ = rand.Read(body[len("payload"):]) // it never fails
		harness.Must(p.t, ch.Publish("", queue, false, false, amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent}))
	}
	p.publish(queue, 1)
}

// corruptFirstMessage damages the first message of publishFlushable in its segment file, and restarts the node.
func (p patient) corruptFirstMessage() {
	files := wait.Value(p.t, "a segment file", func() []string {
		files, _ := filepath.Glob(filepath.Join(p.segments(), "*.seg")) // the pattern is valid
		return files
	}, func(files []string) bool { return len(files) > 0 })
	p.Stop()

	content, err := os.ReadFile(files[0])
	harness.Must(p.t, err)
	harness.Must(p.t, os.WriteFile(files[0], bytes.Replace(content, []byte("payload"), []byte("damaged"), 1), 0o600))
	p.Run()
}

var smallSegments = []string{"--storage-flush-size", "1MiB"}

const appUser = "user add app secret --tags management"

var unreachableStore = []string{
	"--object-store-bucket", "b", "--object-store-endpoint", "http://127.0.0.1:1", "--object-store-region", "local",
}

var refusedStates = []sickState{
	{
		name:     "a queue is full",
		kind:     "full_queue",
		severity: "warning",
		text:     "jobs",
		cure:     commands("queue purge jobs"),
		cause: func(p patient) {
			p.declare(p.channel(), "jobs", amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
			p.publish("jobs", 1)
		},
	},
	{
		name:     "a message exceeds the default delivery limit",
		kind:     "failing_messages",
		severity: "warning",
		text:     "1 message beyond the default delivery limit",
		cure:     commands("queue create jobs.failed", "queue move jobs jobs.failed --failing"),
		cause: func(p patient) {
			ch := p.channel()
			p.declare(ch, "jobs", amqp.Table{"x-queue-type": "quorum"})
			p.publish("jobs", 1)
			deliveries, err := ch.Consume("jobs", "", false, false, false, false, nil)
			harness.Must(p.t, err)
			for range 21 {
				harness.Must(p.t, harness.Receive(p.t, deliveries).Nack(false, true))
			}
			harness.Must(p.t, ch.Close())
		},
	},
	{
		name:     "a queue lacks room for a message",
		kind:     "refusals",
		severity: "warning",
		text:     "jobs",
		cause: func(p patient) {
			p.declare(p.channel(), "jobs", amqp.Table{"x-max-length-bytes": 3, "x-overflow": "reject-publish"})
			p.refused("pub -p mqtt jobs too-long")
		},
	},
	{
		name:     "an AMQP password is wrong",
		kind:     "refusals",
		severity: "warning",
		text:     "stranger",
		cause: func(p patient) {
			p.refused("pub -p amqp jobs x --user stranger --password wrong")
		},
	},
	{
		name:     "an MQTT password is wrong",
		kind:     "refusals",
		severity: "warning",
		text:     "stranger",
		cause: func(p patient) {
			p.refused("pub -p mqtt jobs x --user stranger --password wrong")
		},
	},
	{
		name:     "a Kafka password is wrong",
		kind:     "refusals",
		severity: "warning",
		text:     "Logins are denied",
		cause: func(p patient) {
			p.refused("pub -p kafka jobs x --user stranger --password wrong")
		},
	},
	{
		name:     "an HTTP password is wrong",
		kind:     "refusals",
		severity: "warning",
		text:     "stranger",
		cause: func(p patient) {
			_, _ = p.API().As("stranger", "wrong").Try(http.MethodGet, "whoami", nil) // it is refused
		},
	},
	{
		name:     "a declaration over HTTP differs",
		kind:     "refusals",
		severity: "warning",
		text:     "x-max-length",
		cause: func(p patient) {
			p.run("queue declare jobs")
			// it is refused
			_, _ = p.API().Try(http.MethodPut, "queues/%2F/jobs", object{"durable": true, "arguments": object{"x-max-length": 1}})
		},
	},
	{
		name:     "a Kafka topic has an invalid config",
		kind:     "refusals",
		severity: "warning",
		text:     "retention.ms",
		cause: func(p patient) {
			client, err := kgo.NewClient(kgo.SeedBrokers(p.Kafka))
			harness.Must(p.t, err)
			defer client.Close()
			// it is refused
			_, _ = kadm.NewClient(client).CreateTopic(p.t.Context(), 1, 1,
				map[string]*string{"retention.ms": new("soon")}, "orders")
		},
	},
	{
		name:     "a rate delays a publish for long",
		kind:     "refusals",
		severity: "warning",
		text:     "quota",
		cure:     commands("quota clear --tenant / max-byte-rate"),
		cause: func(p patient) {
			p.run("queue declare jobs", "quota set --tenant / max-byte-rate=1000")
			ch := p.channel()
			for range 2 {
				harness.Must(p.t, ch.Publish("", "jobs", false, false, amqp.Publishing{Body: make([]byte, 60_000)}))
			}
		},
	},
	{
		name:     "a publish is denied",
		kind:     "refusals",
		severity: "warning",
		text:     "Publishes are denied",
		cause: func(p patient) {
			p.run(appUser, "permission set app .* ^$ .*", "queue declare jobs")
			p.refused("pub -p amqp jobs x --user app --password secret")
		},
	},
	{
		name:     "a subscription is denied",
		kind:     "refusals",
		severity: "warning",
		text:     "Subscriptions are denied",
		cause: func(p patient) {
			p.run(appUser, "permission set app .* .* ^$", "queue declare jobs")
			p.refused("sub -p amqp jobs --user app --password secret")
		},
	},
	{
		name:     "a declaration differs",
		kind:     "refusals",
		severity: "warning",
		text:     "x-max-length",
		cause: func(p patient) {
			p.run("queue declare jobs")
			_, _ = p.channel().QueueDeclare("jobs", true, false, false, false, amqp.Table{"x-max-length": 1}) // it is refused
		},
	},
	{
		name:     "the quota of queues is reached",
		kind:     "refusals",
		severity: "warning",
		text:     "by a limit",
		cause: func(p patient) {
			p.run("quota set --tenant / max-queues=1", "queue declare first")
			_, _ = p.channel().QueueDeclare("second", true, false, false, false, nil) // it is refused
		},
	},
	{
		name:     "the quota of connections is reached",
		kind:     "refusals",
		severity: "warning",
		text:     "connection limit",
		cause: func(p patient) {
			p.run("quota set --tenant / max-connections=1")
			p.channel()
			p.refused("pub -p mqtt jobs x")
		},
	},
	{
		name:     "the quota of channels is reached",
		kind:     "refusals",
		severity: "warning",
		text:     "max-channels",
		cause: func(p patient) {
			p.API().Must(p.t, http.MethodPut, "user-limits/guest/max-channels", object{"value": 1})
			conn, _ := p.DialAMQP(p.t)
			_, _ = conn.Channel() // it is refused
		},
	},
	{
		name:     "the quota of channels refuses an AMQP 1.0 session",
		kind:     "refusals",
		severity: "warning",
		text:     "max-channels",
		cause: func(p patient) {
			p.API().Must(p.t, http.MethodPut, "user-limits/guest/max-channels", object{"value": 1})
			p.channel()
			_, _, _ = p.OpenAMQP10(p.t, "guest", "guest") // it is refused
		},
	},
	{
		name:     "a producer's topic is missing",
		kind:     "refusals",
		severity: "warning",
		text:     "topic 'misspelt'",
		cause: func(p patient) {
			client, err := kgo.NewClient(kgo.SeedBrokers(p.Kafka)) // unlike the harness's, it does not create topics
			harness.Must(p.t, err)
			defer client.Close()
			client.ProduceSync(p.t.Context(), &kgo.Record{Topic: "misspelt"}) // it fails
		},
	},
	{
		name:     "a listener is full",
		kind:     "refusals",
		severity: "warning",
		text:     "too many connections",
		args:     []string{"--mqtt-max-connections", "1"},
		cause: func(p patient) {
			p.DialMQTT(p.t, "first")
			p.refused("pub -p mqtt jobs x")
		},
	},
}

var stuckStates = []sickState{
	{
		name:     "a consumer waits at a corrupt message",
		kind:     "stuck",
		severity: "error",
		text:     "Delivery is stuck",
		args:     smallSegments,
		cause: func(p patient) {
			p.run("queue declare jobs")
			p.publishFlushable("jobs")
			p.corruptFirstMessage()
			_, err := p.channel().Consume("jobs", "", true, false, false, false, nil)
			harness.Must(p.t, err)
		},
		cure: commands("accept-loss --yes"),
	},
	{
		name:     "delayed messages have no room",
		kind:     "failing",
		severity: "error",
		text:     "Delayed messages are stuck",
		cause: func(p patient) {
			ch := p.channel()
			harness.Must(p.t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
				amqp.Table{"x-delayed-type": "fanout"}))
			p.run("queue declare first", "queue declare second", "binding create later first", "binding create later second")
			harness.PublishConfirmed(p.t, ch, "later", "", amqp.Publishing{
				Headers: amqp.Table{"x-delay": 15_000},
				Body:    make([]byte, 100_000),
			})
			p.run("quota set --tenant / max-stored-bytes=1000")
		},
		cure: commands("quota clear --tenant / max-stored-bytes"),
	},
	{
		name:     "the target of a shovel confirms nothing",
		kind:     "shovel",
		severity: "error",
		text:     "does not confirm",
		cause: func(p patient) {
			p.run("queue declare in", "tenant add far", "permission set guest .* .* .* -t far",
				"quota set --tenant far max-byte-rate=1000")
			ch := p.channel()
			for range 2 {
				harness.PublishConfirmed(p.t, ch, "", "in", amqp.Publishing{Body: make([]byte, 200_000)})
			}
			p.run("shovel set relay src-queue=in dest-queue=out dest-uri=amqp://guest:guest@" + p.AMQP + "/far")
		},
		cure: commands("quota clear --tenant far max-byte-rate"),
	},
	{
		name:     "dead letters have no target",
		kind:     "stuck",
		severity: "error",
		text:     "jobs",
		cure:     commands("queue declare failed", "binding create amq.fanout failed"),
		cause: func(p patient) {
			p.declare(p.channel(), "jobs", amqp.Table{
				"x-queue-type":           "quorum",
				"x-overflow":             "reject-publish",
				"x-dead-letter-strategy": "at-least-once",
				"x-dead-letter-exchange": "amq.fanout",
			})
			p.rejectOne("jobs")
		},
	},
	{
		name:     "dead letters lack a permission",
		kind:     "stuck",
		severity: "error",
		text:     "Permissions",
		cure:     commands("permission set app .* .* .*"),
		cause: func(p patient) {
			p.run(appUser, "permission set app .* .* .*")
			harness.WaitToken(p.t, p.DialMQTT(p.t, "pager").Subscribe("failed/jobs", 1, nil))
			arguments := object{"x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": "failed.jobs"}
			p.API().As("app", "secret").Must(p.t, http.MethodPut, "queues/%2F/jobs",
				object{"durable": true, "arguments": arguments})
			p.run("permission set app .* ^$ .*")
			p.rejectOne("jobs")
		},
	},
	{
		name:     "a denial holds dead letters",
		kind:     "stuck",
		severity: "warning",
		text:     "A denial keeps",
		cure:     commands("rule remove app write queue failed"),
		cause: func(p patient) {
			p.run(appUser, "permission set app .* .* .*", "queue declare failed")
			arguments := object{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"}
			p.API().As("app", "secret").Must(p.t, http.MethodPut, "queues/%2F/jobs",
				object{"durable": true, "arguments": arguments})
			p.run("rule deny app write queue failed")
			p.rejectOne("jobs")
		},
	},
	{
		name:     "a transaction stays open",
		kind:     "stuck",
		severity: "warning",
		text:     "orders",
		cure:     commands("transaction abort unfinished"),
		cause: func(p patient) {
			p.run("queue declare orders")
			producer := p.DialKafka(p.t, kgo.TransactionalID("unfinished"), kgo.TransactionTimeout(10*time.Minute))
			harness.Must(p.t, producer.BeginTransaction())
			harness.Must(p.t, producer.ProduceSync(p.t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
		},
	},
	{
		name:     "an exchange log lacks a permission",
		kind:     "exchange_log",
		severity: "error",
		text:     "amq.fanout",
		cure:     commands("permission set app .* .* .*"),
		cause: commands(appUser, "permission set app .* .* .*",
			"exchange log amq.fanout --run-as app", "permission set app ^$ ^$ ^$"),
	},
	{
		name:     "a route lacks a permission",
		kind:     "route",
		severity: "error",
		text:     "down",
		cure:     commands("permission set app .* .* .*"),
		cause: func(p patient) {
			p.run(appUser, "permission set app .* .* .*", "topic create commands",
				"route set down commands dev/cmd --run-as app", "permission set app ^$ ^$ ^$")
			p.publish("commands", 1)
		},
	},
	{
		name:     "the target of a shovel is down",
		kind:     "shovel",
		severity: "error",
		text:     "relay",
		cure:     commands("shovel delete relay"),
		cause: func(p patient) {
			p.run("queue declare in", "shovel set relay src-queue=in dest-uri=amqp://guest:guest@127.0.0.1:1 dest-queue=out")
			p.publish("in", 1)
		},
	},
}

var lossStates = []sickState{
	{
		name:     "dead letters are dropped",
		kind:     "discards",
		severity: "error",
		text:     "dead_letter_failed",
		cause: func(p patient) {
			p.declare(p.channel(), "jobs", amqp.Table{"x-dead-letter-exchange": "missing"})
			p.rejectOne("jobs")
		},
	},
	{
		name:     "delayed messages have no queue",
		kind:     "discards",
		severity: "error",
		text:     "delayed_failed",
		cause: func(p patient) {
			ch := p.channel()
			harness.Must(p.t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false,
				amqp.Table{"x-delayed-type": "fanout"}))
			harness.PublishConfirmed(p.t, ch, "later", "", amqp.Publishing{Headers: amqp.Table{"x-delay": 100}})
		},
	},
	{
		name:     "retention overtakes a running group",
		kind:     "overtaken_group",
		severity: "error",
		text:     "readers",
		cause: func(p patient) {
			p.run("topic create orders")
			p.publish("orders", 10)
			member := p.DialKafka(p.t, kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
			records, err := harness.Records(p.t.Context(), member, 1)
			harness.Must(p.t, err)
			harness.Must(p.t, member.CommitRecords(p.t.Context(), records[0]))
			_, err = kadm.NewClient(member).DeleteRecords(p.t.Context(), kadm.OffsetsList{{Topic: "orders", At: 10}}.Offsets())
			harness.Must(p.t, err)
		},
		cure: commands("topic delete orders"),
	},
}

var failingStates = []sickState{
	{
		name:     "flushes fail",
		kind:     "failing",
		severity: "error",
		text:     "Checkpoints fail",
		args:     smallSegments,
		cause: func(p patient) {
			p.run("queue declare jobs")
			harness.Must(p.t, os.Rename(p.segments(), p.segments()+".moved"))
			p.publishFlushable("jobs")
		},
		cure: func(p patient) { harness.Must(p.t, os.Rename(p.segments()+".moved", p.segments())) },
	},
	{
		name:     "backups fail",
		kind:     "failing",
		severity: "error",
		text:     "backups",
		args:     append([]string{"--backup-interval", "2s"}, unreachableStore...),
		cause:    func(patient) {},
		cure:     restartWith("--backup-interval", "0"),
	},
	{
		name:     "the object store is down",
		kind:     "failing",
		severity: "error",
		text:     "object store",
		args:     append([]string{"--tiered-storage-enabled"}, unreachableStore...),
		cause:    func(patient) {},
		cure:     restartWith("--tiered-storage-enabled=false"),
	},
	{
		name:     "the login backend is down",
		kind:     "failing",
		severity: "error",
		text:     "Logins cannot be checked",
		args: []string{
			"--auth-http-user-path", "http://127.0.0.1:1/", "--auth-http-vhost-path", "http://127.0.0.1:1/",
			"--auth-http-resource-path", "http://127.0.0.1:1/",
			"--auth-http-topic-path", "http://127.0.0.1:1/", "--auth-http-tenants", "*",
		},
		cause: func(p patient) { p.refused("pub -p mqtt a x --user device --password secret") },
	},
}

// TestSickStatesAreNamedAndClear has a node for each state. They mostly wait, so all run at once.
func TestSickStatesAreNamedAndClear(t *testing.T) {
	slow.Skip(t)
	harness.SingleNode(t, "it starts dozens of nodes")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")

	var tests sync.WaitGroup
	defer tests.Wait()
	start := func(name string, test func(*testing.T)) { tests.Go(func() { t.Run(name, test) }) }

	for _, s := range slices.Concat(refusedStates, stuckStates, lossStates, failingStates) {
		start(s.name, func(t *testing.T) { s.check(patient{harness.Start(t, s.args...), t}) })
	}
	start("a certificate file is invalid", testInvalidCertificate)
	start("a certificate has expired", testExpiredCertificate)
	start("a revocation list is overdue", testOverdueRevocationList)
	start("keys cannot be refreshed", testFailingKeyRefresh)
	start("a healthy fleet has no error", testOrdinaryTroubles)
}

func (s *sickState) check(p patient) {
	named := func(list []problem) bool {
		return slices.ContainsFunc(list, func(found problem) bool {
			return found.Kind == s.kind && found.Severity == s.severity &&
				strings.Contains(found.Title+found.Object+found.Message, s.text)
		})
	}

	s.cause(p)
	wait.Value(p.t, fmt.Sprintf("the %s %s with %q", s.severity, s.kind, s.text), problemsAt(p.t, p.API()), named)
	if s.cure != nil {
		s.cure(p)
	}

	// The lists are asked for rarely, because there are many nodes.
	wait.Value(wait.Within(p.t, clearTime), "the problem and all errors to clear", func() []problem {
		wakeup.Sleep(p.t.Context(), time.Second)
		return problemsAt(p.t, p.API())()
	}, func(list []problem) bool {
		return !named(list) && !slices.ContainsFunc(list, func(found problem) bool { return found.Severity == "error" })
	})
}

// checkWithTLS checks a state of a node whose certificate is that of the authority for "broker".
func checkWithTLS(t *testing.T, ca *harness.Authority, s sickState) {
	b, _ := harness.StartSecure(t, ca, s.args...)
	s.check(patient{b, t})
}

func testInvalidCertificate(t *testing.T) {
	ca := harness.NewAuthority(t)
	checkWithTLS(t, ca, sickState{
		kind:     "failing",
		severity: "error",
		text:     "server.pem",
		cure:     func(patient) { ca.Server("broker") },
		cause: func(p patient) {
			file := p.Argv[slices.Index(p.Argv, "--tls-cert")+1]
			harness.Must(t, os.WriteFile(file, []byte("no certificate"), 0o600))
		},
	})
}

func testExpiredCertificate(t *testing.T) {
	ca := harness.NewAuthority(t)
	checkWithTLS(t, ca, sickState{
		kind:     "certificate",
		severity: "error",
		text:     "expired",
		cause:    func(patient) { ca.ServerUntil("broker", time.Now().Add(10*time.Second)) },
		cure:     func(patient) { ca.Server("broker") },
	})
}

func testOverdueRevocationList(t *testing.T) {
	ca := harness.NewAuthority(t)
	file := ca.Revoke()
	dueIn := func(d time.Duration) func(patient) {
		return func(patient) { harness.Must(t, os.WriteFile(file, ca.RevocationList(time.Now().Add(d)), 0o600)) }
	}
	checkWithTLS(t, ca, sickState{
		kind:     "failing",
		severity: "error",
		text:     "was due",
		args: []string{"--client-ca-crl",
			file},
		cause: dueIn(2 * time.Second),
		cure:  dueIn(time.Hour),
	})
}

func testFailingKeyRefresh(t *testing.T) {
	issuer := oidctest.Start(t)
	s := sickState{
		kind:     "failing",
		severity: "error",
		text:     "keys of an identity provider",
		cause:    func(patient) { issuer.Down.Store(true) },
		cure:     func(patient) { issuer.Down.Store(false) },
	}
	s.check(patient{harness.Start(t, "--oidc-issuer", issuer.URL, "--oidc-tenants", "/", "--oidc-keys-refresh", "1s"), t})
}

// testOrdinaryTroubles gives one node the troubles that every fleet has, for longer than work takes to count as stuck.
func testOrdinaryTroubles(t *testing.T) {
	p := patient{harness.Start(t, "--mqtt-max-backlog-age", "2s"), t}
	consume := func(queue string, prefetch int) {
		ch := p.channel()
		harness.Must(t, ch.Qos(prefetch, 0, false))
		_, err := ch.Consume(queue, "", false, false, false, false, nil)
		harness.Must(t, err)
	}

	// No consumer acknowledges, like one that is busy with a long job.
	for queue, c := range map[string]struct {
		args                amqp.Table
		consumers, prefetch int
	}{
		"unattended":    {},
		"slow":          {nil, 2, 1},
		"slow-greedy":   {nil, 1, 0},
		"single-active": {amqp.Table{"x-single-active-consumer": true}, 2, 1},
		"paused":        {nil, 1, 10},
		"latest":        {args: amqp.Table{"x-max-length": 1}},
		"expiring":      {args: amqp.Table{"x-message-ttl": 1}},
		"stream":        {amqp.Table{"x-queue-type": "stream"}, 1, 1},
	} {
		p.declare(p.channel(), queue, c.args)
		if queue == "paused" {
			p.run("queue pause paused")
		}
		p.publish(queue, 5)
		for range c.consumers {
			consume(queue, c.prefetch)
		}
	}

	retired := p.DialMQTT(t, "retired", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, retired.Subscribe("fleet/all", 1, nil))
	retired.Disconnect(uint(harness.Timeout.Milliseconds()))

	p.run("topic create replayed")
	p.publish("replayed", 3)
	admin := kadm.NewClient(p.DialKafka(t))
	harness.Must(t, admin.CommitAllOffsets(t.Context(), "finished",
		kadm.OffsetsList{{Topic: "replayed", At: 1, LeaderEpoch: -1}}.Offsets()))
	_, err := admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: "replayed", At: 3}}.Offsets())
	harness.Must(t, err)

	// A group has moved on from that topic to another.
	p.run("topic create current")
	p.publish("current", 1)
	harness.Must(t, admin.CommitAllOffsets(t.Context(), "moved",
		kadm.OffsetsList{{Topic: "replayed", At: 1, LeaderEpoch: -1}}.Offsets()))
	_, err = harness.Records(t.Context(), p.DialKafka(t, kgo.ConsumerGroup("moved"), kgo.ConsumeTopics("current")), 1)
	harness.Must(t, err)

	// A group has read a transaction, and has not committed its marker.
	p.run("topic create ledger")
	producer := p.DialKafka(t, kgo.TransactionalID("ledger"))
	harness.Must(t, producer.BeginTransaction())
	harness.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "ledger"}).FirstErr())
	harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
	reader := p.DialKafka(t, kgo.ConsumerGroup("auditor"), kgo.ConsumeTopics("ledger"),
		kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	records, err := harness.Records(t.Context(), reader, 1)
	harness.Must(t, err)
	harness.Must(t, reader.CommitRecords(t.Context(), records[0]))
	_, err = admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: "ledger", At: -1}}.Offsets())
	harness.Must(t, err)

	// A shovel waits for room again and again, because the consumer of its target is slow.
	p.declare(p.channel(), "bounded", amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
	p.run("queue declare backlog")
	p.publish("backlog", 30)
	p.run("shovel set feeder src-queue=backlog dest-queue=bounded")

	ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second)
	defer cancel()
	backend, ch := p.DialMQTT(t, "backend"), p.channel()
	for wakeup.Sleep(ctx, 2*time.Second) {
		harness.WaitToken(t, backend.Publish("fleet/all", 1, false, "x"))
		harness.PublishConfirmed(t, ch, "amq.direct", "nowhere", amqp.Publishing{})
		p.refused("pub -p mqtt a x --user outdated --password wrong")

		scan, err := net.Dial("tcp", p.AMQP)
		harness.Must(t, err)
		harness.Must(t, scan.Close())
		harness.Must(t, p.API().NoErrors())

		_, _, err = ch.Get("bounded", true)
		harness.Must(t, err)
	}

	await(t, p.API(), "discards", "warning", "session backlog")
	await(t, p.API(), "unused_groups", "warning", "finished")
	await(t, p.API(), "overtaken_group", "warning", "moved")
	await(t, p.API(), "overtaken_group", "warning", "auditor")
	p.run("shovel delete feeder")
	wantStatus(t, p.Addresses, 0, "WARNING")
}
