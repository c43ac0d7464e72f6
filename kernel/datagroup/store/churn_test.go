package store

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// churn creates, changes and drops its own topics and share groups during a history. It
// logs several commands, usually including a flush, in one entry, and checks that the
// entry is atomic across a crash.
type churn struct {
	h        *history
	topics   int // topics created so far; numbers the next one
	groups   int
	revision uint64
	now      churnState // confirmed state
	then     churnState // state once the in-flight entry is applied
	entry    []<-chan fsm.CommandResult
	ids      map[string]uint64 // by name; IDs are never reused
	names    map[string]string // inverse of ids
}

// churnState maps topic numbers to topics. It prints in sorted order.
type churnState map[int]churnTopic

type churnTopic struct {
	parts     int
	retention kernel.Retention
	groups    map[string]bool // owner flag by group name
}

const (
	churnMark = 200 // last byte of churn's topic IDs
	churnMost = 6   // maximum number of topics
)

func newChurn(h *history) *churn {
	return &churn{h: h, now: churnState{}, ids: map[string]uint64{}, names: map[string]string{}}
}

func churnID(n int) kernel.TopicID { return kernel.TopicID{0: byte(n >> 8), 1: byte(n), 15: churnMark} }

func (s churnState) clone() churnState {
	c := maps.Clone(s)
	for n, t := range c {
		t.groups = maps.Clone(t.groups)
		c[n] = t
	}
	return c
}

// act proposes one entry and runs until it is applied or power is lost.
func (c *churn) act() {
	h := c.h
	if h.g.prop.running == 0 {
		c.command(fsm.BarrierCommand()) // the next commands are batched while this one is in flight
	}
	c.then, c.entry = c.now.clone(), nil
	n := 2 + h.rng.Intn(5)
	flushAt := h.rng.Intn(n + 2) // n or more means no flush
	for i := range n {
		if i == flushAt {
			c.entry = append(c.entry, c.command(fsm.FlushCommand()))
		}
		if body := c.draw(); body != nil {
			c.entry = append(c.entry, c.command(body))
		}
	}

	if h.quiet() {
		c.resolve()
	}
}

func (c *churn) command(body []byte) <-chan fsm.CommandResult {
	ch, err := c.h.g.prop.command(body)
	if err != nil {
		c.h.failf("churn: %v", err)
	}
	return ch
}

// draw returns a random command and applies it to c.then. It returns nil if it issued a
// publish or KV write instead.
func (c *churn) draw() []byte {
	h := c.h
	c.revision++
	switch h.rng.Intn(10) {
	case 0:
		h.model.put()
		return nil
	case 1:
		h.model.publish()
		return nil
	case 2, 3, 4:
		if len(c.then) < churnMost {
			return c.create()
		}
	}

	topics := slices.Sorted(maps.Keys(c.then))
	if len(topics) == 0 {
		return c.create()
	}
	n := topics[h.rng.Intn(len(topics))]
	switch h.rng.Intn(6) {
	case 0:
		delete(c.then, n)
		return fsm.DropTopicCommand(churnID(n), c.revision)
	case 1:
		t := c.then[n]
		t.retention = kernel.Retention{Age: time.Duration(1+h.rng.Intn(100)) * time.Hour}
		c.then[n] = t
		return fsm.SetRetentionCommand(churnID(n), t.retention, c.revision)
	case 2, 3:
		if body := c.changeGroup(n); body != nil {
			return body
		}
	}

	c.groups++
	name, owner := fmt.Sprint("g", c.groups), h.rng.Intn(2) == 0
	c.then[n].groups[name] = owner
	return fsm.CreateShareGroupCommand(ShareGroupSpec{
		Topic:     churnID(n),
		Address:   kernel.ShareGroupAddress{Tenant: "/", Group: name},
		Owner:     owner,
		FromStart: true,
	}, c.revision)
}

func (c *churn) create() []byte {
	c.topics++
	t := churnTopic{parts: 1 + c.h.rng.Intn(2), retention: kernel.RetainDay, groups: map[string]bool{}}
	c.then[c.topics] = t
	specs := make([]PartitionSpec, t.parts)
	for i := range specs {
		specs[i] = PartitionSpec{Index: int32(i), Retention: t.retention}
	}
	return fsm.CreatePartitionsCommand(churnID(c.topics), specs, c.revision)
}

// changeGroup changes or drops a group whose ID is known.
func (c *churn) changeGroup(n int) []byte {
	groups := c.then[n].groups
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		id, ok := c.ids[c.groupName(churnID(n), name)]
		switch {
		case !ok:
		case c.h.rng.Intn(2) == 0:
			delete(groups, name)
			return fsm.DropShareGroupCommand(ShareGroupID(id), c.revision)
		default:
			groups[name] = !groups[name]
			return fsm.SetOwnerCommand(ShareGroupID(id), groups[name])
		}
	}
	return nil
}

func (c *churn) groupName(id kernel.TopicID, name string) string {
	return fmt.Sprintf("group %v/%s", id, name)
}

// resolve consumes the results of the in-flight entry, if available.
func (c *churn) resolve() {
	if c.then == nil {
		return
	}
	for _, ch := range c.entry {
		select {
		case res := <-ch:
			if res.Err != nil {
				c.h.failf("churn: %v", res.Err)
			}
		default:
			return // the next check determines the outcome
		}
	}

	c.now = c.then
	c.then = nil
	c.entry = nil
}

// check verifies that the FSM has the state from before or after the in-flight entry.
func (c *churn) check() {
	got := churnState{}
	for _, t := range c.h.g.Topics() {
		id, groups := t.ID, c.h.g.ShareGroupsOf(t.ID)
		for _, p := range t.Partitions {
			c.identify("partition", fmt.Sprintf("partition %v/%d", id, p.Index), uint64(p.ID))
		}
		for _, g := range groups {
			c.identify("group", c.groupName(id, g.Spec.Address.Group), uint64(g.ID))
		}
		if id[15] != churnMark {
			continue
		}
		ct := churnTopic{parts: len(t.Partitions), groups: map[string]bool{}}
		for _, p := range t.Partitions {
			ct.retention = p.Retention
		}
		for _, g := range groups {
			ct.groups[g.Spec.Address.Group] = g.Spec.Owner
			if n := len(c.h.g.shareGroup(g.ID).windows); n != len(t.Partitions) {
				c.h.failf("churn: group %d has %d windows, want %d (one per partition)", g.ID, n, len(t.Partitions))
			}
		}
		got[int(id[0])<<8|int(id[1])] = ct
	}

	is := fmt.Sprint(got)
	switch {
	case is == fmt.Sprint(c.now):
	case c.then != nil && is == fmt.Sprint(c.then):
		c.now = c.then
	default:
		c.h.failf("churn: state = %s, want %v or %v", is, c.now, c.then)
	}
	c.then, c.entry = nil, nil
}

// identify records an object's ID and checks that it is stable and unique.
func (c *churn) identify(kind, name string, id uint64) {
	packetID := fmt.Sprint(kind, id)
	if old, ok := c.ids[name]; ok && old != id {
		c.h.failf("ID of %s changed from %d to %d", name, old, id)
	}
	if old, ok := c.names[packetID]; ok && old != name {
		c.h.failf("%s ID %d of %s was reused for %s", kind, id, old, name)
	}
	c.ids[name], c.names[packetID] = id, name
}
