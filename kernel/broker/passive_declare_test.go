package broker_test

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// A node reports a queue only once every node with a lease has it, also while its declaration is in progress.
func TestPassiveDeclareWaitsForOtherNodes(t *testing.T) {
	_, _, peers := brokertest.ThreePeers(t)
	declaring := brokertest.Connect(t, peers[0].Broker)
	asking := brokertest.Connect(t, peers[1].Broker)
	for i := range 20 {
		name := fmt.Sprint("q", i)
		before := peers[1].Controller.State().Revision()
		ctx := brokertest.Soon(t)
		declared := make(chan error, 1)
		go func() {
			_, err := declaring.DeclareQueue(ctx, topology.QueueSpec{Name: name, Durable: true})
			declared <- err
		}()
		_, err := asking.Queue(name)
		for kernel.CodeOf(err) == kernel.CodeNotFound && ctx.Err() == nil {
			_, err = asking.Queue(name)
		}
		if err != nil {
			t.Fatalf("passive declare of %s: %v", name, err)
		}
		if got := peers[1].Controller.Synced(); got <= before {
			t.Errorf("%s was reported when all nodes were known to have revision %d, want more than %d", name, got, before)
		}
		if err := <-declared; err != nil {
			t.Fatalf("declare %s: %v", name, err)
		}
	}
}
