package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/storage/record"
)

// backlogAcrossFailover fills a queue on three nodes, kills its leader, and drains it. Large Kafka
// batches and a consumer without a client library keep the cost of the clients low.
func backlogAcrossFailover(o *options) error { return withCluster(o, failOverBacklog) }

func failOverBacklog(o *options, nodes []*node) error {
	conn, ch, err := openAMQP(nodes[0])
	if err != nil {
		return err
	}
	if err := errors.Join(declare(ch, "backlog"), conn.Close()); err != nil {
		return err
	}
	profiled := nodes[0].startProfile("fill")
	rate, err := produceNumbers(nodes[0], "backlog", o.messages)
	if err = errors.Join(err, profiled()); err != nil {
		return err
	}
	report("history: filling a queue on three nodes", "%d messages, %.0f/s", o.messages, rate)
	for i, n := range nodes {
		n.phase(fmt.Sprintf("history: node %d, filling", i+1))
	}

	leader, _ := queueState(nodes[0], "backlog")
	if leader == 0 {
		return errors.New("the queue has no leader")
	}
	survivor, begin := nodes[leader%len(nodes)], time.Now()
	var next, messages int
	nodes[leader-1].stop(syscall.SIGKILL)
	err = await("a new leader", func() bool {
		next, messages = queueState(survivor, "backlog")
		return next != 0 && next != leader && messages > 0
	})
	if err != nil {
		return err
	}
	if messages != o.messages {
		return fmt.Errorf("the queue has %d messages after the failover, want %d", messages, o.messages)
	}
	report("history: failover", "%.2f s", time.Since(begin).Seconds())

	profiled = nodes[next-1].startProfile("drain")
	rate, err = consumeNumbers(nodes[next-1], "backlog", o.messages)
	if err = errors.Join(err, profiled()); err != nil {
		return err
	}
	report("history: draining", "all in order, %.0f/s, load %s", rate, loadAverage())
	err = await("an empty queue", func() bool {
		leader, messages := queueState(survivor, "backlog")
		return leader != 0 && messages == 0
	})
	for i, n := range nodes {
		if i+1 != leader {
			n.phase(fmt.Sprintf("history: node %d, draining", i+1))
		}
	}
	return err
}

// numberSize is the size in bytes of a message that holds its own position in the queue.
const numberSize = 8

// produceNumbers writes the numbers below count to a topic. It encodes the batches itself, because a
// client's cost per record would exceed that of the brokers.
func produceNumbers(n *node, topic string, count int) (rate float64, err error) {
	const perBatch = 15_000 // about 256 KiB
	c, err := kgo.NewClient(kgo.SeedBrokers(n.Kafka))
	if err != nil {
		return 0, err
	}
	defer c.Close()

	p, begin := batchProducer{client: c, topic: topic}, time.Now()
	var batch record.Builder
	r := record.Record{Value: make([]byte, numberSize)}
	for next := 0; next < count; {
		batch.Reset()
		r.Timestamp = time.Now().UnixMilli()
		for end := min(next+perBatch, count); next < end; next++ {
			binary.BigEndian.PutUint64(r.Value, uint64(next))
			batch.Append(&r)
		}

		err := p.produce(batch.Bytes())
		for deadline := time.Now().Add(time.Minute); errors.Is(err, kerr.NotLeaderForPartition) && time.Now().Before(deadline); {
			time.Sleep(100 * time.Millisecond)
			err = p.produce(batch.Bytes())
		}
		if err != nil {
			return 0, fmt.Errorf("the batch before message %d: %w", next, err)
		}
	}
	return float64(count) / time.Since(begin).Seconds(), nil
}

// batchProducer sends encoded batches to the first partition of a topic.
type batchProducer struct {
	client *kgo.Client
	topic  string
	id     kadm.TopicID
	leader *kgo.Broker // nil while it is unknown
}

func (p *batchProducer) produce(batch []byte) error {
	ctx := context.Background()
	if p.leader == nil {
		metadata, err := kadm.NewClient(p.client).Metadata(ctx, p.topic)
		if err != nil {
			return err
		}
		topic := metadata.Topics[p.topic]
		partition, ok := topic.Partitions[0]
		if !ok || partition.Leader < 0 {
			return kerr.NotLeaderForPartition
		}
		p.id, p.leader = topic.ID, p.client.Broker(int(partition.Leader))
	}

	request := kmsg.NewPtrProduceRequest()
	request.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      p.topic,
		TopicID:    p.id,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
	}}
	response, err := request.RequestWith(ctx, p.leader)
	if err == nil {
		err = kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		p.leader = nil
	}
	return err
}

// consumeNumbers receives and acknowledges the numbers below count over AMQP, and checks their order.
func consumeNumbers(n *node, queue string, count int) (rate float64, err error) {
	const frameMax, prefetch, ackEvery = 128 << 10, 20_000, 2000
	conn, err := net.Dial("tcp", n.AMQP)
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	out := []byte(wire.ProtocolHeader)
	out = wire.AppendMethod(out, 0, &wire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00guest\x00guest", Locale: "en_US"})
	out = wire.AppendMethod(out, 0, &wire.ConnectionTuneOk{ChannelMax: 1, FrameMax: frameMax})
	out = wire.AppendMethod(out, 0, &wire.ConnectionOpen{VirtualHost: "/"})
	out = wire.AppendMethod(out, 1, &wire.ChannelOpen{})
	out = wire.AppendMethod(out, 1, &wire.BasicQos{PrefetchCount: prefetch})
	out = wire.AppendMethod(out, 1, &wire.BasicConsume{Queue: queue})
	send := func(b []byte) error {
		_, err := conn.Write(b)
		return errors.Join(err, conn.SetDeadline(time.Now().Add(2*time.Minute)))
	}
	if err := send(out); err != nil {
		return 0, err
	}

	frames, begin := wire.NewFrameReader(conn, frameMax), time.Now()
	for next := 0; next < count; {
		frame, err := frames.Next()
		if err != nil {
			return 0, fmt.Errorf("after %d messages: %w", next, err)
		}
		if frame.Type != wire.FrameBody {
			continue
		}
		if len(frame.Payload) != numberSize || binary.BigEndian.Uint64(frame.Payload) != uint64(next) {
			return 0, fmt.Errorf("got the message %x, want number %d", frame.Payload, next)
		}

		next++
		if next%ackEvery == 0 || next == count {
			if err := send(wire.AppendMethod(out[:0], 1, &wire.BasicAck{DeliveryTag: uint64(next), Multiple: true})); err != nil {
				return 0, err
			}
		}
	}

	rate = float64(count) / time.Since(begin).Seconds()
	if err := send(wire.AppendMethod(out[:0], 0, &wire.ConnectionClose{})); err != nil {
		return 0, err
	}
	_, err = frames.Next()
	return rate, err
}

// queueState returns the number of a queue's leader, from 1, and its depth. Both are 0 after an error.
func queueState(n *node, queue string) (leader, messages int) {
	var state struct {
		Leader   string `json:"leader"`
		Messages int    `json:"messages"`
	}
	body, err := n.api().Try("GET", "/api/queues/%2F/"+queue, nil)
	if err != nil || json.Unmarshal([]byte(body), &state) != nil {
		return 0, 0
	}
	leader, _ = strconv.Atoi(strings.TrimPrefix(state.Leader, "trivium@")) // 0 while there is none
	return leader, state.Messages
}
