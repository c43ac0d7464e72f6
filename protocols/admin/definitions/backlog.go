package definitions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// A busy shovel or route always has messages on their way. So it has a backlog only if it fails to move, within some
// time, the messages that it had at the start of that time.
const (
	compareWait = 2 * time.Second  // time to catch up before a comparison spares the object
	deleteWait  = 30 * time.Second // time to catch up before the deletion is refused
	backlogPoll = 20 * time.Millisecond
	// transitTime is the time allowed for messages that are routed but have not arrived, which no count includes.
	transitTime = time.Second
)

// pollUntil reports whether done has returned true within wait. It calls done at least once.
func pollUntil(ctx context.Context, wait time.Duration, done func() bool) bool {
	deadline := time.Now().Add(wait)
	for !done() {
		if !time.Now().Before(deadline) || !kernel.Sleep(ctx, backlogPoll) {
			return false
		}
	}
	return true
}

// backlogOf returns the backlog of a shovel or route after at most wait, or -1 if that is unknown. It is 0 for other objects.
func (c *Changes) backlogOf(ctx context.Context, o *object, wait time.Duration) int64 {
	switch v := o.value.(type) {
	case *Route:
		route := v.Parse()
		if g, ok := c.b.Status.ShareGroup(route.Address()); ok {
			return c.groupBacklog(ctx, g, wait)
		}
	case *parameterEntry:
		spec, ok := c.b.Shovels.Get(o.vhost, o.name)
		if !ok || spec.Result != nil {
			return 0
		}
		if spec.Stopped {
			wait = 0
		}
		if spec.Source.Remote() {
			return c.remoteBacklog(ctx, spec, wait)
		}

		source := c.b.Shovels.SourceQueue(spec)
		if g, ok := c.b.Status.Queue(source.Tenant, source.Name); ok {
			return c.groupBacklog(ctx, g, wait)
		}
	}
	return 0
}

// remoteSourceOf returns the source of a shovel that reads from another broker, and nil for any other object.
func (c *Changes) remoteSourceOf(o *object) *shovel.Endpoint {
	if spec, ok := c.b.Shovels.Get(o.vhost, o.name); o.kind == shovelKind && ok && spec.Source.Remote() {
		return &spec.Source
	}
	return nil
}

func (c *Changes) groupBacklog(ctx context.Context, g status.ShareGroup, wait time.Duration) (backlog int64) {
	ends := map[int32]int64{} // by partition, when it was first measured
	pollUntil(ctx, wait, func() bool {
		groups := []status.ShareGroup{g}
		c.b.Status.MeasureShareGroups(ctx, groups, &statuspb.Detail{Progress: true})
		measured := &groups[0]
		if measured.Stats == nil {
			backlog = -1
			return false
		}

		backlog = 0
		for _, p := range measured.Stats.Progress {
			if _, known := ends[p.Partition]; !known {
				ends[p.Partition] = p.End
			}
			if p.Floor < ends[p.Partition] {
				backlog = measured.Count(statuspb.Ready) + measured.Count(statuspb.Unacked) + measured.Count(statuspb.Delayed)
			}
		}
		return backlog == 0
	})
	return backlog
}

func (c *Changes) remoteBacklog(ctx context.Context, spec *shovel.Spec, wait time.Duration) int64 {
	describe := func() shovel.Status { return c.b.Shovels.Describe(ctx, []*shovel.Spec{spec})[0] }

	// Only a running shovel knows what waits at another broker, and over MQTT only once it has nearly caught up.
	var first shovel.Status
	pollUntil(ctx, wait, func() bool {
		first = describe()
		return first.Lag >= 0 || first.State != shovel.Running || !spec.Source.CollectsRemotely()
	})

	// A queue or topic there keeps its messages without the shovel, whereas a subscription is abandoned.
	if spec.Source.CollectsRemotely() && (first.Lag < 0 || first.State != shovel.Running) {
		return first.Lag
	}

	hasCaughtUp := func() bool {
		now := describe()
		hasMovedLag := now.Moved+now.Filtered >= first.Moved+first.Filtered+uint64(first.Lag)
		return now.Lag == 0 || (hasMovedLag && spec.Source.Protocol != shovel.MQTT) // MQTT's lag is a lower bound
	}
	if first.Lag <= 0 || pollUntil(ctx, wait, hasCaughtUp) {
		return 0
	}
	return first.Lag
}

// awaitNewShovels waits until the new shovels collect, and the earlier messages have reached those that they may replace.
func (c *Changes) awaitNewShovels(ctx context.Context) {
	var specs []*shovel.Spec
	for _, s := range c.plan.shovels {
		if spec, ok := c.b.Shovels.Get(s.vhost, s.object.Name); ok && spec.Source.CollectsRemotely() {
			specs = append(specs, spec)
		}
	}

	pollUntil(ctx, deleteWait, func() bool {
		return !slices.ContainsFunc(c.b.Shovels.States(ctx, specs), func(s shovel.Status) bool { return s.State == shovel.Starting })
	})
	kernel.Sleep(ctx, transitTime)
}

func describeBacklog(backlog int64) string {
	switch {
	case backlog > 0:
		return fmt.Sprintf("it has a backlog (messages: %d)", backlog)
	case backlog < 0:
		return "its backlog is unknown"
	}
	return ""
}
