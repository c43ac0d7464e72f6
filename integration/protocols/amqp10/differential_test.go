package amqp10

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var (
	rabbitMQ  = flag.String("rabbitmq", "", "conda environment from which to start RabbitMQ")
	running   = flag.String("running", "", "AMQP address of a running RabbitMQ to use instead")
	firstSeed = flag.Uint64("first", 1, "first seed")
	seeds     = flag.Uint64("seeds", 50, "number of sequences")
)

// The peer is RabbitMQ 4.2.5, whereas Trivium follows 4.3 in the points below. The sequences avoid them, and quorum_test.go
// checks them.
//
//   - After a release, 4.2.5 counts it in x-delivery-count, and Trivium in x-acquired-count. The annotations of a
//     redelivery are therefore not compared.
//   - A quorum queue of 4.2.5 has two priorities. Each message has priority 4 or none, which both brokers treat alike.
//   - 4.2.5 sends neither rabbitmq:active nor the details of a rejection. No queue has a single active consumer or a limit.
//   - 4.2.5 ignores x-opt-delivery-time, which no message or outcome has.
func TestSequencesMatchRabbitMQ(t *testing.T) {
	peer := harness.Addresses{AMQP: *running}
	if *rabbitMQ != "" {
		peer = harness.StartRabbitMQ(t, *rabbitMQ)
	}
	if peer.AMQP == "" {
		t.Skip("needs RabbitMQ; run make test-differential")
	}

	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			queue := harness.Name("sequence")
			ours, theirs := newSequence(t, shared, queue, seed), newSequence(t, peer, queue, seed)
			for step := range 40 {
				if got, expected := ours.step(), theirs.step(); got != expected {
					t.Fatalf("step %d:\n got %s\nwant %s", step, got, expected)
				}
			}
		})
	}
}

// sequence is a series of random operations on one broker. Two with the same seed make the same choices for
// as long as their results are equal.
type sequence struct {
	*client
	random *rand.Rand
	old    *amqp091.Channel
	queue  string // bound to the exchange of the same name with the key "bound"
	depth  uint64
	serial int
}

func newSequence(t *testing.T, at harness.Addresses, queue string, seed uint64) *sequence {
	s := &sequence{client: dialWithManagement(t, at), random: rand.New(rand.NewPCG(seed, 0)), queue: queue}
	_, s.old = at.DialAMQP(t)
	harness.Must(t, s.old.Confirm(false))

	arguments := map[string]any{"x-queue-type": oneOf(s, "classic", "quorum")}
	s.expect(201, "PUT", queueAddress(s.queue), map[string]any{"durable": true, "arguments": arguments})
	s.expect(204, "PUT", "/exchanges/"+s.queue, map[string]any{"type": oneOf(s, "direct", "topic"), "durable": true})
	s.expect(204, "POST", "/bindings", map[string]any{
		"source":            s.queue,
		"destination_queue": s.queue,
		"binding_key":       "bound",
		"arguments":         map[string]any{},
	})
	return s
}

// dialWithManagement returns a client whose management link has credit. go-amqp grants credit in the
// background, and RabbitMQ ends the session if the first request arrives before it.
func dialWithManagement(t *testing.T, at harness.Addresses) *client {
	for {
		c := dial(t, at)
		_, err := c.tryManage("GET", queueAddress("missing"), nil)
		if err == nil || !strings.Contains(err.Error(), "management link from RabbitMQ") {
			harness.Must(t, err)
			return c
		}
	}
}

func oneOf[T any](s *sequence, values ...T) T { return values[s.random.IntN(len(values))] }

// step runs one operation and describes its result.
func (s *sequence) step() string {
	operations := []func() string{s.publishNew, s.publishNew, s.publishOld, s.attachToNothing, s.request}
	if s.depth > 0 {
		operations = append(operations, s.receiveNew, s.receiveNew, s.receiveOld, s.receiveOld)
	}

	result := oneOf(s, operations...)()
	wait.Equal(s.t, "ready messages after "+result, s.depth, func() uint64 { return s.ready(s.queue) })
	return result
}

func (s *sequence) publishNew() string {
	s.serial++
	p := &amqp.MessageProperties{
		MessageID:     oneOf[any](s, nil, "id", uint64(7), amqp.UUID{1}),
		CorrelationID: oneOf[any](s, nil, "request", uint64(8)),
		Subject:       oneOf(s, nil, new("subject")),
		ReplyTo:       oneOf(s, nil, new("/queues/replies")),
		ContentType:   oneOf(s, nil, new("text/plain")),
		CreationTime:  oneOf(s, nil, &created),
		GroupID:       oneOf(s, nil, new("group")),
		UserID:        oneOf(s, nil, []byte("guest")),
	}

	m := &amqp.Message{
		Header:      &amqp.MessageHeader{Durable: s.random.IntN(2) == 0, Priority: 4, TTL: oneOf(s, 0, time.Hour)},
		Annotations: oneOf(s, nil, amqp.Annotations{"x-mine": "a"}),
		Properties:  p,
		ApplicationProperties: oneOf(s, nil, map[string]any{"text": "t", "flag": true},
			map[string]any{"long": int64(-1), "double": 1.5}),
		Data: [][]byte{fmt.Append(nil, s.serial)},
	}

	address := oneOf(s, queueAddress(s.queue), "/exchanges/"+s.queue+"/bound", "/exchanges/"+s.queue+"/other")
	if s.random.IntN(3) == 0 {
		p.To, address = new(oneOf(s, address, "/queues/missing")), ""
	}
	link := s.sender(address)
	defer link.Close(soon(s.t))

	outcome := s.send(link, m)
	if outcome == "accepted" {
		s.depth++
	}
	return fmt.Sprintf("send to %q: %s", address, outcome)
}

func (s *sequence) publishOld() string {
	s.serial++
	s.depth++
	harness.PublishConfirmed(s.t, s.old, s.queue, "bound", amqp091.Publishing{
		Body: fmt.Append(nil, s.serial),
		DeliveryMode: oneOf[uint8](s, 1,
			2),
		MessageId:     oneOf(s, "", "id"),
		CorrelationId: oneOf(s, "", "request"),
		ReplyTo:       oneOf(s, "", "replies"),
		ContentType: oneOf(s, "",
			"text/plain"),
		Type:       oneOf(s, "", "kind"),
		AppId:      oneOf(s, "", "app"),
		Timestamp:  oneOf(s, time.Time{}, created),
		Expiration: oneOf(s, "", "3600000"),
		Headers: oneOf(s, nil, amqp091.Table{"text": "t", "x-mine": "a"}, amqp091.Table{
			"long":  int64(1),
			"table": amqp091.Table{"a": "b"},
		}),
	})
	return "publish over 0-9-1"
}

// receiveNew may release the message first. It does so only if no other is ready, because RabbitMQ's
// quorum queues requeue at the back.
func (s *sequence) receiveNew() string {
	r := s.receiver(queueAddress(s.queue), &amqp.ReceiverOptions{Credit: -1})
	defer r.Close(soon(s.t))
	harness.Must(s.t, r.IssueCredit(1))
	m := s.receive(r)

	result := describeNew(m)
	if s.depth == 1 && s.random.IntN(2) == 0 {
		harness.Must(s.t, r.ReleaseMessage(soon(s.t), m))
		harness.Must(s.t, r.IssueCredit(1))
		m = s.receive(r)
		result += fmt.Sprintf("; after a release: %s, first-acquirer %v", m.GetData(), m.Header.FirstAcquirer)
	}

	s.depth--
	if s.random.IntN(2) == 0 {
		harness.Must(s.t, r.RejectMessage(soon(s.t), m, nil))
	} else {
		harness.Must(s.t, r.AcceptMessage(soon(s.t), m))
	}
	return result
}

func describeNew(m *amqp.Message) string {
	p := cmp.Or(m.Properties, &amqp.MessageProperties{})
	var created int64
	if p.CreationTime != nil {
		created = p.CreationTime.Unix()
	}
	return fmt.Sprintf("receive %s: durable %v, ttl %v, first-acquirer %v, annotations %v, application %v, properties %v",
		m.GetData(),
		m.Header.Durable, m.Header.TTL, m.Header.FirstAcquirer, m.Annotations, m.ApplicationProperties,
		[]any{
			p.MessageID, p.CorrelationID, textOf(p.To), textOf(p.Subject), textOf(p.ReplyTo),
			textOf(p.ContentType), textOf(p.GroupID), p.UserID, created,
		})
}

func textOf(text *string) string { return *cmp.Or(text, new("none")) }

func (s *sequence) receiveOld() string {
	d, ok, err := s.old.Get(s.queue, true)
	harness.Must(s.t, err)
	s.depth--
	return fmt.Sprintf("get %v %s: %q, mode %d, headers %v", ok, d.Body,
		[]string{
			d.Exchange, d.RoutingKey, d.MessageId, d.CorrelationId, d.ReplyTo, d.ContentType,
			d.AppId, d.UserId, d.Type, d.Expiration, d.Timestamp.UTC().String(),
		},
		d.DeliveryMode, d.Headers)
}

// attachToNothing uses a session of its own, because RabbitMQ ends the session for some refusals.
func (s *sequence) attachToNothing() string {
	session, err := s.conn.NewSession(soon(s.t), nil)
	harness.Must(s.t, err)
	defer session.Close(soon(s.t))

	address := oneOf(s, "/queues/missing", "/exchanges/missing", "")
	if address == "" {
		_, err = session.NewReceiver(soon(s.t), "/queues/missing", nil)
	} else {
		_, err = session.NewSender(soon(s.t), address, nil)
	}
	return fmt.Sprintf("attach to %q: %s", address, condition(err))
}

func (s *sequence) request() string {
	type request struct {
		method, path string
		body         any
	}

	purge := request{"DELETE", queueAddress(s.queue) + "/messages", nil}
	r := oneOf(s, purge, request{"GET", "/queues/missing", nil}, request{"GET", queueAddress(s.queue), nil},
		request{"PUT", queueAddress(s.queue), map[string]any{"durable": true, "auto_delete": true}},
		request{
			"PUT",
			"/exchanges/" + s.queue,
			map[string]any{"type": "fanout", "durable": true},
		}, request{"DELETE", "/exchanges/missing", nil})

	status, body := s.manage(r.method, r.path, r.body)
	if r.path == purge.path {
		s.depth = 0
	}
	fields, _ := body.(map[string]any)
	return fmt.Sprint(r.method, " ", r.path, ": ", status, fields["message_count"], fields["type"], fields["durable"])
}
