// Package problems tests the list of problems, and the objects that outlive the administrator who set them.
package problems

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type object = map[string]any

type problem struct {
	Severity, Kind, VHost, Node, Name, Title, Object, Message, Advice string
	Since                                                             int64
}

// trivium runs a command against a node, and returns its output and exit code.
func trivium(t *testing.T, at harness.Addresses, args ...string) (string, int) {
	t.Helper()
	out, err := exec.Command(harness.Binary(t), append(args, "--url", "http://"+at.HTTP)...).CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out), exit.ExitCode()
	}
	harness.Must(t, err)
	return string(out), 0
}

// run runs commands that must succeed, and returns the output of the last. Spaces separate their arguments.
func run(t *testing.T, at harness.Addresses, lines ...string) (out string) {
	t.Helper()
	for _, line := range lines {
		var code int
		out, code = trivium(t, at, strings.Fields(line)...)
		if code != 0 {
			t.Fatalf("trivium %s: exit code %d: %s", line, code, out)
		}
	}
	return out
}

// await waits for a problem of a kind and severity whose message has a text.
func await(t *testing.T, api harness.API, kind, severity, text string) problem {
	t.Helper()
	matches := func(p problem) bool {
		return p.Kind == kind && p.Severity == severity && strings.Contains(p.Message, text)
	}
	list := wait.Value(t, fmt.Sprintf("the %s %s with %q", severity, kind, text), problemsAt(t, api),
		func(list []problem) bool { return slices.ContainsFunc(list, matches) })

	found := list[slices.IndexFunc(list, matches)]
	if found.Advice == "" || found.Title == "" || found.Since == 0 {
		t.Errorf("got %+v, want a title, a time and advice", found)
	}
	return found
}

func awaitNone(t *testing.T, api harness.API) {
	t.Helper()
	wait.Value(wait.Within(t, clearTime), "the problems to clear", problemsAt(t, api), func(list []problem) bool {
		return len(list) == 0
	})
}

func problemsAt(t *testing.T, api harness.API) func() []problem {
	return func() []problem { return harness.Get[[]problem](t, api, "problems") }
}

func wantStatus(t *testing.T, at harness.Addresses, code int, text string) {
	t.Helper()
	if out, got := trivium(t, at, "status"); got != code || !strings.Contains(out, text) {
		t.Errorf("trivium status: got exit code %d and %q, want %d and %q", got, out, code, text)
	}
}

func TestAlarm(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	harness.MountVolume(t, dir, "300m")
	b := harness.Start(t, "--data", dir, "--disk-low", "64MiB")
	run(t, b.Addresses, "queue declare jobs", "user add app secret --tags management", "permission set app .* .* .*")
	wantStatus(t, b.Addresses, 0, "No problems")
	filler := filepath.Join(dir, "filler")
	harness.FillVolume(t, filler, 20<<20)

	await(t, b.API(), "alarm", "error", "disk.low")
	if p := await(t, b.API().As("app", "secret"), "alarm", "error", "disk alarm"); p.Node != "" ||
		strings.Contains(p.Message, "iB") {
		t.Errorf("without the monitoring tag: got %+v, want no details", p)
	}
	wantStatus(t, b.Addresses, 1, "disk alarm")

	run(t, b.Addresses, "health")
	if out := run(t, b.Addresses, "node list"); !regexp.MustCompile(`true +false\s*$`).MatchString(out) {
		t.Errorf("node list: got %q, want a disk alarm and no memory alarm", out)
	}
	wait.AtLeast(t, "trivium_problems", 1, func() float64 { return b.Metric(t, "trivium_problems") })

	for protocol, address := range map[string]string{"amqp": b.AMQP, "kafka": b.Kafka, "mqtt": b.MQTT} {
		pub := exec.CommandContext(t.Context(), harness.Binary(t), "pub", "-p", protocol, "-s", address, "jobs", "x")
		stderr, err := pub.StderrPipe()
		harness.Must(t, errors.Join(err, pub.Start()))
		text := make([]byte, 500)
		n, _ := stderr.Read(text)
		if got := string(text[:n]); !strings.Contains(got, "blocked") {
			t.Errorf("pub over %s: got %q, want it to say that it is blocked", protocol, got)
		}

		_ = pub.Process.Kill()
		_ = pub.Wait()
	}

	// The message of the AMQP publisher that was killed is listed as a discard for some minutes.
	harness.Must(t, os.Remove(filler))
	wait.Value(t, "the end of the alarm", problemsAt(t, b.API()), func(list []problem) bool {
		return !slices.ContainsFunc(list, func(p problem) bool { return p.Kind == "alarm" })
	})
}

func TestMissingNodesAndReplicas(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	api := c.Nodes[0].API()
	awaitNone(t, api)

	_, ch := c.Nodes[1].DialAMQP(t)
	harness.Must(t, ch.Publish("amq.direct", "nowhere", false, false, amqp.Publishing{}))
	await(t, api, "discards", "warning", "nowhere") // on another node

	// Each restart of a node drops the messages that are on their way to its exclusive queues.
	_, listener := c.Nodes[1].DialAMQP(t)
	exclusive, err := listener.QueueDeclare("", false, false, true, false, nil)
	harness.Must(t, err)
	_, sender := c.Nodes[2].DialAMQP(t)

	c.Nodes[1].Kill()
	harness.Must(t, sender.Publish("", exclusive.Name, false, false, amqp.Publishing{}))
	await(t, api, "discards", "warning", "exclusive queue is unreachable")
	await(t, api, "missing_node", "error", "Node 2")
	await(t, api, "missing_node", "error", "Not checked")
	await(t, api, "missing_replica", "error", "node 2")

	c.Nodes[2].Kill()
	if p := await(t, api, "no_quorum", "error", "the catalog"); !strings.Contains(p.Advice, "trivium recover") {
		t.Errorf("without the catalog's quorum: got the advice %q, want it to name trivium recover", p.Advice)
	}
	await(t, api, "not_ready", "error", "majority")
	wantStatus(t, c.Nodes[0].Addresses, 1, "no quorum")

	harness.Must(t, c.RunAll(c.Nodes[1:]...))
	awaitNone(t, api)
}

func TestBlockedLogRouteAndShovel(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "user add app secret --tags management", "permission set app .* .* .*",
		"exchange declare events", "topic create commands", "queue declare in", "queue declare out",
		"exchange log events --run-as app", "route set to-devices commands dev/{key} --run-as app",
		"shovel set relay src-queue=in dest-queue=out --run-as app",
		"permission set app ^$ ^$ ^$")

	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	for _, name := range []string{"commands", "in"} {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{})
	}

	await(t, b.API(), "exchange_log", "error", "'events'")
	await(t, b.API(), "route", "error", "'to-devices'")
	await(t, b.API(), "shovel", "error", "'relay'")
	run(t, b.Addresses, "permission set app .* .* .*")
	awaitNone(t, b.API())
}

func TestLoggedExchangeWithoutBindingsIsNoProblem(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "exchange declare events", "exchange log events")
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))

	harness.PublishConfirmed(t, ch, "events", "reading.stored", amqp.Publishing{})

	wantStatus(t, b.Addresses, 0, "No problems")
}

// That discards clear after a pause is tested in package kernel.
func TestDiscardsAreShownToTheirTenant(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "exchange declare logged", "exchange log logged", "queue declare temperature",
		"binding create logged temperature --key=temperature",
		"user add d1 secret", "rule allow d1 write mqtt temperature",
		"tenant add shop", "user add own secret --tags management", "permission set own .* .* .*",
		"user add other secret --tags management", "permission set other .* .* .* -t shop")

	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.PublishConfirmed(t, ch, "logged", "misspelt", amqp.Publishing{})
	await(t, b.API(), "discards", "warning", "exchange 'logged', routing key 'misspelt'")
	wantStatus(t, b.Addresses, 0, "unroutable")

	harness.Must(t, exec.Command(harness.Binary(t), "pub", "-p", "mqtt", "-s", b.MQTT,
		"--user", "d1", "--password", "secret", "temperature", "21.5").Run())
	const fix = "trivium binding create amq.topic temperature --key=temperature"
	wantStatus(t, b.Addresses, 0, fix)
	wait.Contains(t, "the log", fix, b.Output)

	own := b.API().As("own", "secret").Must(t, http.MethodGet, "problems", nil)
	if !strings.Contains(own, "temperature") || strings.Contains(own, "d1") || strings.Contains(own, "misspelt") {
		t.Errorf("for a user of the tenant: got %s, want the queue, but no user or routing key", own)
	}
	awaitNone(t, b.API().As("other", "secret"))
	if list := harness.Get[[]problem](t, b.API(), "problems/shop"); len(list) > 0 {
		t.Errorf("in another tenant: got %+v, want none", list)
	}
}

func TestGroupThatRetentionHasOvertaken(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "topic create orders")
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	for range 10 {
		harness.PublishConfirmed(t, ch, "", "orders", amqp.Publishing{})
	}
	admin := kadm.NewClient(b.DialKafka(t))
	at := func(offset int64) kadm.Offsets {
		return kadm.OffsetsList{{Topic: "orders", At: offset, LeaderEpoch: -1}}.Offsets()
	}
	harness.Must(t, admin.CommitAllOffsets(t.Context(), "readers", at(2)))
	awaitNone(t, b.API())

	_, err := admin.DeleteRecords(t.Context(), at(10))
	harness.Must(t, err)
	p := await(t, b.API(), "unused_groups", "warning", "8 messages")
	progress := harness.Get[struct{ Partitions []object }](t, b.API(), "groups/%2F/readers").Partitions[0]
	if progress["lag"] != 0.0 || progress["missed"] != 8.0 {
		t.Errorf("got a lag of %v and %v missed offsets, want 0 and 8", progress["lag"], progress["missed"])
	}

	_, command, _ := strings.Cut(p.Advice, ": trivium ")
	run(t, b.Addresses, command)
	awaitNone(t, b.API())
}

func TestOvertakenGroupsWithoutMembersShareOneWarning(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "topic create events")
	client := b.DialKafka(t, kgo.DefaultProduceTopic("events"))
	harness.Must(t, client.ProduceSync(t.Context(), kgo.StringRecord("a"), kgo.StringRecord("b")).FirstErr())
	admin := kadm.NewClient(client)
	start := kadm.OffsetsList{{Topic: "events", At: 0, LeaderEpoch: -1}}.Offsets()
	for i := range 100 {
		harness.Must(t, admin.CommitAllOffsets(t.Context(), fmt.Sprint("instance-", i), start))
	}

	_, err := admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: "events", At: 2}}.Offsets())
	harness.Must(t, err)

	await(t, b.API(), "unused_groups", "warning", "100 Kafka consumer groups")
	if got := harness.Get[[]object](t, b.API(), "problems"); len(got) != 1 {
		t.Errorf("problems: got %v, want only the summary", got)
	}
}

func TestExpiringCertificate(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t)
	b, _ := harness.StartSecure(t, authority)
	reload := func(expires time.Duration) {
		b.Stop()
		authority.ServerUntil("broker", time.Now().Add(expires))
		b.Run()
	}

	reload(24 * time.Hour)
	await(t, b.API(), "certificate", "warning", "server.pem")
	reload(20 * 24 * time.Hour)
	awaitNone(t, b.API())
}

func TestLoopbackAddressAdvertisedToOtherHosts(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--kafka-advertise", "localhost:9092")
	awaitNone(t, b.API()) // only local clients can connect
	restart := func(args ...string) {
		b.Stop()
		b.AddArgs(args...)
		b.Run()
	}

	restart("--kafka", strings.Replace(b.Kafka, "127.0.0.1", "0.0.0.0", 1))
	await(t, b.API(), "loopback_address", "warning", "localhost:9092")
	restart("--kafka-advertise", "broker.example.com:9092")
	awaitNone(t, b.API())
}

func TestBindingWithMixedWildcardsIsMadeWithAWarning(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "queue declare readings")
	for key, want := range map[string]string{
		"home/+/temperature": "such as 'home/x/temperature'",
		"home/*/temperature": "Did you mean 'home/+/temperature'?",
		"home.+.temperature": "Did you mean 'home/+/temperature'?",
	} {
		if got := run(t, b.Addresses, "binding create amq.topic readings --key "+key); !strings.Contains(got, want) {
			t.Errorf("binding create with %s: got %q, want %q", key, got, want)
		}
	}
}
