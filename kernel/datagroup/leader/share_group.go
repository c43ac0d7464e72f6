package leader

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// shareGroup is the leader's state for a share group in its store. It exists only for share groups that were used in
// this term or may become idle.
type shareGroup struct {
	id      store.ShareGroupID
	topic   kernel.TopicID
	addr    kernel.ShareGroupAddress
	created uint64
	dropped chan struct{} // closed when the store has dropped it

	// Statistics of a stream's readers. Replay of an ordinary queue is not counted.
	stream struct {
		consumers          atomic.Int64
		delivered, settled atomic.Uint64
	}

	// Leader.mu guards the rest.
	consumers map[*consumer]struct{}
	sessions  map[string]map[*consumer]struct{} // consumers by ConsumerOptions.Session
	processes map[kernel.ProcessID]int          // number of consumers by consumer.process, except 0
	suspended map[uint64]*consumer              // by JoinRequest.ID
	readers   map[*replayReader]struct{}
	active    int // consumers that neither pull nor have stopped
	idleState

	scheduledMark uint64 // see datagrouppb.Counts

	entering sync.RWMutex // see enterAndLog; taken before Leader.mu
	logging  sync.RWMutex // held while the holders are logged; taken after entering
}

func noQueue(addr kernel.ShareGroupAddress) error {
	name := metacache.QueueName(addr)
	return kernel.Errorf(kernel.CodeNotFound, "queue", name, "no queue '%s' in vhost '%s'", name, addr.Tenant)
}

// find returns the stored form of a share group that existed at a catalog revision.
func (l *Leader) find(ctx context.Context, topic kernel.TopicID, name string, revision uint64) (store.ShareGroupInfo, error) {
	if err := l.Sync(ctx, topic, revision); err != nil {
		return store.ShareGroupInfo{}, err
	}
	info, ok := l.store.ShareGroupByName(topic, name)
	if t, exists := l.host.cfg.View.State().TopicByID(topic); !ok && exists && !t.StoredAt(l.location) {
		return info, rpc.ErrMoved
	}
	if !ok {
		return info, kernel.Errorf(kernel.CodeNotFound, "group", name, "the share group does not exist")
	}
	return info, nil
}

// lookUpGroup returns the leader's state of a share group that existed at a catalog revision. It waits for the leader
// lease. It does not wait for a deletion in progress.
func (l *Leader) lookUpGroup(ctx context.Context, topic kernel.TopicID, name string, revision uint64) (*shareGroup, error) {
	info, err := l.find(ctx, topic, name, revision)
	if err == nil {
		err = l.AwaitLease(ctx)
	}
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.track(topic, name); g != nil && g.id == info.ID {
		return g, nil
	}
	return nil, noQueue(info.Spec.Address)
}

// leasePoll is how often a request checks whether a lapsed lease was renewed.
const leasePoll = 5 * time.Millisecond

// HasLease reports whether the term continues and no other node can have been elected.
func (l *Leader) HasLease() bool { return l.host.hasLease(l.store) && l.ctx.Err() == nil }

// AwaitLease waits until this node is certainly the only leader. A leader that was replaced without noticing, for
// example during a slow fsync, would otherwise admit a second exclusive consumer. A healthy leader lacks its lease
// for a moment after its connections were reset. The error is rpc.ErrNotLeader, once ctx or the term has ended.
func (l *Leader) AwaitLease(ctx context.Context) error {
	for !l.HasLease() {
		select {
		case <-time.After(leasePoll):
		case <-ctx.Done():
			return rpc.ErrNotLeader
		case <-l.ctx.Done():
			return rpc.ErrNotLeader
		}
	}
	return nil
}

// track returns the state of a share group, or nil if the store does not have it. l.mu is held.
func (l *Leader) track(topic kernel.TopicID, name string) *shareGroup {
	info, ok := l.store.ShareGroupByName(topic, name)
	if !ok {
		return nil
	}

	g := l.groups[info.ID]
	if g == nil {
		g = &shareGroup{id: info.ID, topic: topic, addr: info.Spec.Address, created: info.Revision, dropped: make(chan struct{})}
		now := l.host.cfg.Now()
		g.marks = info.Marks
		g.scheduledMark = rand.Uint64()
		g.lastUse = now
		g.joinBy = now.Add(l.host.cfg.RejoinWait)
		if info.Revision <= l.inherited || info.Marks&store.MarkConsumed != 0 {
			g.rejoinBy = l.rejoinBy
		}
		l.groups[g.id] = g
	}
	return g
}

// stored reports whether the store still has a share group.
func (l *Leader) stored(g *shareGroup) bool {
	info, ok := l.store.ShareGroupByName(g.topic, g.addr.Group)
	return ok && info.ID == g.id
}

// lock acquires l.mu at a time when nobody is deciding on the deletion of g. After an error l.mu
// is not held.
func (l *Leader) lock(ctx context.Context, g *shareGroup) error {
	for {
		l.mu.Lock()
		closing := g.closing
		if closing == nil {
			return nil
		}
		l.mu.Unlock()
		if err := l.await(ctx, closing, "the deletion of a queue"); err != nil {
			return err
		}
	}
}

// lockOpen acquires l.mu as lock does, but fails if g is closed. In that case it waits until g is deleted and then
// returns CodeNotFound, so that the caller can create the share group again.
func (l *Leader) lockOpen(ctx context.Context, g *shareGroup) error {
	if err := l.lock(ctx, g); err != nil || g.closedFor() == 0 {
		return err
	}
	l.mu.Unlock()
	if err := l.await(ctx, g.dropped, "the deletion of a queue"); err != nil {
		return err
	}
	return noQueue(g.addr)
}

// spec returns a share group and its topic in the view, or nil for both if it was deleted.
func (l *Leader) spec(g *shareGroup) (*kernel.Topic, *catalog.ShareGroup) {
	state := l.host.cfg.View.State()
	if spec, ok := state.ShareGroup(g.topic, g.addr.Group); ok && spec.Created == g.created {
		topic, _ := state.TopicByID(g.topic)
		return topic, spec
	}
	return nil, nil
}

// declaration returns the queue declaration of a share group, or nil.
func (l *Leader) declaration(g *shareGroup) *kernel.Queue {
	if topic, spec := l.spec(g); spec != nil {
		return metacache.Declaration(topic, spec)
	}
	return nil
}

func (l *Leader) queueType(g *shareGroup) kernel.QueueType {
	if q := l.declaration(g); q != nil {
		return q.Type
	}
	return kernel.Classic
}

// isStream reports whether g is a stream's own group.
func (l *Leader) isStream(g *shareGroup) bool {
	return g.addr.IsOwn() && l.queueType(g) == kernel.Stream
}

// count returns the exact counts of a share group. It waits for the store's shard.
func (l *Leader) count(g *shareGroup) *datagrouppb.Counts {
	// The records behind open transactions are counted first, so that a concurrent transaction marker cannot hide them
	// from both counts.
	waiting := l.store.BehindTransactions(g.topic)
	ready, held, consumers := l.store.Count(g.id)
	if l.isStream(g) { // the group's counts would miss the records that shared subscriptions acked
		ready, held = l.store.Length(g.topic), 0
	}
	return &datagrouppb.Counts{
		Ready:          ready + waiting,
		Held:           held,
		Consumers:      int32(int64(consumers) + g.stream.consumers.Load()),
		NeedsOneLeader: l.needsOneLeader(g),
	}
}

// ReplayStats returns the statistics of a stream's consumers in this term, which the store does
// not count.
func (l *Leader) ReplayStats(id store.ShareGroupID) (consumers int, delivered, settled uint64) {
	l.mu.Lock()
	g := l.groups[id]
	l.mu.Unlock()
	if g == nil {
		return 0, 0, 0
	}
	return int(g.stream.consumers.Load()), g.stream.delivered.Load(), g.stream.settled.Load()
}

// ConsumerInfo describes a consumer on any node.
type ConsumerInfo struct {
	Connection kernel.ConnectionID
	Channel    int
	Tag        string
	Pull       bool
	Activity   kernel.Activity
	Unacked    int
	Timeout    time.Duration // the consumer timeout, its own or its share group's; 0 if none
	// Replay is the position of a stream or replay consumer, which does not share the group's. It
	// is nil for other consumers.
	Replay []store.Progress
}

// Consumers lists the consumers of a share group in no particular order. It waits for the store's
// shard once for each.
func (l *Leader) Consumers(id store.ShareGroupID) (list []ConsumerInfo) {
	var consumers []*consumer
	var readers []*replayReader
	l.mu.Lock()
	if g := l.groups[id]; g != nil {
		for c := range g.consumers {
			consumers = append(consumers, c)
		}
		for r := range g.readers {
			readers = append(readers, r)
		}
	}
	l.mu.Unlock()

	for _, c := range consumers {
		o := &c.req.Options
		info := ConsumerInfo{
			Connection: c.req.Connection,
			Channel:    o.Channel,
			Tag:        o.Tag,
			Pull:       o.Pull,
			Activity:   c.Activity(),
			Unacked:    c.Unacked(),
			Timeout:    c.GroupTimeout(),
		}
		if o.Timeout > 0 {
			info.Timeout = o.Timeout
		}
		list = append(list, info)
	}

	for _, r := range readers {
		o := &r.req.Options
		list = append(list, ConsumerInfo{Connection: r.req.Connection, Channel: o.Channel, Tag: o.Tag, Replay: r.progress()})
	}
	return list
}

const (
	// ackWait bounds how long a planned transfer waits for the acks of deliveries in flight.
	ackWait = 50 * time.Millisecond
	ackPoll = 2 * time.Millisecond
)

// awaitAcks waits briefly until the share groups of fetching consumers have no records in flight,
// because those consumers cannot reclaim them.
func (l *Leader) awaitAcks(ctx context.Context) {
	var ids []store.ShareGroupID
	l.mu.Lock()
	for id, g := range l.groups {
		for c := range g.consumers {
			if c.req.Options.Fetches {
				ids = append(ids, id)
				break
			}
		}
	}
	l.mu.Unlock()

	for deadline := time.Now().Add(ackWait); len(ids) > 0 && ctx.Err() == nil && time.Now().Before(deadline); {
		if l.store.Counts(ids[0]).Held == 0 {
			ids = ids[1:]
		} else {
			time.Sleep(ackPoll)
		}
	}
}
