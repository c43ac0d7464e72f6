package problem

import (
	"context"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/metasvc/version"
)

// waitingRules says what a cluster lacks until it has reached a cluster version. Each text is a clause that follows
// "Until then:".
var waitingRules = map[version.Number][]string{
	version.V2: {
		"a replica whose disk is full of deleted messages may need free space to catch up",
		"a backup can lack messages that move between data groups",
		"a period cannot be replayed, and a dead letter loses its MQTT topic and its record key",
		"a quorum queue discards a message at its default delivery limit, unless a target takes its dead letter",
		"waiting dead letters are dropped when their queue loses its dead-letter exchange",
		"an expired message of a queue with order by key is dropped if the target of its dead letter is full",
		"Kafka consumers get x-deduplication-id under that name, so a message with a copy of it may be dropped",
	},
	version.V3: {
		"a transactional Kafka producer can fail in a partition to which it has not written for a day",
		"the retention time of a Kafka commit is ignored, and a max.poll.interval.ms above 24 hours is lowered at a failover",
		"an MQTT publisher that restarts and reuses the packet ID of an unfinished QoS 2 publish loses its new message",
		"a deletion with a discard limit can be refused while messages keep arriving, although they are within the limit",
		"messages are not compressed in the log or between nodes, and consumers do not read their own node's replica",
	},
}

// ofUpgrade warns while the cluster version is below this program's, because some safe defaults then do not apply.
func (s *Service) ofUpgrade(context.Context) []Problem {
	versions := s.broker.Node.Versions()
	if versions.Current >= version.Latest || s.broker.Ready() != nil { // the catalog of a node that is not ready may be out of date
		return nil
	}

	p := Problem{
		Kind:     NotFinalized,
		Severity: Warning,
		Title:    "The upgrade is not finalized",
		Message: fmt.Sprintf("The cluster has version %d, and some rules of this program need version %d.",
			versions.Current, version.Latest),
		Advice: "When you no longer need to roll back, run `trivium cluster finalize`.",
	}
	if versions.Available <= versions.Current {
		p.Advice = "Upgrade the nodes that `trivium cluster version` lists with an older release. " + p.Advice
	}

	var lacking []string
	for v := versions.Current + 1; v <= version.Latest; v++ {
		lacking = append(lacking, waitingRules[v]...)
	}
	if len(lacking) > 0 {
		p.Message += " Until then: " + strings.Join(lacking, "; ") + "."
	}
	return []Problem{p}
}
