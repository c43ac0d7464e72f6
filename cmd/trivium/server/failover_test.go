package server

import (
	"context"
	"net"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
)

// TestReattachedPerEpoch checks that a node reports its connections as reattached
// only for the current leader epoch. A node without connections always does.
func TestReattachedPerEpoch(t *testing.T) {
	b, err := broker.Open(broker.Config{DataDir: t.TempDir(), Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	d := &gateway{Edge: edge.New(edge.Config{Counters: b.Counters, Logger: zerolog.Nop()})}
	defer func() {
		d.Close()
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	if !d.reattached(1) {
		t.Error("node without connections: got reattached = false, want true")
	}
	d.Set(edge.Local(b))
	d.epoch.Store(2)
	id := kernel.Identity{User: "guest", Tenant: kernel.DefaultTenant}
	c, err := d.Connect(id, kernel.ConnectionInfo{Protocol: "test", Remote: &net.TCPAddr{}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if d.reattached(1) || !d.reattached(2) || d.reattached(3) {
		t.Errorf("reattached in epochs 1, 2, 3: got %t, %t, %t; want false, true, false", d.reattached(1), d.reattached(2), d.reattached(3))
	}
}

// TestPollUntil checks that polling stops when the condition holds or the context is canceled.
func TestPollUntil(t *testing.T) {
	asked := 0
	pollUntil(t.Context(), func() bool { asked++; return asked == 3 })
	ctx, cancel := context.WithCancel(t.Context())
	pollUntil(ctx, func() bool { cancel(); return false })
	if asked != 3 {
		t.Errorf("condition was polled %d times, want 3", asked)
	}
}
