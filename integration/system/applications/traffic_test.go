package applications

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	reportQueue = "reports"
	reportTopic = "kafka-reports"
	jobInterval = 3 * time.Second
	backlogJobs = 20
)

// journal holds the times of messages, by application. It is safe for concurrent use.
type journal struct {
	mu    sync.Mutex
	times map[string][]int64
}

// add records an entry of the form "NAME TIME".
func (j *journal) add(entry string) {
	name, digits, _ := strings.Cut(entry, " ")
	at, _ := strconv.ParseInt(digits, 10, 64) // a damaged message counts as missing

	j.mu.Lock()
	defer j.mu.Unlock()
	if j.times == nil {
		j.times = map[string][]int64{}
	}
	j.times[name] = append(j.times[name], at)
}

func (j *journal) of(name string) []int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.times[name])
}

// sendJobs declares an application's queue or topic, and sends jobs until the test ends. It returns the confirmed jobs.
func sendJobs(s *site, a application) *journal {
	ctx := s.t.Context()
	jobs := &journal{}
	sendUntilError := func(send func(body string) error) {
		for pause(ctx, jobInterval) {
			body := fmt.Sprint(time.Now().UnixMilli())
			if send(body) != nil {
				return
			}
			jobs.add(a.name + " " + body)
		}
	}

	switch a.jobs {
	case kafkaTopic:
		createTopic(s, a.name)
		client := dialKafka(s, kgo.DefaultProduceTopic(a.name))
		context.AfterFunc(ctx, client.Close) // a produce in flight ignores its context
		repeat(s.t, func() {
			sendUntilError(func(body string) error { return client.ProduceSync(ctx, kgo.StringRecord(body)).FirstErr() })
		})
		return jobs
	case quorumQueue:
		declareQueue(s, a.name, "jobs."+a.name, amqp.Table{"x-queue-type": "quorum"})
	case sharedSubscription:
		declareQueue(s, "$share/workers/jobs/"+a.name, "", amqp.Table{"x-queue-type": "quorum"})
	case celeryQueue:
		declareQueue(s, a.name, "jobs."+a.name, nil)
	}

	repeatOnAMQP(s, func(ch *amqp.Channel) {
		sendUntilError(func(body string) error { return publish(ctx, ch, "jobs."+a.name, jobMessage(a, body)) })
	})
	return jobs
}

// sendBacklog sends many jobs at once, so that the event meets unacknowledged deliveries.
func (p *process) sendBacklog() {
	t := p.site.t
	ch, disconnect, err := openAMQP(t.Context(), p.site.lastNode().AMQP)
	harness.Must(t, err)
	defer disconnect()

	now := time.Now().UnixMilli()
	for i := range int64(backlogJobs) {
		body := fmt.Sprint(now + i)
		harness.Must(t, publish(t.Context(), ch, "jobs."+p.name, jobMessage(p.application, body)))
		p.confirmedJobs.add(p.name + " " + body)
	}
}

func jobMessage(a application, body string) amqp.Publishing {
	message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body)}
	if a.jobs == celeryQueue { // version 2 of Celery's task protocol
		message.Headers = amqp.Table{"task": "job", "id": body}
		message.ContentType = "application/json"
		message.Body = []byte("[[" + body + "], {}, {}]")
	}
	return message
}

func declareReports(s *site) {
	if s.lastNode().AMQP != "" {
		declareQueue(s, reportQueue, "reports.*", amqp.Table{"x-queue-type": "quorum"})
	}
	if s.lastNode().Kafka != "" {
		createTopic(s, reportTopic)
	}
}

// collectReports reads the reports until the test ends. It is called after the event, which the earlier reports must
// therefore survive.
func collectReports(s *site) *journal {
	reports := &journal{}
	if s.lastNode().AMQP != "" {
		repeatOnAMQP(s, func(ch *amqp.Channel) {
			deliveries, err := ch.Consume(reportQueue, "", false, false, false, false, nil)
			if err != nil {
				return
			}
			for d := range deliveries {
				reports.add(string(d.Body))
				_ = d.Ack(false) // after a failure, the report is delivered again
			}
		})
	}

	if s.lastNode().Kafka != "" {
		client := dialKafka(s, kgo.ConsumeTopics(reportTopic))
		repeat(s.t, func() {
			client.PollFetches(s.t.Context()).EachRecord(func(r *kgo.Record) { reports.add(string(r.Value)) })
		})
	}
	return reports
}

func amqpURL(user, address string) string {
	return "amqp://" + user + ":" + harness.ClusterPassword + "@" + address
}

// openAMQP opens a channel in confirm mode. Its connection ends with disconnect or with ctx, even if it is blocked.
func openAMQP(ctx context.Context, address string) (ch *amqp.Channel, disconnect func(), err error) {
	conn, err := amqp.Dial(amqpURL(harness.ClusterUser, address))
	if err != nil {
		return nil, nil, err
	}
	ctx, disconnect = context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _ = conn.CloseDeadline(time.Now()) })

	ch, err = conn.Channel()
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		disconnect()
	}
	return ch, disconnect, err
}

// declareQueue declares a durable queue, and binds it to amq.topic unless key is empty.
func declareQueue(s *site, name, key string, arguments amqp.Table) {
	ch, disconnect, err := openAMQP(s.t.Context(), s.lastNode().AMQP)
	harness.Must(s.t, err)
	defer disconnect()

	_, err = ch.QueueDeclare(name, true, false, false, false, arguments)
	harness.Must(s.t, err)
	if key != "" {
		harness.Must(s.t, ch.QueueBind(name, key, "amq.topic", false, nil))
	}
}

// publish publishes to amq.topic, and returns nil once the message is confirmed.
func publish(ctx context.Context, ch *amqp.Channel, key string, message amqp.Publishing) error {
	confirmation, err := ch.PublishWithDeferredConfirm("amq.topic", key, false, false, message)
	if err != nil {
		return err
	}

	acked, err := confirmation.WaitContext(ctx)
	if err == nil && !acked {
		return errors.New("the publish was not confirmed")
	}
	return err
}

func dialKafka(s *site, options ...kgo.Opt) *kgo.Client {
	login := plain.Auth{User: harness.ClusterUser, Pass: harness.ClusterPassword}
	return s.lastNode().DialKafka(s.t, append(options, kgo.SASL(login.AsMechanism()))...)
}

// createTopic tries until startTimeout, because starting applications can starve the simulated network of CPU.
func createTopic(s *site, name string) {
	admin := kadm.NewClient(dialKafka(s))
	harness.Must(s.t, poll(time.Now().Add(startTimeout), func() error {
		_, err := admin.CreateTopic(s.t.Context(), 3, -1, nil, name)
		if errors.Is(err, kerr.TopicAlreadyExists) { // a request that timed out has created it
			return nil
		}
		return err
	}))
}

// repeatOnAMQP is like repeat, and gives each call a new connection.
func repeatOnAMQP(s *site, use func(*amqp.Channel)) {
	repeat(s.t, func() {
		if ch, disconnect, err := openAMQP(s.t.Context(), s.lastNode().AMQP); err == nil {
			use(ch)
			disconnect()
		}
	})
}

// repeat calls do in the background, with a second between calls, until the test ends.
func repeat(t *testing.T, do func()) {
	background(t, func() {
		for pause(t.Context(), time.Second) {
			do()
		}
	})
}

// background calls do in a goroutine for which the test's cleanup waits.
func background(t *testing.T, do func()) {
	var running sync.WaitGroup
	running.Go(do)
	t.Cleanup(running.Wait)
}

// pause waits for d, and reports whether that passed before ctx ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
