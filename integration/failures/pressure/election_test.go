package pressure

import (
	"path/filepath"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// All disks are low, and one has too little space for the KV store. That node becomes the leader after another leader has
// committed a KV write.
func TestConsumersContinueWhenANodeWithoutKVSpaceIsElected(t *testing.T) {
	slow.Skip(t)
	for name, storesSession := range map[string]bool{"after a leader change": false, "after a new session": true} {
		t.Run(name, func(t *testing.T) {
			const jobs = 100
			config := harness.ClusterConfig{Nodes: 3, Guest: true, DataGroups: 1, Args: []string{"--disk-low", "192MiB"}}
			for range config.Nodes {
				config.Dirs = append(config.Dirs, filepath.Join(smallVolume(t, "400m"), "data"))
			}
			c := harness.StartCluster(t, config)
			harness.Must(t, c.WaitHealthy(3*harness.Timeout))
			full, second, third := c.Nodes[0], c.Nodes[1], c.Nodes[2]
			elect := func(n *harness.Node) {
				wait.For(wait.Within(t, 3*harness.Timeout), "the leader change", func() bool { return n.LeadGroup(1) == nil })
			}

			p := newProducer(t, second.Addresses)
			deliveries := declareJobs(t, newProducer(t, second.Addresses))
			for range jobs {
				harness.PublishConfirmed(t, p.ch, "", "jobs", amqp.Publishing{Body: []byte("job")})
			}
			t.Cleanup(second.Kill) // a consumer without a leader would delay the end of a failed test

			fill(t, filepath.Dir(full.Dir), 40<<20)
			fill(t, filepath.Dir(second.Dir), 150<<20)
			fill(t, filepath.Dir(third.Dir), 150<<20)
			wait.For(t, "the alarm", func() bool { return second.HasAlarm(t) })
			elect(third)
			elect(second)
			drain(t, deliveries, jobs/4)
			if storesSession {
				wiretest.Open(t, second.MQTT, wiretest.ConnectRequest{Version: wire.V311, ClientID: "device"})
				wait.Contains(t, "the write waits for space", "failed to write KV state", full.Output)
			}

			elect(full)

			drain(t, deliveries, jobs-jobs/4)
		})
	}
}
