package cluster

import (
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
)

// startLeaseGaps returns the leader of two nodes, and a function that repeats a request while it resets the leader's
// connections. After each reset, the leader lacks its lease until its next heartbeat is answered.
func startLeaseGaps(t *testing.T) (leader *harness.Node, repeat func(request func())) {
	a := clustertest.NewIdleCluster(t, harness.ClusterConfig{
		Nodes:      1,
		Growing:    true,
		Guest:      true,
		DataGroups: 1,
		Args:       []string{"--cluster-heartbeat", "3s"}, // the gaps are long, and load causes no election
	})
	proxy, follower := link.Start(t), a.Cluster.AddStopped()
	proxy.ForwardTo(follower.Peers)
	follower.Args = []string{"--advertise", proxy.Address}
	harness.Must(t, follower.Run())
	a.WaitHealthy()
	leader = a.Cluster.Nodes[0]
	a.Lead(leader)

	return leader, func(request func()) {
		request()
		for range 5 {
			proxy.Cut(true)
			proxy.Repair()
			for begun := time.Now(); time.Since(begun) < 1500*time.Millisecond; {
				request()
			}
		}
	}
}

func TestUnroutableMandatoryPublishIsReturnedAfterAReset(t *testing.T) {
	leader, repeat := startLeaseGaps(t)
	filters := map[string]byte{}
	for i := range 200 { // so many that the nodes route by dev/+/cmd, and only the leader knows the exact filters
		filters[fmt.Sprintf("dev/%d/cmd", i)] = 1
	}
	device := leader.DialMQTT(t, "gateway", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
	harness.WaitToken(t, device.SubscribeMultiple(filters, nil))
	_, ch := leader.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	returns := ch.NotifyReturn(make(chan amqp.Return, 1))

	repeat(func() {
		confirm, err := ch.PublishWithDeferredConfirm(
			"amq.topic",
			"dev.999.cmd",
			true,
			false,
			amqp.Publishing{DeliveryMode: amqp.Persistent},
		)
		harness.Must(t, err)
		if acked := confirm.Wait(); !acked || len(returns) == 0 {
			t.Fatalf("got ack = %v after %d returns, want a return and then an ack", acked, len(returns))
		}
		<-returns
	})
}

func TestTxnOffsetCommitGetsNoErrorAfterAReset(t *testing.T) {
	leader, repeat := startLeaseGaps(t)
	_, ch := leader.DialAMQP(t)
	_, err := ch.QueueDeclare("orders", true, false, false, false, nil)
	harness.Must(t, err)
	client := leader.DialKafka(t, kgo.TransactionalID("billing"), kgo.TransactionTimeout(5*time.Minute))

	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "billing"
	req.Group = "billing"
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "orders", Partitions: make([]kmsg.TxnOffsetCommitRequestTopicPartition, 1)}}
	req.ProducerID, req.ProducerEpoch, err = client.ProducerID(t.Context())
	harness.Must(t, err)

	repeat(func() {
		resp, err := req.RequestWith(t.Context(), client.SeedBrokers()[0]) // the client itself would retry
		harness.Must(t, err)
		if err := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); err != nil {
			t.Fatalf("TxnOffsetCommit = %v, want no error", err)
		}
	})
}
