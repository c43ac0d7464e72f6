package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// roundTrips are the distances of BenchmarkDistantNodes: those of zones, of nearby regions, and of continents.
var roundTrips = []time.Duration{2 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond}

const distantQueue = "distant"

// distantCluster is three nodes of either broker, whose links to each other are delayed. Its clients have no delay.
type distantCluster struct {
	network   *harness.Network
	leader    target // leads the metadata and all queues
	followers []harness.Addresses
	victim    failingNode // the leader
	processes []*harness.Process
}

type distantRow struct {
	title   string
	measure func(*testing.B, *distantCluster) results.Figures
}

// distantRows are the rows of BenchmarkDistantNodes. The failover comes last, because it ends the leader.
var distantRows = []distantRow{
	{"Confirm through the leader", func(b *testing.B, c *distantCluster) results.Figures {
		return timeConfirms(b, c.leader.Addresses)
	}},
	{"Confirm through a follower", func(b *testing.B, c *distantCluster) results.Figures {
		return timeConfirms(b, c.followers[0])
	}},
	{"One confirm at a time, beside 500 msg/s to another queue", distantLoad("--outstanding 1 --batch 1", true)},
	{"One confirm at a time from each of 20 publishers", distantLoad("--outstanding 1 --batch 1 --publishers 20", false)},
	{"1,000 unconfirmed, batched writes", distantLoad("--outstanding 1000", false)},
	{"First failover", timeFailover},
}

// BenchmarkDistantNodes measures confirms and a failover on three nodes with delayed links, beside three RabbitMQ
// nodes or the build that -baseline names. It needs root.
//
// Each run has a new cluster in which no leader has moved, so no earlier failover has connected its followers.
func BenchmarkDistantNodes(b *testing.B) {
	type broker struct {
		name  string
		start func(*testing.B) *distantCluster
	}

	brokers := []broker{
		{results.Trivium, func(b *testing.B) *distantCluster { return distantTrivium(b, "") }},
		{results.RabbitMQ, func(b *testing.B) *distantCluster { return distantRabbitMQ(b, harness.RabbitMQConfig{}) }},
	}
	if *baseline != "" {
		brokers[1] = broker{results.Baseline, func(b *testing.B) *distantCluster { return distantTrivium(b, *baseline) }}
	}

	for _, roundTrip := range roundTrips {
		distance := fmt.Sprint(roundTrip.Milliseconds(), " ms")
		rows := slices.DeleteFunc(slices.Clone(distantRows), func(row distantRow) bool {
			return !selected(b, distance+": "+row.title)
		})
		if len(rows) == 0 {
			continue
		}

		alternate(len(brokers), func(i int) {
			isolate(b, distance+", "+brokers[i].name, func(b *testing.B) {
				c := brokers[i].start(b)
				c.prepare(b, roundTrip)

				for _, row := range rows {
					record(b, distance+": "+row.title, brokers[i].name, row.measure(b, c))
				}
			})
		})
	}
}

func distantTrivium(b *testing.B, binary string) *distantCluster {
	cluster := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Network: true, DataGroups: 1, STOMP: true, Binary: binary})
	harness.Must(b, cluster.WaitHealthy(clusterTimeout))
	first := cluster.Nodes[0]
	harness.Must(b, first.Lead()) // it has led since it began the cluster, and now stays the preferred leader

	return &distantCluster{
		network:   cluster.Net,
		leader:    nodeTarget(first),
		followers: []harness.Addresses{cluster.Nodes[1].Addresses, cluster.Nodes[2].Addresses},
		victim:    first,
		processes: []*harness.Process{&first.Process, &cluster.Nodes[1].Process, &cluster.Nodes[2].Process},
	}
}

// distantRabbitMQ starts RabbitMQ with the plugins that config names.
func distantRabbitMQ(b *testing.B, config harness.RabbitMQConfig) *distantCluster {
	if *rabbitMQ == "" {
		b.Fatal("-rabbitmq does not name an installation")
	}

	config.Prefix, config.Nodes, config.Network = *rabbitMQ, 3, true
	cluster := harness.StartRabbitMQCluster(b, config)
	index := -1
	wait.AtLeast(wait.Within(b, recoveryLimit), "RabbitMQ has three nodes and a leader", 0, func() int {
		index = cluster.MetadataLeader()
		return index
	})

	leader := cluster.Nodes[index] // it also leads the queues that its clients declare
	return &distantCluster{
		network:   cluster.Net,
		leader:    target{name: results.RabbitMQ, Addresses: leader.Addresses, Process: &leader.Process},
		followers: []harness.Addresses{cluster.Nodes[(index+1)%3].Addresses, cluster.Nodes[(index+2)%3].Addresses},
		victim:    leader,
		processes: []*harness.Process{&cluster.Nodes[0].Process, &cluster.Nodes[1].Process, &cluster.Nodes[2].Process},
	}
}

// prepare declares distantQueue on the leader, and delays the links.
func (c *distantCluster) prepare(b *testing.B, roundTrip time.Duration) {
	ch := confirmingChannel(b, c.leader.Addresses)
	_, err := ch.QueueDeclare(distantQueue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
	harness.Must(b, err)

	for host := 1; host <= 3; host++ {
		c.network.Both(host, host%3+1, harness.Link{Delay: roundTrip / 2})
	}
	<-time.After(5 * time.Second) // the leader measures the round trip with the heartbeats of this period
}

// confirmingChannel connects to a node as harness.ClusterUser, and returns a channel in confirm mode.
func confirmingChannel(b *testing.B, at harness.Addresses) *amqp.Channel {
	login := &amqp.PlainAuth{Username: harness.ClusterUser, Password: harness.ClusterPassword}
	conn, err := amqp.DialConfig("amqp://"+at.AMQP+"/", amqp.Config{SASL: []amqp.Authentication{login}})
	harness.Must(b, err)
	b.Cleanup(func() { _ = conn.Close() })

	ch, err := conn.Channel()
	harness.Must(b, err)
	harness.Must(b, ch.Confirm(false))
	return ch
}

// timeConfirms publishes one message at a time through a node, and returns the median time to a confirm.
func timeConfirms(b *testing.B, at harness.Addresses) results.Figures {
	const repetitions = 21

	ch := confirmingChannel(b, at)
	var milliseconds results.Runs
	for range repetitions {
		begin := time.Now()
		harness.PublishConfirmed(b, ch, "", distantQueue, persistent)
		milliseconds = append(milliseconds, 1000*time.Since(begin).Seconds())
	}
	return results.Figures{results.P50: milliseconds.Median()}
}

// timeFailover kills the leader. It returns the time from then until a client of each follower has a confirm for a
// message that it published after the kill.
func timeFailover(b *testing.B, c *distantCluster) results.Figures {
	var channels []*amqp.Channel
	for _, at := range c.followers {
		ch := confirmingChannel(b, at)
		harness.PublishConfirmed(b, ch, "", distantQueue, persistent)
		channels = append(channels, ch)
	}

	ctx, cancel := context.WithTimeout(b.Context(), waitLimit)
	defer cancel()
	begin := time.Now()
	c.victim.Kill()

	var clients errgroup.Group
	for _, ch := range channels {
		clients.Go(func() error { return publishUntilConfirmed(ctx, ch) })
	}
	err := clients.Wait()
	if errors.Is(err, context.DeadlineExceeded) {
		return results.Figures{results.LongestWait: waitLimit.Seconds()}
	}

	harness.Must(b, err)
	return results.Figures{results.LongestWait: time.Since(begin).Seconds()}
}

// publishUntilConfirmed publishes a message to distantQueue, and repeats it after each nack.
func publishUntilConfirmed(ctx context.Context, ch *amqp.Channel) error {
	for {
		confirmation, err := ch.PublishWithDeferredConfirm("", distantQueue, false, false, persistent)
		if err != nil {
			return err
		}

		confirmed, err := confirmation.WaitContext(ctx)
		if confirmed || err != nil {
			return err
		}
	}
}

// distantLoad returns a row that runs `trivium bench` on the leader. If busy is set, a second publisher sends 500
// messages a second to another queue.
func distantLoad(args string, busy bool) func(*testing.B, *distantCluster) results.Figures {
	return func(b *testing.B, c *distantCluster) results.Figures {
		var other errgroup.Group
		if busy {
			other.Go(func() error {
				_, err := c.leader.tryRun(b, "amqp-confirm", distantArguments("--name other --rate 500")...)
				return err
			})
		}

		r, err := c.leader.tryRun(b, "amqp-confirm", distantArguments(args)...)
		harness.Must(b, errors.Join(err, other.Wait()))
		if r.Lost > 0 {
			b.Fatalf("%s: got %d lost messages, want none", c.leader.name, r.Lost)
		}
		return results.Figures{results.Rate: r.Rate, results.P50: r.P50, results.P99: r.P99}
	}
}

func distantArguments(args string) []string {
	login := []string{"--user", harness.ClusterUser, "--password", harness.ClusterPassword}
	return slices.Concat(strings.Fields(args), login, []string{duration(5)})
}
