package bench

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/harness"
)

const clusterTimeout = 2 * time.Minute

// BenchmarkFailover measures how long confirms pause when the leader of the data group that
// holds the MQTT sessions changes. It alternates between an empty cluster and one with 50,000
// durable subscriptions, and reports medians. Run it with -benchtime 9x.
func BenchmarkFailover(b *testing.B) {
	clusters := map[string]*harness.Cluster{}
	for _, name := range []string{"empty", "50k"} {
		c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Guest: true})
		harness.Must(b, c.WaitHealthy(clusterTimeout))
		_, ch := c.Nodes[0].DialAMQP(b)
		_, err := ch.QueueDeclare("probe", true, false, false, false, amqp.Table{"x-data-group": int32(harness.HomeGroup)})
		harness.Must(b, err)
		clusters[name] = c
	}
	begin := time.Now()
	subscribe(b, clusters["50k"], 5000, 10)
	b.Logf("50,000 subscriptions took %v", time.Since(begin))

	pauses := map[string][]float64{}
	for b.Loop() {
		for name, c := range clusters {
			pauses["planned-"+name] = append(pauses["planned-"+name], failoverPause(b, c, false).Seconds())
			pauses["killed-"+name] = append(pauses["killed-"+name], failoverPause(b, c, true).Seconds())
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, list := range pauses {
		slices.Sort(list)
		b.Logf("%s: %.2f s", name, list)
		b.ReportMetric(list[len(list)/2], "s/"+name)
	}
}

// subscribe leaves offline sessions with filters that no other session has.
func subscribe(b *testing.B, c *harness.Cluster, sessions, filters int) {
	var clients errgroup.Group
	clients.SetLimit(32)
	for i := range sessions {
		clients.Go(func() error {
			client, _, err := c.Nodes[i%len(c.Nodes)].OpenMQTT(fmt.Sprint("device", i), func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
			if err != nil {
				return err
			}
			defer client.Disconnect(1000)
			list := map[string]byte{}
			for f := range filters {
				list[fmt.Sprintf("device/%d/%d", i, f)] = 1
			}
			token := client.SubscribeMultiple(list, nil)
			token.Wait()
			if token.Error() != nil {
				return token.Error()
			}
			for filter, code := range token.(*mqtt.SubscribeToken).Result() {
				if code != 1 {
					return fmt.Errorf("subscribe to %s: got code %#x, want 1", filter, code)
				}
			}
			return nil
		})
	}
	harness.Must(b, clients.Wait())
}

// failoverPause moves or kills the home group's leader, and returns the longest time without a
// confirm for a publisher on another node.
func failoverPause(b *testing.B, c *harness.Cluster, kill bool) (longest time.Duration) {
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	leader, err := c.Leader(clusterTimeout)
	harness.Must(b, err)
	next, other := c.Nodes[leader.ID%3], c.Nodes[(leader.ID+1)%3]
	conn, ch := other.DialAMQP(b)
	defer conn.Close()
	harness.Must(b, ch.Confirm(false))

	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var publisher errgroup.Group
	publisher.Go(func() error {
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for last, confirmed := time.Now(), false; !confirmed || ctx.Err() == nil; <-tick.C {
			confirm, err := ch.PublishWithDeferredConfirm("", "probe", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent})
			if err != nil {
				return err
			}
			confirmed = confirm.Wait()
			if confirmed {
				longest, last = max(longest, time.Since(last)), time.Now()
			}
		}
		return nil
	})
	if kill {
		leader.Kill()
	} else {
		harness.Must(b, next.LeadGroup(harness.HomeGroup))
	}
	_, err = c.NextLeader(leader, clusterTimeout)
	harness.Must(b, err)
	time.AfterFunc(2*time.Second, stop) // the new leader's background work counts too
	harness.Must(b, publisher.Wait())
	if kill {
		harness.Must(b, leader.Run())
	}
	return longest
}

// BenchmarkSixNodes publishes to and consumes from one queue in each of six data groups, through
// a node that does not lead the group, as most clients of a large cluster do.
// It reports the largest share of the bytes written to disk and of the CPU time
// that one node has, and the cluster's CPU time per message.
func BenchmarkSixNodes(b *testing.B) {
	const nodes = 6
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: nodes, Guest: true})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	cpu, stored := make([]float64, nodes), make([]float64, nodes)
	var messages atomic.Int64
	for i, n := range c.Nodes {
		// Nodes that declare at the same time may choose the same group.
		harness.Must(b, n.Put(fmt.Sprint("/api/policies/%2F/q", i), fmt.Sprintf(`{"pattern":"^q%d$","definition":{"data-group":%d}}`, i, i+1)))
		cpu[i], stored[i] = -n.CPU().Seconds(), -float64(n.WrittenBytes())
	}
	for b.Loop() {
		var clients errgroup.Group
		for i := range nodes {
			leader, err := c.GroupLeader(uint32(i+1), clusterTimeout)
			harness.Must(b, err)
			n := c.Nodes[leader.ID%nodes]
			clients.Go(func() error {
				result, err := nodeTarget(n).tryRun(b, "amqp-confirm", "--name", fmt.Sprint("q", i), "--duration", "10s")
				if err != nil || result.Confirmed == 0 || result.Lost > 0 {
					return fmt.Errorf("load on node %d: %v: %+v", n.ID, err, result)
				}
				messages.Add(int64(result.Confirmed))
				return nil
			})
		}
		harness.Must(b, clients.Wait())
	}
	for i, n := range c.Nodes {
		cpu[i] += n.CPU().Seconds()
		stored[i] += float64(n.WrittenBytes())
	}
	const replicas = 3
	b.Logf("CPU seconds %.1f, bytes %.0f", cpu, stored)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(100*slices.Max(cpu)/sum(cpu), "max-%cpu")
	b.ReportMetric(100*slices.Max(stored)/(sum(stored)/replicas), "max-%data")
	b.ReportMetric(1e6*sum(cpu)/float64(messages.Load()), "cpu-µs/msg")
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}
