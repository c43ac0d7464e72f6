package broker_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// A node reports a queue or exchange only once every node with a lease has it, also while its declaration
// is in progress.
func TestPassiveDeclareWaitsForOtherNodes(t *testing.T) {
	_, _, peers := brokertest.ThreePeers(t)
	declaring := brokertest.Connect(t, peers[0].Broker)
	asking := brokertest.Connect(t, peers[1].Broker)

	check := func(name string, declare func(context.Context) error, find func() error) {
		t.Helper()
		before := peers[1].Controller.State().Revision()
		ctx := brokertest.Soon(t)
		declared := make(chan error, 1)
		go func() { declared <- declare(ctx) }()
		err := find()
		for kernel.CodeOf(err) == kernel.CodeNotFound && ctx.Err() == nil {
			err = find()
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

	for i := range 20 {
		queue := fmt.Sprint("queue", i)
		check(queue, func(ctx context.Context) error {
			_, err := declaring.DeclareQueue(ctx, topology.QueueSpec{Name: queue, Durable: true})
			return err
		}, func() error {
			_, err := asking.Queue(queue)
			return err
		})

		exchange := fmt.Sprint("exchange", i)
		check(exchange, func(ctx context.Context) error {
			return declaring.DeclareExchange(ctx, kernel.Exchange{Name: exchange, Type: kernel.Direct, Durable: true})
		}, func() error {
			_, err := asking.Exchange(exchange)
			return err
		})
	}
}
