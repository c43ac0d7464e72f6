package faults

import (
	"encoding/binary"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	amqpwire "github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// A silent peer is detected after two AMQP heartbeats or 1.5 MQTT keep-alives. Its
// messages are redelivered and its will is published.
func TestHalfOpen(t *testing.T) {
	s := newFixture(t, 32<<20)
	_, ch := s.DialAMQP(t)

	must(t, ch.Confirm(false))
	harness.Declare(t, ch, "held")
	for i := range 10 {
		harness.PublishConfirmed(t, ch, "", "held", amqp.Publishing{Body: []byte(strconv.Itoa(i))})
	}
	watch := s.connected(wiretest.ConnectRequest{Version: wire.V5, ClientID: "watch", SessionExpiry: 60})
	watch.Subscribe(wire.Filter{Name: "wills", QoS: 1})

	began := time.Now()
	gone := s.rawOpen(1)
	gone.Send(1, &amqpwire.BasicConsume{Queue: "held"})
	amqptest.Want[amqpwire.BasicConsumeOk](gone)
	wait.Equal(t, "all to be held", 0, func() int { return s.count("held") })

	req := fresh(wire.V5)
	req.KeepAlive = 1
	req.Will = &wire.Will{Topic: "wills", Payload: []byte("gone"), QoS: 1}
	silent := s.connected(req)

	watch.WantMessages(true, "gone")
	if took := time.Since(began); took < 1400*time.Millisecond || took > 8*time.Second {
		t.Errorf("the will came after %v", took)
	}
	silent.WantEnd(wire.KeepAliveTimeout)

	deliveries, err := ch.Consume("held", "", false, false, false, false, nil)
	must(t, err)
	for i := range 10 {
		d := harness.Receive(t, deliveries)
		if string(d.Body) != strconv.Itoa(i) || !d.Redelivered {
			t.Fatalf("%q, redelivered %v; want %d", d.Body, d.Redelivered, i)
		}
		must(t, d.Ack(false))
	}

	if took := time.Since(began); took < 1500*time.Millisecond || took > 10*time.Second {
		t.Errorf("the messages came back after %v", took)
	}
	gone.WantClosed()
}

// Stalled readers use bounded memory and do not block others. They lose only QoS 0
// messages, which are counted.
func TestSlowReaders(t *testing.T) {
	const batches, each, size, readers = 100, 15, 64 << 10, 13 // 96 MB, each reader wants all of it
	const messages = batches * each
	s := newFixture(t, 640<<20, "--mqtt-subscriber-buffer", "1MiB") // answers to fetches alone may take 256 MiB
	end := s.log("long")
	var groups []*amqptest.Client
	for i := range readers { // a group each, without acknowledgement and without prefetch
		r := s.rawOpen(0)
		group := fmt.Sprintf("$share/g%d/long", i)
		r.Send(1, &amqpwire.QueueDeclare{Queue: group, Durable: true})
		amqptest.Want[amqpwire.QueueDeclareOk](r)
		r.Send(1, &amqpwire.BasicConsume{Queue: group, NoAck: true})
		amqptest.Want[amqpwire.BasicConsumeOk](r)
		groups = append(groups, r)
	}

	for range readers {
		d := s.connected(fresh(wire.V5))
		must(t, d.Conn.(*net.TCPConn).SetReadBuffer(4096))
		d.Subscribe(wire.Filter{Name: "long", QoS: 0})
	}

	p := s.producer()
	for i := range batches {
		values := make([]string, each)
		for j := range values {
			values[j] = string(binary.BigEndian.AppendUint64(nil, uint64(i*each+j))) + strings.Repeat("x", size)
		}
		if got := p.produce("long", -1, batch(values...)); got.ErrorCode != 0 {
			t.Fatalf("produce error code = %d, want 0", got.ErrorCode)
		}
	}

	if n := end(); n != messages {
		t.Errorf("log has %d records, want all that were produced", n)
	}

	for range readers { // fetches whose responses are never read
		c := s.producer()
		must(t, c.nc.(*net.TCPConn).SetReadBuffer(4096))
		for i := range 16 {
			c.send(fetch("long", int64(i*50)))
		}
	}

	if s.Discards(t)["slow_subscriber"] == 0 {
		t.Error("no QoS 0 message was counted as dropped")
	}

	last := make(chan error)
	for _, r := range groups { // all at once, from the beginning
		go func() { last <- readSequence(r, messages) }()
	}
	for range groups {
		must(t, <-last)
	}
}

// fetch is a request for 8 MiB from an offset.
func fetch(topic string, offset int64) []byte {
	req := kmsg.NewPtrFetchRequest()
	req.Version = 11
	req.MinBytes = 1
	req.MaxBytes = 8 << 20
	req.MaxWaitMillis = 100
	qt := kmsg.NewFetchRequestTopic()
	qt.Topic = topic
	qp := kmsg.NewFetchRequestTopicPartition()
	qp.FetchOffset = offset
	qp.PartitionMaxBytes = 8 << 20
	qp.CurrentLeaderEpoch = -1
	qt.Partitions = append(qt.Partitions, qp)
	req.Topics = append(req.Topics, qt)
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
}

// readSequence reads deliveries whose bodies begin with the numbers below n, in order.
func readSequence(r *amqptest.Client, n int) error {
	at, inBody := 0, false
	for at < n {
		fr, err := r.Frames.Next()
		if err != nil {
			return fmt.Errorf("after %d deliveries: %w", at, err)
		}
		switch {
		case fr.Type == amqpwire.FrameHeader:
			inBody = true
		case fr.Type == amqpwire.FrameBody && inBody:
			if got := binary.BigEndian.Uint64(fr.Payload); got != uint64(at) {
				return fmt.Errorf("delivery %d is number %d", at, got)
			}
			at, inBody = at+1, false
		}
	}
	return nil
}
