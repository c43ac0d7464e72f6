package coordinator

import "time"

// Member epochs with which a heartbeat leaves the group.
const (
	LeaveEpoch       = -1
	StaticLeaveEpoch = -2 // the member's partitions wait for it until its session expires
)

// ConsumerHeartbeat is a ConsumerGroupHeartbeat request. The coordinator takes ownership of its
// slices and does not modify them.
type ConsumerHeartbeat struct {
	Member, Instance     string
	Epoch                int32 // 0 joins the group
	ClientID, ClientHost string
	Session              time.Duration
	Rebalance            time.Duration // negative if unchanged
	Rack, Assignor       *string       // nil if unchanged
	Subscription         Subscription  // complete, even if unchanged
	// Topics is what Subscription resolves to for this member, sorted by name.
	Topics []Topic
	// Owned is what the member owns, or nil if it does not say.
	Owned []Partition
	// Full is set if the request has all fields, which a client sends after an error.
	Full bool
	// Lookup finds the topics of classic members if the group is converted.
	Lookup Lookup
}

// ConsumerState is the result of a ConsumerHeartbeat.
type ConsumerState struct {
	Err           Error
	Epoch         int32
	Assignment    []Partition // must not be modified
	HasAssignment bool        // the response must carry Assignment
}

// ConsumerHeartbeat handles ConsumerGroupHeartbeat. reply is called once the resulting state is
// persisted. A member that joins a classic group converts it; the result is NotFound if that is
// impossible.
func (c *Coordinator) ConsumerHeartbeat(key Key, q ConsumerHeartbeat, reply func(ConsumerState)) {
	refuse := func(err Error) { reply(ConsumerState{Err: err}) }
	switch {
	case !validName(key.Group):
		refuse(InvalidGroupID)
		return
	case q.Member == "" || len(q.Member) > maxID || len(q.Instance) > maxID || (q.Rack != nil && len(*q.Rack) > maxID):
		refuse(invalidRequest)
		return
	}

	err := c.apply(key, q.Epoch == 0, func(e *entry, now time.Time) {
		if old, ok := e.machine.(*group); ok && q.Epoch == 0 {
			if g := upgrade(old, q.Lookup, now); g != nil {
				e.machine = g
			}
		}
		switch g, ok := e.machine.(*consumerGroup); {
		case ok:
			g.heartbeat(&q, e.admit, now, reply)
		case q.Epoch == 0:
			e.out = append(e.out, func() { refuse(NotFound) })
		default: // the member has expired, and the group was converted since
			e.out = append(e.out, func() { refuse(UnknownMember) })
		}
	})

	if err != OK {
		refuse(asMemberError(err))
	}
}

// consumerGroup returns a group if it is a consumer group, and nil otherwise. The caller holds mu.
func (c *Coordinator) consumerGroup(key Key) *consumerGroup {
	if e := c.groups[key]; e != nil && e.exists() {
		g, _ := e.machine.(*consumerGroup)
		return g
	}
	return nil
}

// Subscription returns the subscription of a member of a consumer group. ok is false if there is no
// such member.
func (c *Coordinator) Subscription(key Key, member string) (s Subscription, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.consumerGroup(key); g != nil && g.byID[member] != nil {
		return g.byID[member].subscription, true
	}
	return s, false
}

// SetTopics records what the subscription of a consumer group's classic member now resolves to. It
// does nothing if there is no such member or the group would exceed its limits.
func (c *Coordinator) SetTopics(key Key, member string, topics []Topic) {
	c.apply(key, false, func(e *entry, _ time.Time) {
		if g, ok := e.machine.(*consumerGroup); ok && g.byID[member] != nil && g.byID[member].classic() {
			next := *g.byID[member]
			next.topics = topics
			g.update(g.byID[member], &next, e.admit)
			g.flush()
		}
	})
}

// CheckFetch checks whether a member may fetch offsets. Only consumer groups restrict that.
func (c *Coordinator) CheckFetch(key Key, member string, epoch int32) Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.consumerGroup(key); g != nil {
		return g.commit(member, "", epoch, time.Time{})
	}
	return OK
}

// ConsumerDescription describes a consumer group for ConsumerGroupDescribe.
type ConsumerDescription struct {
	State    State
	Epoch    int32 // of the group and of its target assignment
	Assignor string
	Members  []ConsumerMember
}

// ConsumerMember describes a member of a consumer group. Its slices must not be modified.
type ConsumerMember struct {
	ID, Instance, Rack   string
	ClientID, ClientHost string
	Epoch                int32
	Classic              bool // it uses the classic protocol
	Subscription         Subscription
	Topics               []Topic
	Assignment, Target   []TopicPartitions
}

// TopicPartitions lists partitions of one topic.
type TopicPartitions struct {
	ID         TopicID
	Name       string
	Partitions []int32
}

// ByTopic groups a set of partitions by topic. It does not set the names.
func ByTopic(set []Partition) (list []TopicPartitions) {
	for _, p := range set {
		if len(list) == 0 || list[len(list)-1].ID != p.Topic {
			list = append(list, TopicPartitions{ID: p.Topic})
		}
		last := &list[len(list)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
	return list
}

func (g *consumerGroup) byTopic(set []Partition) []TopicPartitions {
	list := ByTopic(set)
	for i := range list {
		list[i].Name = g.names[list[i].ID]
	}
	return list
}

// DescribeConsumers describes a consumer group; ok is false if there is none of that name.
func (c *Coordinator) DescribeConsumers(key Key) (d ConsumerDescription, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	g := c.consumerGroup(key)
	if g == nil {
		return d, false
	}

	d = ConsumerDescription{State: g.state(), Epoch: g.epoch, Assignor: g.assignor()}
	for _, c := range g.members {
		o := ConsumerMember{
			ID:           c.id,
			Instance:     c.instance,
			Rack:         c.rack,
			ClientID:     c.clientID,
			ClientHost:   c.clientHost,
			Epoch:        c.epoch,
			Classic:      c.classic(),
			Subscription: c.subscription,
			Topics:       c.topics,
			Assignment:   g.byTopic(c.assigned),
			Target:       g.byTopic(c.target),
		}
		if c.away {
			o.Epoch = StaticLeaveEpoch
		}
		d.Members = append(d.Members, o)
	}
	return d, true
}

// describe implements machine. The members have neither metadata nor an assignment.
func (g *consumerGroup) describe() Description {
	d := Description{Type: ConsumerType, State: g.state(), ProtocolType: ConsumerProtocolType, Protocol: g.assignor()}
	for _, c := range g.members {
		d.Members = append(d.Members, Member{ID: c.id, Instance: c.instance, ClientID: c.clientID, ClientHost: c.clientHost})
	}
	return d
}
