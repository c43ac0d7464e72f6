package bench

import (
	"flag"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var roundTrip = flag.Duration("round-trip", 30*time.Millisecond, "round-trip time between the nodes of BenchmarkDistantNodes")

// BenchmarkDistantNodes measures confirms on three nodes with delayed links, beside three RabbitMQ nodes or
// the build that -baseline names. Clients use the node that leads all queues, without a delay. It needs root.
func BenchmarkDistantNodes(b *testing.B) {
	pair := [2]target{distantTrivium(b, results.Trivium, "")}
	if *baseline != "" {
		pair[1] = distantTrivium(b, results.Baseline, *baseline)
	} else {
		pair[1] = distantRabbitMQ(b)
	}

	for _, row := range []struct {
		title, args string
		busy        bool
	}{
		{"One confirm at a time, alone", "--outstanding 1 --batch 1", false},
		{"One confirm at a time, beside 500 msg/s to another queue", "--outstanding 1 --batch 1", true},
		{"One confirm at a time from each of 20 publishers", "--outstanding 1 --batch 1 --publishers 20", false},
		{"1,000 unconfirmed, batched writes", "--outstanding 1000", false},
	} {
		if !selected(b, row.title) {
			continue
		}
		alternate(len(pair), func(i int) {
			var other errgroup.Group
			if row.busy {
				other.Go(func() error {
					_, err := pair[i].tryRun(b, "amqp-confirm", distantArguments("--name other --rate 500")...)
					return err
				})
			}

			result, err := pair[i].tryRun(b, "amqp-confirm", distantArguments(row.args)...)
			harness.Must(b, other.Wait())
			harness.Must(b, err)
			recordLoad(b, row.title, pair[i].name, result)
		})
	}
}

func distantArguments(args string) []string {
	return append(strings.Fields(args), duration(5), "--user", harness.ClusterUser, "--password", harness.ClusterPassword)
}

func distantTrivium(b *testing.B, name, binary string) target {
	c := harness.StartCluster(b, harness.ClusterConfig{Nodes: 3, Network: true, DataGroups: 1, Binary: binary})
	harness.Must(b, c.WaitHealthy(clusterTimeout))
	harness.Must(b, c.Nodes[0].Lead())
	delayLinks(c.Net)
	<-time.After(5 * time.Second) // the leader measures the round trip with the heartbeats of this period

	t := nodeTarget(c.Nodes[0])
	t.name = name
	return t
}

// distantRabbitMQ returns the first node, which leads the queues that its clients declare.
func distantRabbitMQ(b *testing.B) target {
	if *rabbitMQ == "" {
		b.Fatal("-rabbitmq does not name an installation")
	}
	c := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 3, Network: true})
	wait.AtLeast(wait.Within(b, recoveryLimit), "RabbitMQ has three nodes and a leader", 0, c.MetadataLeader)
	delayLinks(c.Net)
	return target{name: results.RabbitMQ, Addresses: c.Nodes[0].Addresses, Process: &c.Nodes[0].Process}
}

func delayLinks(network *harness.Network) {
	for host := 1; host <= 3; host++ {
		network.Both(host, host%3+1, harness.Link{Delay: *roundTrip / 2})
	}
}
