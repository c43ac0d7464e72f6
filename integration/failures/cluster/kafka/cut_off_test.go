package kafka

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The producers are connected only to the leader, and are idle while it is cut off from the other nodes. They can still
// reach it afterwards, but must find the new leader.
func TestKafkaProducersLeaveANodeThatIsCutOff(t *testing.T) {
	clustertest.RequireNemeses(t)
	harness.NeedPython(t, "confluent_kafka")
	const topic = "readings"
	k := clustertest.StartKafkaNodes(t, harness.ClusterConfig{Nodes: 3, Network: true, DataGroups: 1})
	_, err := k.Admin.CreateTopic(k.Context, 1, 3, nil, topic)
	harness.Must(t, err)
	leader, others := k.Cluster.Nodes[0], k.Cluster.Nodes[1:]
	wait.NoError(wait.Within(t, clustertest.RecoveryTimeout), "the first node leads", leader.Lead)

	franz := k.Client([]*harness.Node{leader}, kgo.DefaultProduceTopic(topic))
	producers := map[string]func() error{
		"librdkafka": startLibrdkafkaProducer(t, leader, topic),
		"franz-go": func() error {
			ctx, cancel := context.WithTimeout(t.Context(), clustertest.RecoveryTimeout)
			defer cancel()
			return franz.ProduceSync(ctx, kgo.StringRecord("x")).FirstErr()
		},
	}
	produceWithEach := func(when string) {
		for name, produce := range producers {
			if err := produce(); err != nil {
				t.Errorf("a record of %s %s: got %v, want it stored", name, when, err)
			}
		}
	}
	produceWithEach("before the cut")

	for _, peer := range others {
		k.Cluster.Net.Both(leader.ID, peer.ID, harness.Link{Cut: true})
	}
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "the former leader refuses logins", func() bool {
		method, _ := clustertest.LogIn(t, leader)
		return method != clustertest.ConnectionTune
	})

	produceWithEach("during the cut")
}

// startLibrdkafkaProducer returns a function that produces one record and waits for the outcome.
func startLibrdkafkaProducer(t *testing.T, bootstrap *harness.Node, topic string) func() error {
	cmd := harness.ClientCommand(t.Context(), t, harness.Python, "confluent_lines.py", bootstrap.Kafka,
		harness.ClusterUser, harness.ClusterPassword, topic)
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	harness.Must(t, errors.Join(inputErr, outputErr, cmd.Start()))
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context kills it

	outcomes := bufio.NewReader(output)
	return func() error {
		if _, err := fmt.Fprintln(input, "x"); err != nil {
			return err
		}
		outcome, err := outcomes.ReadString('\n')
		if err == nil && outcome != "stored\n" {
			return errors.New(outcome)
		}
		return err
	}
}
