//go:build unported

package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// TestCoordinator checks that groups are spread evenly over the nodes, and that only a
// node's own groups move when it joins or leaves.
func TestCoordinator(t *testing.T) {
	nodes := []CoordinatorEpoch{{"1-aaaa", 1}, {"2-bbbb", 2}, {"3-cccc", 3}}
	count, moved := map[CoordinatorEpoch]int{}, 0
	const groups = 3000
	for i := range groups {
		name := fmt.Sprint("group-", i)
		at := Coordinator(nodes, "/", name)
		count[at]++
		now := Coordinator([]CoordinatorEpoch{nodes[0], nodes[2]}, "/", name)
		if at != nodes[1] && now != at {
			t.Fatalf("%s moved from %v to %v although both nodes are present", name, at, now)
		}
		if now != at {
			moved++
		}
		if Coordinator([]CoordinatorEpoch{nodes[2], nodes[0], nodes[1]}, "/", name) != at {
			t.Fatal("the result depends on the order of the nodes")
		}
	}
	for _, n := range nodes {
		if count[n] < groups/4 || count[n] > groups*5/12 {
			t.Errorf("%v has %d of %d", n, count[n], groups)
		}
	}
	if moved != count[nodes[1]] {
		t.Errorf("%d groups moved, want %d", moved, count[nodes[1]])
	}
}

// TestCoordinatorEpochs checks that a node keeps its coordinator epoch while it stays in
// the set, and gets a new one when it returns or after a failover.
func TestCoordinatorEpochs(t *testing.T) {
	var o coordinatorSet
	for _, step := range []struct {
		nodes []string
		want  []CoordinatorEpoch
	}{
		{[]string{"a", "b"}, []CoordinatorEpoch{{"a", 1}, {"b", 2}}}, {[]string{"b"}, []CoordinatorEpoch{{"b", 2}}},
		{[]string{"a", "b", "c"}, []CoordinatorEpoch{{"a", 3}, {"b", 2}, {"c", 4}}}, {[]string{"a", "b", "c"}, []CoordinatorEpoch{{"a", 3}, {"b", 2}, {"c", 4}}},
	} {
		if o.last, o.list = o.next(step.nodes); !slices.Equal(o.list, step.want) {
			t.Errorf("%v: %v, want %v", step.nodes, o.list, step.want)
		}
	}

	n, b := serveNode(t)
	self := n.ID()
	ask := func(b *Broker, want ...CoordinatorEpoch) {
		t.Helper()
		if got, err := b.Coordinators(soon(t), "kafka"); err != nil || !slices.Equal(got.Nodes, want) {
			t.Errorf("%v %v, want %v", got, err, want)
		}
	}
	ask(b, CoordinatorEpoch{self, 0}) // the only coordinator from the start
	must(t, b.durable.Put(soon(t), []placement.KV{{Key: tenureKey("kafka"), Value: appendTenures(nil, 9, []CoordinatorEpoch{{"gone", 9}, {self, 7}})}}))
	b = serveAgain(t, n)
	ask(b, CoordinatorEpoch{self, 7})
	b = serveAgain(t, n)
	ask(b, CoordinatorEpoch{self, 7})
	c := connect(t, b)
	c.about.Protocol = "kafka"
	must(t, c.Coordinates(soon(t), CoordinatorEpoch{self, 7}, "g"))
	for _, by := range []CoordinatorEpoch{{self, 6}, {"gone", 9}, {}} {
		wantCode(t, c.Coordinates(soon(t), by, "g"), kernel.CodeFenced)
	}
	must(t, b.durable.Put(soon(t), []placement.KV{{Key: tenureKey("kafka"), Value: []byte{99}}}))
	b = serveAgain(t, n)
	if _, err := b.Coordinators(soon(t), "kafka"); err == nil {
		t.Error("an unknown version was accepted")
	}
}

// Coordinates returns CodeFenced unless the node coordinates the consumer group in that
// epoch.
func (c *Conn) Coordinates(ctx context.Context, by CoordinatorEpoch, group string) error {
	_, err := c.b.coordinates(ctx, FencingToken{c.about.Protocol, by}, c.tenant.name, group)
	return err
}
