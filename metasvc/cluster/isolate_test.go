package cluster

import (
	"context"
	"slices"
	"testing"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

func TestIsolateWaitsForASettledGroup(t *testing.T) {
	slowtest.Skip(t)
	all := startThreeNodes(t)

	first := all[0]
	topic := kernel.Topic{
		ID:         kernel.TopicID{1},
		Tenant:     kernel.DefaultTenant,
		Name:       "t",
		Partitions: 1,
		Location:   kernel.Location{Group: placedGroup},
	}

	until(t, "the topic is created", func() bool {
		_, _ = first.catalog.Do(t.Context(), catalog.PutTenant{
			Tenant: kernel.Tenant{Name: kernel.DefaultTenant},
		}, catalog.PutTopic{Topic: topic})
		_, created := first.catalog.State().TopicByID(topic.ID)
		return created
	})

	// The replacement of node 3 cannot be promoted, which keeps the group unsettled.
	incomplete := newDir("4")
	incomplete.lacks.Store(true)
	fourth, err := start(t, incomplete, "", first.address())
	if err != nil {
		t.Fatal(err)
	}

	until(t, "node 4 has joined", fourth.node.joinDone)
	removed := make(chan error, 1)
	go func() { removed <- all[1].remove("3", false) }()
	until(t, "node 4 is a learner", func() bool { return slices.Contains(first.node.Status().Groups[1].Learners, "4") })

	ctx, cancel := context.WithCancel(t.Context())
	isolated := make(chan error, 1)
	go func() {
		_, err := first.node.Isolate(ctx, topic.ID)
		isolated <- err
	}()

	hasBegun := func() bool {
		_, pending := first.catalog.State().PendingSplit(placedGroup)
		return pending
	}

	wakeup.Sleep(ctx, 3*operatePause)
	if hasBegun() || len(isolated) > 0 {
		t.Fatalf("with a learner: split begun = %v, Isolate returned = %v; want neither", hasBegun(), len(isolated) > 0)
	}

	incomplete.lacks.Store(false)
	until(t, "the split begins", hasBegun)
	cancel() // no member carries out splits
	<-isolated
	<-removed
}
