package cli

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/spf13/cobra"
	"github.com/trivium-mq/trivium/kernel"
)

const (
	// migrationPrefix begins the names of a migration's shovels. They are its only state.
	migrationPrefix = "migrate."
	// migrationInterval is the pause between two checks of the queues.
	migrationInterval = time.Second
	// switchLag is the most messages that a queue with publishers may be behind when clients switch.
	switchLag = 100
	// retryLimit is how long a migration waits for a broker that does not answer.
	retryLimit = 5 * time.Minute
)

// migration copies a running RabbitMQ. The messages are pulled by shovels, which go on without it.
type migration struct {
	a      *app
	c      *client
	source *rabbitMQ

	dryRun, force, finish bool
	pull                  []string

	reported map[queueName]string // the latest line about each queue
	totals   string               // the latest line about all
}

type queueName struct{ vhost, name string }

// String names the queue in the output.
func (q queueName) String() string { return fmt.Sprintf("queue '%s' in vhost '%s'", q.name, q.vhost) }

func (a *app) migrateCommand() *cobra.Command {
	m := &migration{a: a, reported: map[queueName]string{}}
	var amqpURL, caFile string
	cmd := a.verb("rabbitmq URL", "Copy the definitions and messages of a running RabbitMQ", 1, 1, func(c *client, args []string) (err error) {
		if m.source, err = openRabbitMQ(c.ctx, args[0], amqpURL, caFile); err != nil {
			return err
		}
		defer m.source.close()
		m.c = c
		return m.run()
	})

	cmd.Long = cmd.Short + `.
URL is that of its management API, with an administrator. The password may be in $` + envSourcePassword + ` instead.
Run the command again to resume, and with --finish when all clients have switched.`
	cmd.Example = "  trivium migrate rabbitmq http://admin@rabbitmq:15672 --dry-run"
	f := cmd.Flags()
	f.BoolVar(&m.dryRun, "dry-run", false, "show what would be imported and pulled, and change nothing")
	f.BoolVar(&m.force, "force", false, "also pull queues that have consumers or are not durable")
	f.StringArrayVar(&m.pull, "pull", nil, "pull this `queue` even if it has consumers or a message TTL; may be repeated")
	f.BoolVar(&m.finish, "finish", false, "pull every queue, compare both brokers, and succeed only if nothing is left behind")
	f.StringVar(&amqpURL, "amqp-url", "", "`URL` of RabbitMQ's AMQP listener, for this command and for Trivium's nodes (default: ask RabbitMQ)")
	f.StringVar(&caFile, "source-ca-file", "", "PEM `file` with the CA certificate that verifies RabbitMQ")
	return noun("migrate", "Migrate from another broker", cmd, a.migrateMosquittoCommand())
}

func (m *migration) selects(vhost string) bool { return m.a.tenant == "" || vhost == m.a.tenant }

func (m *migration) printf(format string, args ...any) {
	fmt.Fprintln(m.a.out, cell(fmt.Sprintf(format, args...)))
}

func (m *migration) run() error {
	shovels, err := m.shovels()
	if err != nil {
		return err
	}

	first := len(shovels) == 0 && !m.finish
	if !first {
		m.printf("resuming with %d shovels; only the definitions that Trivium lacks are imported", len(shovels))
	}
	if _, err := m.importDefinitions(first); err != nil {
		return err
	}

	switch {
	case m.dryRun:
		_, err := m.check()
		return err
	case m.finish:
		return m.runFinish()
	}

	// A message in transit is in no count, so one check is not enough.
	for ready := false; ; {
		now, err := m.checkWithRetries()
		if err != nil {
			return err
		}
		if ready && len(now.pending) == 0 {
			break
		}
		ready = len(now.pending) == 0
		if !kernel.Sleep(m.c.ctx, migrationInterval) {
			return m.c.ctx.Err()
		}
	}

	m.printf("Clients can switch to Trivium now. The shovels keep pulling what is still published to RabbitMQ.")
	m.printf("When all clients have switched, run this command again with --finish.")
	return nil
}

// checkWithRetries repeats check while a broker does not answer, for up to retryLimit.
func (m *migration) checkWithRetries() (survey, error) {
	for began := time.Now(); ; {
		now, err := m.check()
		if err == nil || !isTemporary(err) || time.Since(began) > retryLimit {
			return now, err
		}
		m.report(queueName{}, "retrying: "+err.Error())
		if !kernel.Sleep(m.c.ctx, migrationInterval) {
			return now, m.c.ctx.Err()
		}
	}
}

// isTemporary reports whether a broker is restarting or unreachable.
func isTemporary(err error) bool {
	if refusal, ok := errors.AsType[*apiError](err); ok {
		return refusal.status >= http.StatusInternalServerError
	}
	failure, ok := errors.AsType[*amqp091.Error](err)
	return !ok || (failure.Code != amqp091.AccessRefused && failure.Code != amqp091.NotAllowed)
}

// shovelName returns the name of the shovel that pulls a queue.
func shovelName(queue string) string {
	if len(queue) > 150 {
		return fmt.Sprintf("%s%x", migrationPrefix, sha256.Sum256([]byte(queue)))
	}
	return migrationPrefix + queue
}

// shovels returns the shovels of the migration by their own names.
func (m *migration) shovels() (map[queueName]shovelStatus, error) {
	var all []shovelStatus
	err := m.c.get("shovels", &all)
	own := map[queueName]shovelStatus{}
	for _, s := range all {
		if m.selects(s.VHost) && strings.HasPrefix(s.Name, migrationPrefix) {
			own[queueName{s.VHost, s.Name}] = s
		}
	}
	return own, err
}

// report prints a line about a queue if it has changed.
func (m *migration) report(q queueName, line string) {
	if m.reported[q] == line {
		return
	}
	m.reported[q] = line
	if q.name == "" {
		m.printf("%s", line)
	} else {
		m.printf("%s: %s", q, line)
	}
}

// survey is the result of one check of all queues.
type survey struct {
	moved, left int64
	pending     []string           // a line about each queue that is not done
	starting    bool               // a shovel is
	streams     map[queueName]bool // by the names of their shovels
}

// check starts the shovels that are due, and prints the progress.
func (m *migration) check() (now survey, err error) {
	queues, err := m.source.queues()
	if err != nil {
		return now, err
	}

	shovels, err := m.shovels()
	if err != nil {
		return now, err
	}

	now.streams = map[queueName]bool{}
	for _, q := range queues {
		if !m.selects(q.VHost) {
			continue
		}

		name, shovel := queueName{q.VHost, q.Name}, queueName{q.VHost, shovelName(q.Name)}
		now.streams[shovel] = q.isStream()
		var status *shovelStatus
		if s, ok := shovels[shovel]; ok {
			status = &s
			now.moved += s.Moved
		}

		var state queueState
		switch {
		case m.finish:
			state, err = m.compare(&q, status)
		case status != nil:
			state = pulled(&q, status)
		default:
			state, err = m.decide(&q)
		}
		if err != nil {
			return now, err
		}

		m.report(name, state.text)
		now.left += state.left
		now.starting = now.starting || state.starting
		if !state.done {
			now.pending = append(now.pending, fmt.Sprintf("%s: %s", name, state.text))
		}
	}

	if totals := fmt.Sprintf("moved %d messages, %d left, waiting for %d queues", now.moved, now.left, len(now.pending)); totals != m.totals && !m.dryRun {
		m.totals = totals
		m.printf("%s", totals)
	}
	return now, nil
}

// queueState is how far the migration of one queue is.
type queueState struct {
	text     string
	left     int64
	starting bool // its shovel is
	done     bool
}

// pulled returns the state of a queue that has a shovel, before the clients switch.
func pulled(q *sourceQueue, s *shovelStatus) queueState {
	switch {
	case s.State == "blocked":
		// Only consumers make room in a full queue, so clients must not wait for it.
		return queueState{text: "paused: " + s.Reason, left: *cmp.Or(s.Lag, &q.Messages), done: strings.Contains(s.Reason, "length limit")}
	case s.State == "stopped":
		return queueState{text: "its shovel is stopped; --finish starts it", done: true}
	case s.State != "running" || s.Lag == nil:
		return queueState{text: "pulling", left: q.Messages}
	}
	return queueState{text: "pulling", left: *s.Lag, done: *s.Lag <= switchLag && (s.Moved > 0 || *s.Lag == 0)}
}

// decide chooses what happens to a queue without a shovel before the clients switch.
func (m *migration) decide(q *sourceQueue) (queueState, error) {
	named := slices.Contains(m.pull, q.Name)
	switch {
	case q.Exclusive:
		return queueState{text: "skipped: it is exclusive", done: true}, nil
	case isSubscription(q.Name):
		return queueState{text: "skipped: it is an MQTT subscription", done: true}, nil
	case named || q.isStream():
	case q.AutoDelete:
		return queueState{text: "left for --finish: it is auto-delete; --pull pulls it now", done: true}, nil
	case !q.Durable && !m.force:
		return queueState{text: "left for --finish: it is not durable; --force pulls it now", done: true}, nil
	case q.setting("message-ttl") != nil:
		// Pulling restarts the TTL. A retry would be late, and dead-lettered where its consumers are not yet.
		return queueState{text: "left for --finish: it has a message TTL, so its messages may expire there; --pull pulls it now", done: true}, nil
	}

	counts, found, err := m.source.count(q)
	if err != nil || !found {
		return queueState{text: "it is deleted or unavailable"}, err
	}

	ready := int64(counts.Messages)
	if counts.Consumers > 0 && !m.force && !named && !q.isStream() {
		return queueState{text: "left to its consumers, and pulled once they leave; --force pulls it now", left: ready, done: ready <= switchLag}, nil
	}
	return m.startPulling(q, ready)
}

func (m *migration) startPulling(q *sourceQueue, ready int64) (queueState, error) {
	if m.dryRun {
		return queueState{text: fmt.Sprintf("would pull %d messages", ready)}, nil
	}
	return queueState{text: "pulling", left: ready, starting: true}, m.startShovel(q)
}

func (m *migration) startShovel(q *sourceQueue) error {
	value := map[string]any{
		"src-uri": m.source.uri(q.VHost), "src-queue": q.Name, "src-predeclared": true, "src-prefetch-count": 500,
		"dest-uri": "amqp:///" + strings.ReplaceAll(path(q.VHost), "@", "%40"), "dest-queue": q.Name, "dest-queue-args": q.Arguments,
		"dest-keep-address": true, "dest-wait-for-room": true, "prevent-loops": false,
	}
	if q.AutoDelete { // the end of a consumer would delete it with its messages
		value["src-poll"] = true
	}
	if q.isStream() {
		value["src-consumer-args"] = map[string]any{"x-stream-offset": "first"}
	}

	if err := m.c.put(path("parameters", "shovel", q.VHost, shovelName(q.Name)), map[string]any{"value": value}); err != nil {
		return fmt.Errorf("create the shovel for queue '%s' in vhost '%s': %w", q.Name, q.VHost, err)
	}
	return nil
}
