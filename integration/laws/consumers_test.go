package laws

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	goamqp "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/harness"
)

func getPath(queue string) string { return "queues/%2F/" + url.PathEscape(queue) + "/get" }

func getBody(reject bool) string {
	if reject {
		return `{"count":1,"encoding":"auto","ackmode":"reject_requeue_false"}`
	}
	return `{"count":1,"encoding":"auto","ackmode":"ack_requeue_false"}`
}

// consume takes one message from a queue, if it has one. A message that it rejects does not count as delivered.
func (r *run) consume(node int, p protocol, queue string, reject bool) outcome {
	l := login{r.node(node), admin, p}
	var body string
	var err error
	switch p {
	case amqp10:
		body, err = r.takeAMQP10(l, queue, reject)
	case httpAPI:
		body, err = r.takeHTTP(node, queue)
	default:
		body, err = r.takeAMQP(l, queue, reject)
	}

	if body != "" && !reject {
		r.receive(queue, body)
	}
	if err != nil {
		r.clients.drop(l)
	}
	return failure(refused, err)
}

func (r *run) takeAMQP(l login, queue string, reject bool) (string, error) {
	ch, err := r.clients.amqp(l)
	if err != nil {
		return "", err
	}
	d, ok, err := ch.Get(queue, false)
	if !ok {
		return "", err
	}

	if reject {
		return string(d.Body), d.Reject(false)
	}
	return string(d.Body), d.Ack(false)
}

func (r *run) takeAMQP10(l login, queue string, reject bool) (string, error) {
	ctx, cancel := context.WithTimeout(r.ctx, harness.Timeout)
	defer cancel()
	session, err := r.clients.amqp10(l)
	if err != nil {
		return "", err
	}
	receiver, err := session.NewReceiver(ctx, "/queues/"+url.QueryEscape(queue), &goamqp.ReceiverOptions{Credit: -1})
	if err != nil {
		return "", err
	}
	defer receiver.Close(ctx)

	backlogs, err := r.backlogs()
	if err != nil {
		return "", err
	}
	// The library cannot ask for "one or none", so it waits only for a message that nothing else can take.
	d := r.destination(queue)
	if backlogs[queue].Ready == 0 || d.shortTTL || d.onward != nil {
		return "", nil
	}

	if err := receiver.IssueCredit(1); err != nil {
		return "", err
	}
	m, err := receiver.Receive(ctx, nil)
	if err != nil {
		return "", err
	}
	if reject {
		return string(m.GetData()), receiver.RejectMessage(ctx, m, nil)
	}
	return string(m.GetData()), receiver.AcceptMessage(ctx, m)
}

func (r *run) takeHTTP(node int, queue string) (string, error) {
	response, result := r.request(node, admin, http.MethodPost, getPath(queue), getBody(false))
	if result.err != nil {
		return "", result.err
	}

	var list []struct{ Payload string }
	if err := json.Unmarshal([]byte(response), &list); err != nil || len(list) == 0 {
		return "", err
	}
	return list[0].Payload, nil
}

// drain takes the ready messages of a queue, and returns their number.
func (r *run) drain(queue string, b backlog) (int, error) {
	l := login{r.node(0), admin, amqp091}
	for taken := range b.Ready {
		body, err := r.takeAMQP(l, queue, false)
		if err != nil {
			r.clients.drop(l)
		}
		if body == "" {
			return taken, err
		}
		r.receive(queue, body)
	}
	return b.Ready, nil
}

// fetchWait is how long a Kafka consumer waits for records before it looks at the offsets again.
const fetchWait = 200 * time.Millisecond

// readTopic reads a topic to its end.
func (r *run) readTopic(topic string) outcome {
	return failure(unknown, r.fetch(0, topic, "", func(body string) { r.receive(topic, body) }))
}

// replay reads a queue or topic to its end, and commits the offsets of a consumer group.
func (r *run) replay(node int, topic string) outcome {
	return failure(unknown, r.fetch(node, topic, "replay", func(string) {}))
}

func (r *run) fetch(node int, topic, group string, each func(body string)) error {
	ctx, cancel := context.WithTimeout(r.ctx, harness.Timeout)
	defer cancel()
	client, err := dialKafka(login{r.node(node), admin, kafka}, kgo.ConsumeTopics(topic), kgo.FetchMaxWait(fetchWait))
	if err != nil {
		return err
	}
	defer client.Close()

	offsets := kadm.NewClient(client)
	ends, err := offsets.ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}
	if err := ends.Error(); err != nil {
		return err
	}

	next := map[int32]int64{}
	for {
		// Retention may move the start meanwhile.
		starts, err := offsets.ListStartOffsets(ctx, topic)
		if err != nil {
			return err
		}
		unread := false
		for partition, end := range ends[topic] {
			unread = unread || max(next[partition], starts[topic][partition].Offset) < end.Offset
		}
		if !unread {
			break
		}

		poll, cancel := context.WithTimeout(ctx, fetchWait)
		client.PollFetches(poll).EachRecord(func(record *kgo.Record) {
			each(string(record.Value))
			next[record.Partition] = record.Offset + 1
		})
		cancel()
	}

	if group == "" {
		return nil
	}
	return offsets.CommitAllOffsets(ctx, group, ends.Offsets())
}

// endTopic is an MQTT topic that only one session subscribes to.
func endTopic(session string) string { return "end/" + session }

// subscribe creates a persistent session, and leaves it offline.
func (r *run) subscribe(node int, session, filter string) outcome {
	return r.readSession(node, session, filter, endTopic(session))
}

// resume receives the messages that wait for a session.
func (r *run) resume(node int, session string) outcome { return r.readSession(node, session) }

// readSession connects a session, adds subscriptions, and receives until a message that it has just published
// arrives. A session receives in the order of the publishes, so nothing else is left then.
func (r *run) readSession(node int, session string, filters ...string) outcome {
	ctx, cancel := context.WithTimeout(r.ctx, harness.Timeout)
	defer cancel()

	last := harness.Name("end")
	ended := make(chan struct{})
	end := sync.OnceFunc(func() { close(ended) })
	var mu sync.Mutex
	var bodies []string
	client, err := dialMQTT(ctx, login{r.node(node), "device", mqtt}, session, func(p *paho.Publish) {
		mu.Lock()
		defer mu.Unlock()
		if p.Topic != endTopic(session) {
			bodies = append(bodies, string(p.Payload))
		} else if string(p.Payload) == last {
			end()
		}
	})
	if err != nil {
		return outcome{refused, err}
	}
	defer func() {
		disconnect(client)
		mu.Lock()
		defer mu.Unlock()
		for _, body := range bodies {
			r.receive(session, body)
		}
	}()

	// Retained messages have no order with later publishes, so the subscriptions do not ask for them.
	const noRetained = 2
	for _, filter := range filters {
		subscription := paho.SubscribeOptions{Topic: filter, QoS: 1, RetainHandling: noRetained}
		if _, err := client.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{subscription}}); err != nil {
			return outcome{refused, err}
		}
	}
	if _, err := client.Publish(ctx, &paho.Publish{Topic: endTopic(session), QoS: 1, Payload: []byte(last)}); err != nil {
		return outcome{refused, err}
	}

	select {
	case <-ended:
		return outcome{answer: accepted}
	case <-ctx.Done():
		return outcome{unknown, fmt.Errorf("the session does not receive its own publish: %w", ctx.Err())}
	}
}

// topicTreePath is the request of the console's page "Topic tree".
const topicTreePath = "mqtt/topics/%2F?seconds=45"

// openTopicTree keeps the topic tree open until the run ends, and returns once it has subscribed.
func (r *run) openTopicTree(s *step) outcome {
	opened := make(chan error, 1)
	var once sync.Once
	open := func(err error) { once.Do(func() { opened <- err }) }
	api := r.node(s.node).API()

	first := r.keepDoing(s, func() {
		resp, err := api.Open(http.MethodGet, topicTreePath, nil)
		if err != nil {
			open(err)
			return // the node restarts
		}
		defer resp.Body.Close()
		defer context.AfterFunc(r.ctx, func() { _ = resp.Body.Close() })()

		lines := bufio.NewReader(resp.Body)
		line, err := lines.ReadString('\n')
		if resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %d: %s", resp.StatusCode, line)
		}
		open(err)
		_, _ = io.Copy(io.Discard, lines)
	})
	if first {
		r.topicTree = failure(refused, <-opened)
	}
	return r.topicTree
}
