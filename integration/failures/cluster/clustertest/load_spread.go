package clustertest

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/http"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
)

const (
	// spreadQueue is a queue with placement=spread. Each partition has a history of its own.
	spreadQueue           = "spread"
	spreadQueuePartitions = 6
)

// prepareSpread creates spreadQueue. It must precede start.
func (l *load) prepareSpread() {
	l.t.Helper()
	n := l.nodes()[0]
	n.API().Must(l.t, http.MethodPut, "/api/topics/%2F/"+spreadQueue,
		map[string]any{"partitions": spreadQueuePartitions, "placement": "spread"})
	c, err := DialAMQP(n)
	harness.Must(l.t, err)
	defer c.Close()
	_, err = c.Channel.QueueDeclare(spreadQueue, true, false, false, false, nil)
	harness.Must(l.t, err)

	for i := range spreadQueuePartitions {
		l.spread = append(l.spread, history.NewTopic(fmt.Sprint(spreadQueue, "/", i)))
	}
}

// spreadPartition returns the partition of spreadQueue to which a payload goes.
func spreadPartition(payload string) int32 {
	return int32(crc32.ChecksumIEEE([]byte(payload)) % spreadQueuePartitions)
}

// spreadHistory returns the history of a payload of spreadQueue.
func (l *load) spreadHistory(payload string) *history.Topic {
	return l.spread[spreadPartition(payload)]
}

// produceSpread is produceKafka for spreadQueue.
func (l *load) produceSpread(ctx context.Context, c *client) {
	l.produce(ctx, c, l.spreadHistory, kgo.DefaultProduceTopic(spreadQueue),
		kgo.RecordPartitioner(kgo.BasicConsistentPartitioner(func(string) func(*kgo.Record, int) int {
			return func(r *kgo.Record, _ int) int { return int(spreadPartition(string(r.Value))) }
		})))
}
