package main

import (
	"fmt"
	"slices"
	"strings"
)

// part is a benchmark of integration/system/bench, or a run of integration/system/bench/scale, with its flags.
type part struct {
	name      string
	benchmark string // without the prefix Benchmark; empty for scale
	needs     []*need
	args      []string
	mounts    bool    // it runs in a mount namespace, so that its mounts end with it
	scenario  string  // of scale
	trial     string  // further flags that make a trial small
	minutes   float64 // that three runs take on two idle cores; 0 for a part that is not on the page
}

func (p part) onPage() bool { return p.minutes > 0 }

const oneAtATime = "One confirm at a time"

// parts lists the parts in the order in which they run.
var parts = []part{
	{name: "stack", minutes: 5, benchmark: "Stack", needs: []*need{mosquitto, rabbitMQ, kafka, bridge}, trial: "-devices 100"},
	{name: "stack-variants", minutes: 4.5, benchmark: "StackVariants", trial: "-devices 100"},
	{name: "rates", minutes: 4.7, benchmark: "Peers", needs: []*need{mosquitto, rabbitMQ}},
	{name: "patterns", minutes: 2, benchmark: "Patterns", needs: []*need{rabbitMQ}, args: []string{"-sync-delay", "2ms"}},
	{name: "stomp", minutes: 0.7, benchmark: "STOMP", needs: []*need{rabbitMQ}},
	{name: "web-stomp", minutes: 3, benchmark: "STOMPSubscribers", needs: []*need{rabbitMQ}, trial: "-subscribers 100"},
	{name: "sizes", minutes: 6, benchmark: "Sweep", needs: []*need{rabbitMQ}},
	{
		name:      "kafka",
		minutes:   4.5,
		benchmark: "Kafka",
		needs:     []*need{kafka, kafkaTools},
		trial:     "-warmup 0s -seconds 0.1",
		args:      []string{"-only", "^Produce,|(franz-go|Share consume|latency), 100 B"},
	},
	{
		name:      "kafka-replay",
		minutes:   3,
		benchmark: "Kafka",
		needs:     []*need{kafka, kafkaTools},
		trial:     "-warmup 0s -seconds 0.1",
		args:      []string{"-only", "^Consume(,| single)"},
	},
	{
		name:      "kafka-variants",
		minutes:   1.5,
		benchmark: "Kafka",
		needs: []*need{kafka,
			kafkaTools},
		trial: "-warmup 0s -seconds 0.1",
		args:  []string{"-only", "default buffer, 100 B|over TLS, 1 KiB"},
	},
	{name: "cluster", minutes: 1.7, benchmark: "PeerClusters", needs: []*need{rabbitMQ}, args: []string{"-only", "^AMQP"}},
	{
		name:      "kafka-cluster",
		minutes:   4,
		benchmark: "KafkaCluster",
		needs: []*need{kafka,
			kafkaTools},
		trial: "-warmup 0s -seconds 0.05",
		args:  []string{"-only", "^Produce,|^Consume, 1 KiB|latency, 100 B", "-seconds", "1"},
	},
	{name: "bytes", minutes: 6, benchmark: "Bytes.*", needs: []*need{superuser, rabbitMQ, kafka}, args: []string{"-seconds", "3"}},
	{name: "standby", minutes: 3, benchmark: "Standby", needs: []*need{superuser}},
	{name: "nodes", minutes: 3, benchmark: "Nodes"},
	{name: "syncs", minutes: 2, benchmark: "Syncs", needs: []*need{rabbitMQ}, args: []string{"-sync-delay", "40ms"}},
	{
		name:      "slow-disk",
		minutes:   0.6,
		benchmark: "PeerClusters",
		needs:     []*need{rabbitMQ},
		args:      []string{"-only", oneAtATime, "-seconds", "3", "-sync-delay", "2ms"},
	},
	{
		name:      "journal",
		minutes:   0.6,
		benchmark: "PeerClusters",
		needs:     []*need{superuser, rabbitMQ},
		mounts:    true,
		args:      []string{"-only", oneAtATime, "-seconds", "3", "-journal"},
	},
	{
		name:     "sessions",
		minutes:  1.2,
		scenario: "fleet",
		needs:    []*need{mosquitto},
		trial:    "-devices 300",
		args:     []string{"-devices", "20000", "-phases", "queue,restart,reconnect"},
	},
	{
		name:      "devices",
		minutes:   3,
		benchmark: "Devices",
		needs:     []*need{mosquitto},
		trial:     "-devices 100",
		args:      []string{"-devices", "3000"},
	},
	{name: "uploads", minutes: 0.3, scenario: "storms", needs: []*need{mosquitto}, args: []string{"-only-uploads"}},
	{name: "shovels", minutes: 2, benchmark: "Shovels", trial: "-shovel-readings 10000"},
	{
		name:      "failures",
		minutes:   8,
		benchmark: "FailedNode",
		needs:     []*need{superuser, rabbitMQ},
		args:      []string{"-only", "^(kill -9|Hang)$"},
	},
	{
		name:      "distant",
		minutes:   6.5,
		benchmark: "DistantNodes",
		needs:     []*need{superuser, rabbitMQ},
		args:      []string{"-only", "Confirm through|failover"},
	},
	{
		name:      "features",
		minutes:   6,
		benchmark: "Features",
		needs:     []*need{superuser, rabbitMQ, mosquitto, mosquittoClients},
		trial:     "-scale 0.1",
	},

	{
		name:      "fast-devices",
		benchmark: "Stack",
		needs:     []*need{mosquitto, rabbitMQ, kafka, bridge},
		args:      []string{"-devices", "100", "-low-rate-only"},
	},
	{name: "memory", benchmark: "PeakMemory"},
	{name: "replay", benchmark: "Replay"},
	{name: "repair", benchmark: "Repair", trial: "-repair-messages 10000"},
	{name: "http", benchmark: "HTTP.*"},
	{name: "perftest", benchmark: "PerfTest", needs: []*need{rabbitMQ, perfTest}},
	{name: "consuming", benchmark: "Consuming", trial: "-backlog 20000"},
	{name: "restarts", benchmark: "RollingRestart", needs: []*need{rabbitMQ}, trial: "-backlog 20000"},
	{name: "commits", benchmark: "Commits", args: []string{"-sync-delay", "2ms"}},
	{name: "growth", benchmark: "Growth"},
	{name: "six-nodes", benchmark: "SixNodes"},
	{name: "idle-cluster", benchmark: "IdleCluster"},
	{name: "non-durable", benchmark: "NonDurableBacklog"},
	{name: "scale"},
}

// selectParts returns the parts in a list of names. An empty list selects those of the page.
func selectParts(list string) (chosen []part, err error) {
	switch list {
	case "":
		return slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return !p.onPage() }), nil
	case "none":
		return nil, nil
	}

	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no part %q; the parts are %s", name, strings.Join(names, ", "))
		}
		chosen = append(chosen, parts[i])
	}
	return chosen, nil
}
