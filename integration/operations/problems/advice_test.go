package problems

import (
	"context"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// follow pastes the command at the end of an advice into a shell.
func (p patient) follow(advice string) {
	p.t.Helper()
	_, line, found := strings.Cut(advice, "run: ")
	if !found {
		p.t.Fatalf("got the advice %q, want a command", advice)
	}

	binary, err := filepath.Abs(harness.Binary(p.t))
	harness.Must(p.t, err)
	shell := exec.Command("sh", "-c", `trivium() { "$BINARY" "$@"; }; `+line)
	shell.Env = append(os.Environ(), "BINARY="+binary, "TRIVIUM_URL=http://"+p.HTTP)
	if out, err := shell.CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v: %s", line, err, out)
	}
}

// awaitAdvice waits for an advice that has a text, and returns it. It calls provoke, which may be nil, before each look.
func (p patient) awaitAdvice(text string, provoke func()) string {
	p.t.Helper()
	hasText := func(found problem) bool { return strings.Contains(found.Advice, text) }
	list := wait.Value(wait.Within(p.t, clearTime), "an advice with "+text, func() []problem {
		if provoke != nil {
			provoke()
		}
		wakeup.Sleep(p.t.Context(), 250*time.Millisecond)
		return problemsAt(p.t, p.API())()
	}, func(list []problem) bool { return slices.ContainsFunc(list, hasText) })
	return list[slices.IndexFunc(list, hasText)].Advice
}

// A request is something that the user app tries.
type request func(p patient) error

func overAMQP(try func(*amqp.Channel) error) request {
	return func(p patient) error {
		conn, err := amqp.Dial("amqp://app:secret@" + p.AMQP)
		if err != nil {
			return err
		}
		defer conn.Close()

		ch, err := conn.Channel()
		if err != nil {
			return err
		}
		return try(ch)
	}
}

func declaring(queue string) request {
	return overAMQP(func(ch *amqp.Channel) error {
		_, err := ch.QueueDeclare(queue, queue != "", false, queue == "", false, nil)
		return err
	})
}

func binding(exchange, key string) request {
	return overAMQP(func(ch *amqp.Channel) error { return ch.QueueBind("own", key, exchange, false, nil) })
}

// withClient returns the request of a command line of pub or sub, whose third word is the protocol.
func withClient(line string) request {
	return func(p patient) error {
		args := strings.Fields(line)
		server := map[string]string{"amqp": p.AMQP, "amqp10": p.AMQP, "mqtt": p.MQTT, "kafka": p.Kafka}[args[2]]
		args = append(args, "--server", server, "--user", "app", "--password", "secret")
		if out, code := harness.Command(p.t, wait.Timeout, args...); code != 0 {
			return kernel.NewError(kernel.CodeAccessRefused, "%s", out)
		}
		return nil
	}
}

func TestAdvisedRulesEndARefusal(t *testing.T) {
	t.Parallel()
	slow.Skip(t)

	for name, c := range map[string]struct {
		try     request
		refusal string   // what the client is told first
		rules   []string // the ends of the advised commands, in order
	}{
		"bind":               {binding("amq.direct", "a"), "read access to exchange", []string{"read exchange amq.direct"}},
		"declare":            {declaring("new"), "configure access to queue 'new'", []string{"configure queue new"}},
		"hostile name":       {declaring("-x; id"), "configure access", []string{"configure queue '-x; id'"}},
		"generated name":     {declaring(""), "configure access", []string{"configure queue amq.gen- --prefix"}},
		"publish to a queue": {withClient("pub -p amqp jobs x"), "access to", []string{"write queue jobs"}},
		"publish to a key":   {withClient("pub -p amqp a.b x -e amq.topic"), "write access to", []string{"write mqtt a/b"}},
		"AMQP 1.0":           {withClient("sub -p amqp10 jobs --timeout 100ms"), "access to", []string{"read queue jobs"}},
		"MQTT publish":       {withClient("pub -p mqtt a/b x"), "", []string{"write mqtt a/b"}},
		"MQTT subscription":  {withClient("sub -p mqtt a/b --timeout 100ms"), "", []string{"read mqtt a/b"}},
		"Kafka producer":     {withClient("pub -p kafka jobs x"), "", []string{"describe topic jobs", "write topic jobs"}},
		"Kafka group":        {withClient("sub -p kafka events -g audit --timeout 3s"), "", []string{"read group audit"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := patient{harness.Start(t), t}
			p.run("user create app secret", "queue create own", "queue create jobs", "topic create events",
				"binding create amq.topic jobs --key a.b", "rule allow app all queue own", "rule allow app read topic events")

			if err := c.try(p); c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)) {
				t.Errorf("got the error %v, want %q", err, c.refusal)
			}
			for _, rule := range c.rules {
				advice := p.awaitAdvice("app "+rule, func() { _ = c.try(p) })
				if !strings.Contains(advice, "If this client should have it, run: trivium rule allow") {
					t.Errorf("got the advice %q, want the command under its condition", advice)
				}
				p.follow(advice)
			}
			harness.Must(t, c.try(p))
		})
	}
}

func TestAdviceForABindingOpensOnlyItsMQTTTopics(t *testing.T) {
	t.Parallel()
	p := patient{harness.Start(t), t}
	p.run("user create app secret", "queue create own", "rule allow app all queue own")
	bind := binding("amq.topic", "scooters.*.telemetry")

	advice := p.awaitAdvice("app read mqtt FILTER", func() { _ = bind(p) })
	p.follow(strings.ReplaceAll(advice, "FILTER", "scooters/+/telemetry"))

	harness.Must(t, bind(p))
	if err := binding("amq.topic", "#")(p); err == nil {
		t.Error("binding to every MQTT topic: got no error, want a refusal")
	}
}

func TestAdvisedCommandTakesOverARouteWithItsSettings(t *testing.T) {
	t.Parallel()
	p := patient{harness.Start(t), t}
	p.run(appUser, "permission set app .* .* .*", "topic create commands", "queue create failed",
		"route set down commands dev/cmd --qos 2 --retain --dead-letter failed --run-as app", "permission set app ^$ ^$ ^$")
	p.publish("commands", 1)

	const want = "trivium route set down commands dev/cmd --qos=2 --retain=true --dead-letter=failed --tenant=/"
	p.follow(p.awaitAdvice(want, nil))

	wait.Value(t, "the route to continue", problemsAt(t, p.API()), func(list []problem) bool {
		return !slices.ContainsFunc(list, func(found problem) bool { return found.Kind == "route" })
	})
}

func TestAdvisedCommandsKeepTheRecordsThatARouteRejects(t *testing.T) {
	t.Parallel()
	p := patient{harness.Start(t), t}
	p.run("topic create commands", "route set down commands dev/{header.device}/cmd --qos 2 --retain")
	p.publish("commands", 1)

	const want = "trivium route set down commands 'dev/{header.device}/cmd' --qos=2 --retain=true --dead-letter=down.failed"
	p.follow(p.awaitAdvice(want, nil))

	// The route may reject a few more records with its former settings.
	wait.Contains(t, "the queue down.failed", `"payload":"x"`, func() string {
		p.publish("commands", 1)
		return p.API().Must(t, "POST", "queues/%2F/down.failed/get", object{"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"})
	})
}

func TestAdviceNamesWhatDecidedIfNoRuleForOneNameHelps(t *testing.T) {
	t.Parallel()
	_, service := harness.StartAuthService(t, func(path string, _ url.Values) string {
		return harness.Verdict(!strings.Contains(path, "resource"))
	})
	const user, ordinary = "user create app secret", "permission set app .* .* .*"

	for want, c := range map[string]struct {
		args, setUp []string
		try         request
	}{
		"The name has a wildcard": {nil, []string{user, "rule allow app read queue q"}, withClient("sub -p mqtt # --timeout 1s")},
		"has a wildcard":          {nil, []string{user, "rule allow app read queue q"}, declaring("*")},
		"the rule deny create":    {nil, []string{user, ordinary, "rule deny app create queue q"}, declaring("q")},
		"the topic permission '^a'": {
			nil, []string{user, ordinary, "topic-permission set app amq.topic ^a ^a"}, withClient("pub -p mqtt b x"),
		},
		"no right in the tenant": {nil, []string{user}, declaring("q")},
		"the login service":      {service, nil, declaring("q")},
	} {
		t.Run(want, func(t *testing.T) {
			p := patient{harness.Start(t, c.args...), t}
			p.run(c.setUp...)

			advice := p.awaitAdvice(want, func() { _ = c.try(p) })

			if strings.Contains(advice, "run: trivium rule allow") {
				t.Errorf("got the advice %q, want no command that allows", advice)
			}
		})
	}
}

// failForever lets a consumer return every message of a queue, until stop is called.
func (p patient) failForever(queue string, giveBack func(amqp.Delivery) error) (stop func()) {
	ch := p.channel()
	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(p.t, err)

	ctx, cancel := context.WithCancel(p.t.Context())
	var consumer sync.WaitGroup
	consumer.Go(func() {
		for d := range deliveries {
			if wakeup.Sleep(ctx, 500*time.Millisecond) {
				_ = giveBack(d) // it fails only once the channel is closed
			}
		}
	})

	stop = func() {
		cancel()
		_ = ch.Close()
		consumer.Wait()
	}
	p.t.Cleanup(stop)
	return stop
}

func TestAdviceForAFailingMessageFitsTheQueue(t *testing.T) {
	t.Parallel()
	slow.Skip(t)
	nack := func(d amqp.Delivery) error { return d.Nack(false, true) }
	reject := func(d amqp.Delivery) error { return d.Reject(true) }
	const quorum, retry = " --type quorum --argument x-dead-letter-exchange=amq.fanout", " --argument x-delayed-retry-type=all"
	move := func(p patient, advice string) { p.follow(advice) }

	var tests sync.WaitGroup
	defer tests.Wait()
	for name, c := range map[string]struct {
		flags, want string
		cure        func(p patient, advice string)
		target      string
	}{
		"classic":            {"", "needs a quorum queue", move, "jobs.failed"},
		"moved from a retry": {quorum + retry, "basic.nack", move, "jobs.failed"},
		"rejected": {
			quorum + retry + " --argument x-delivery-limit=3", "basic.reject",
			func(p patient, _ string) { p.failForever("jobs", reject) }, "dead",
		},
	} {
		tests.Go(func() {
			t.Run(name, func(t *testing.T) {
				p := patient{harness.Start(t), t}
				p.run("queue create jobs"+c.flags, "queue create dead", "binding create amq.fanout dead")
				p.publish("jobs", 1)
				stop := p.failForever("jobs", nack)

				advice := p.awaitAdvice(c.want, nil)
				stop()
				c.cure(p, advice)

				wait.Contains(t, "the queue "+c.target, `"messages":1`, func() string {
					return p.API().Must(t, "GET", "queues/%2F/"+c.target+"?columns=messages", nil)
				})
				awaitNone(t, p.API())
			})
		})
	}
}

func TestAdvisedCommandTakesOverABindingWithArguments(t *testing.T) {
	t.Parallel()
	p := patient{harness.Start(t), t}
	p.run(appUser, "permission set app .* .* .*", "queue create jobs",
		"binding create amq.headers jobs --argument x-match=all --argument size=7 --user app --password secret",
		"rule deny app read exchange amq.headers")
	_, err := p.channel().Consume("jobs", "", true, false, false, false, nil)
	harness.Must(t, err)

	p.follow(await(t, p.API(), "binding", "error", "amq.headers").Advice)

	awaitNone(t, p.API())
}

func TestExplainListsNoNearestBindingsIfADenialSkipsTheMatch(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, appUser, "permission set app .* .* .*", "queue create jobs", "binding create amq.fanout jobs",
		"rule deny app write queue jobs")

	out := run(t, b.Addresses, "explain --exchange amq.fanout key --as app")

	if !strings.Contains(out, "Skipped jobs") || strings.Contains(out, "No binding matches") {
		t.Errorf("explain: got %q, want the skipped queue and no nearest bindings", out)
	}
}
