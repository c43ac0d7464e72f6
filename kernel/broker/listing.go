package broker

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// Listings are snapshots for operators. The caller must filter them by permission.
// Direct reply-to queues are omitted, because their names are secret.

// Exchanges lists the exchanges of a tenant by name, the default one first.
func (b *Broker) Exchanges(tenant string) []kernel.Exchange {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil
	}
	list := []kernel.Exchange{defaultExchange(tenant)}
	t.table.Load().Exchanges(func(x kernel.Exchange) { list = append(list, x) })
	slices.SortFunc(list, func(x, y kernel.Exchange) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

// Exchange returns an exchange of a tenant.
func (b *Broker) Exchange(tenant, name string) (kernel.Exchange, bool) {
	t, ok := b.tenant(tenant)
	if !ok {
		return kernel.Exchange{}, false
	}
	if name == kernel.ExchangeDefault {
		return defaultExchange(tenant), true
	}
	x, _, ok := t.table.Load().Exchange(name)
	return x, ok
}

func defaultExchange(tenant string) kernel.Exchange {
	return kernel.Exchange{Tenant: tenant, Type: kernel.Direct, Durable: true}
}

// BindingsFrom lists the bindings from an exchange, in no order.
func (b *Broker) BindingsFrom(tenant, exchange string) []kernel.Binding {
	if t, ok := b.tenant(tenant); ok {
		return t.table.Load().BindingsFrom(exchange)
	}
	return nil
}

// BindingsOf lists the bindings to a queue, by exchange.
func (b *Broker) BindingsOf(tenant, queue string) []kernel.Binding {
	if t, ok := b.tenant(tenant); ok {
		return t.table.Load().BindingsOf(queue)
	}
	return nil
}

// GroupStatus is a share group in listings.
type GroupStatus struct {
	Address            kernel.GroupAddress
	Declared           bool // declared as a queue
	Owner              bool // prevents deletion of unsettled records
	Volatile           bool
	Ready, Held        int64
	Members            int
	Delivered, Settled uint64 // since start
}

// Groups lists the share groups of a tenant by topic and group, sessions' own
// included.
func (b *Broker) Groups(tenant string) []GroupStatus {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil
	}
	table := t.table.Load()
	t.mu.Lock()
	list := make([]GroupStatus, 0, len(t.groups))
	for _, g := range t.groups {
		if topic, ok := table.TopicByID(g.spec.Topic); ok && !kernel.IsReply(topic.Name) {
			list = append(list, g.groupStatus(topic))
		}
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(x, y GroupStatus) int {
		return cmp.Or(cmp.Compare(x.Address.Topic, y.Address.Topic), cmp.Compare(x.Address.Kind, y.Address.Kind), cmp.Compare(x.Address.Group, y.Address.Group))
	})
	return list
}

// groupStatus describes a group. tenant.mu is held.
func (g *group) groupStatus(topic *route.Topic) GroupStatus {
	s := GroupStatus{
		Address: g.spec.Address, Owner: g.spec.Owner, Volatile: topic.Volatile,
		Declared: g.declared() || g.spec.Address.IsOwn() && topic.Queue != nil,
	}
	s.Ready, s.Held, s.Members, s.Delivered, s.Settled = g.dataGroup.Stats(g.id)
	return s
}

// Progress is a group's position in one partition.
type Progress = placement.Progress

// Group returns a share group and its position in each partition. Errors: CodeNotFound.
func (b *Broker) Group(addr kernel.GroupAddress) (GroupStatus, []Progress, error) {
	missing := kernel.Errorf(kernel.CodeNotFound, "group", addr.String(), "no group '%s' in vhost '%s'", addr, addr.Tenant)
	t, ok := b.tenant(addr.Tenant)
	if !ok {
		return GroupStatus{}, nil, missing
	}
	addr, _ = t.existingGroup(addr, nil)
	t.mu.Lock()
	g, ok := t.groups[addr]
	if !ok {
		t.mu.Unlock()
		return GroupStatus{}, nil, missing
	}
	topic, ok := t.table.Load().TopicByID(g.spec.Topic)
	if !ok {
		t.mu.Unlock()
		return GroupStatus{}, nil, missing
	}
	s := g.groupStatus(topic)
	t.mu.Unlock()
	progress, err := g.dataGroup.Progress(g.id)
	return s, progress, err
}

// TopicStatus is a topic in listings.
type TopicStatus struct {
	*kernel.Topic
	Groups    int
	Published uint64 // records appended since start
}

// TopicStatuses lists the topics of a tenant, of both kinds, by name.
func (b *Broker) TopicStatuses(tenant string) []TopicStatus {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil
	}
	var list []TopicStatus
	t.mu.Lock()
	t.table.Load().AllTopics(func(rt *route.Topic) {
		if !kernel.IsReply(rt.Name) && rt.Kind != kernel.Delay {
			list = append(list, t.topicStatus(rt))
		}
	})
	t.mu.Unlock()
	slices.SortFunc(list, func(x, y TopicStatus) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Kind, y.Kind))
	})
	return list
}

// topicStatus describes a topic. tenant.mu is held.
func (t *tenant) topicStatus(rt *route.Topic) TopicStatus {
	s := TopicStatus{Topic: rt.Topic, Published: t.b.storeOf(rt.Volatile).Published(rt.ID)}
	if tp, ok := t.topics[rt.ID]; ok {
		s.Groups = tp.groups.len()
	}
	return s
}

// PartitionBounds are the first readable offset of a partition and the next to
// be given.
type PartitionBounds struct{ Start, End int64 }

// TopicStatus returns a topic with the bounds of its partitions, by index:
// CodeNotFound.
func (b *Broker) TopicStatus(tenant, name string, kind kernel.TopicKind) (TopicStatus, []PartitionBounds, error) {
	missing := kernel.Errorf(kernel.CodeNotFound, "topic", name, "no topic '%s' in vhost '%s'", name, tenant)
	t, ok := b.tenant(tenant)
	if !ok {
		return TopicStatus{}, nil, missing
	}
	rt, ok := t.table.Load().Topic(kind, name)
	if !ok {
		return TopicStatus{}, nil, missing
	}
	t.mu.Lock()
	s := t.topicStatus(rt)
	t.mu.Unlock()
	bounds := make([]PartitionBounds, 0, len(rt.Parts))
	for _, id := range rt.Parts {
		p, err := b.storeOf(rt.Volatile).Partition(placement.PartitionID(id))
		if err != nil {
			return TopicStatus{}, nil, err
		}
		start, end := p.Bounds()
		bounds = append(bounds, PartitionBounds{start, end})
	}
	return s, bounds, nil
}

// QueueStatus returns the queue, or group, of a name: a queue's name or a share
// address.
func (b *Broker) QueueStatus(tenant, name string) (QueueStatus, bool) {
	t, ok := b.tenant(tenant)
	if !ok {
		return QueueStatus{}, false
	}
	addr := kernel.QueueAddress(tenant, name)
	if kernel.IsShare(name) {
		var err error
		if addr, _, err = kernel.ParseShare(tenant, name); err != nil {
			return QueueStatus{}, false
		}
		addr, _ = t.existingGroup(addr, nil)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	g, ok := t.groups[addr]
	if !ok || kernel.IsReply(addr.Topic) {
		return QueueStatus{}, false
	}
	topic, ok := t.table.Load().TopicByID(g.spec.Topic)
	if !ok {
		return QueueStatus{}, false
	}
	return g.status(topic), true
}

// QueueStatus is one queue or share group in listings.
type QueueStatus struct {
	Address   kernel.GroupAddress
	Queue     *kernel.Queue // nil for a group that is not a declared queue
	Volatile  bool
	Info      QueueInfo
	ActiveTag *string // tag of the single active consumer, if there is one
	Published uint64  // records appended to its topic since start
	Delivered uint64
	Settled   uint64
	placement.Activity

	DeliveryLimit int // effective kernel.Limits.DeliveryLimit

	id placement.GroupID
}

// Overview holds node-wide totals.
type Overview struct {
	NodeID      string
	Version     string
	Started     time.Time // process start time
	Exchanges   int
	Queues      int
	Connections int
	Consumers   int
	Ready       int64
	Held        int64
	Redelivered uint64                        // deliveries marked redelivered
	Unroutable  uint64                        // publishes dropped because no binding matched
	Protocols   map[kernel.Protocol]*Counters // clients connected to this node
	Remote      map[kernel.Protocol]*Counters // clients forwarded by other nodes, excluding fetches
	Syncs       uint64                        // fsyncs of the write-ahead log since start
	LogBytes    uint64                        // bytes appended to it
	DiskFree    int64                         // free bytes at the last check
	DiskLow     int64                         // disk alarm threshold
}

// Overview returns the totals now. Queues counts queues and shares; Ready, Held
// and Members are those of all groups, sessions' included. Reply queues are in none.
func (b *Broker) Overview() Overview {
	wal := b.node.WAL.Stats()
	o := Overview{
		NodeID: b.node.Identity.Node, Version: b.node.cfg.Version, Started: b.node.started, Protocols: b.node.traffic.all(), Remote: b.node.remote.all(),
		Syncs: uint64(wal.Syncs), LogBytes: uint64(wal.AppendedBytes),
	}
	o.DiskFree, o.DiskLow = b.durable.Disk()
	o.Redelivered = b.durable.Metrics().Redelivered.Load() + b.volatile.Metrics().Redelivered.Load()
	o.Unroutable = b.node.Discards.Count(kernel.DiscardUnroutable)
	b.mu.Lock()
	o.Connections = len(b.conns)
	b.mu.Unlock()
	for _, t := range b.tenants.load() {
		o.Exchanges++ // the default one, which no table holds
		t.table.Load().Exchanges(func(kernel.Exchange) { o.Exchanges++ })
		t.mu.Lock()
		for addr, g := range t.groups {
			if kernel.IsReply(addr.Topic) || g.spec.Route != nil {
				continue
			}
			ready, held, consumers, _, _ := g.dataGroup.Stats(g.id)
			readers, _, _ := g.streamStats()
			o.Ready, o.Held, o.Consumers = o.Ready+ready, o.Held+held, o.Consumers+consumers+readers
			if !addr.IsPrivate() {
				o.Queues++
			}
		}
		t.mu.Unlock()
	}
	return o
}

// QueueStatuses lists the groups that are queues or shares, by tenant and name.
func (b *Broker) QueueStatuses() []QueueStatus {
	var list []QueueStatus
	for _, t := range b.tenants.load() {
		table := t.table.Load()
		t.mu.Lock()
		for addr, g := range t.groups {
			topic, ok := table.TopicByID(g.spec.Topic)
			if ok && !addr.IsPrivate() && !kernel.IsReply(addr.Topic) {
				list = append(list, g.status(topic))
			}
		}
		t.mu.Unlock()
	}
	slices.SortFunc(list, func(x, y QueueStatus) int {
		return cmp.Or(cmp.Compare(x.Address.Tenant, y.Address.Tenant), cmp.Compare(x.Info.Name, y.Info.Name))
	})
	return list
}

// status describes a group. tenant.mu is held.
func (g *group) status(topic *route.Topic) QueueStatus {
	s := QueueStatus{Address: g.spec.Address, Queue: g.spec.Queue, Volatile: topic.Volatile}
	if tag, ok := g.dataGroup.ActiveTag(g.id); ok {
		s.ActiveTag = &tag
	}
	if g.spec.Address.IsOwn() {
		s.Info.Name, s.Queue = g.spec.Address.Topic, topic.Queue
	} else {
		s.Info.Name = g.spec.Address.String()
	}
	s.Info.Ready, s.Info.Held, s.Info.Consumers, s.Delivered, s.Settled = g.dataGroup.Stats(g.id)
	if n, ok := g.streamLength(topic); ok {
		s.Info.Ready, s.Info.Held = n, 0
	}
	consumers, delivered, settled := g.streamStats()
	s.Info.Consumers, s.Delivered, s.Settled = s.Info.Consumers+consumers, s.Delivered+delivered, s.Settled+settled
	s.Published, s.Activity, s.id = g.dataGroup.Published(topic.ID), g.dataGroup.Activity(g.id), g.id
	limits, _ := g.dataGroup.Limits(g.id)
	s.DeliveryLimit = limits.DeliveryLimit
	return s
}

// ConnectionStatus is a client's connection in listings.
type ConnectionStatus struct {
	ID        kernel.ConnectionID
	Identity  kernel.Identity
	Info      kernel.ConnectionInfo
	Connected time.Time
	Closing   bool
	Consumers int // consumers and pull members
	// Channels are those of a protocol that has several on one connection.
	Channels []kernel.ChannelStatus
}

// Connections lists the connections of clients by number.
func (b *Broker) Connections() []ConnectionStatus {
	b.mu.Lock()
	conns := b.connections()
	b.mu.Unlock()
	list := make([]ConnectionStatus, len(conns))
	for i, c := range conns {
		list[i] = c.status()
	}
	return list
}

// Connection returns one connection: CodeNotFound.
func (b *Broker) Connection(id kernel.ConnectionID) (ConnectionStatus, error) {
	c, err := b.findConnection(id)
	if err != nil {
		return ConnectionStatus{}, err
	}
	return c.status(), nil
}

// CloseConnection asks the adapter to close a connection with the given reason, without
// waiting. Errors: CodeNotFound.
func (b *Broker) CloseConnection(id kernel.ConnectionID, reason string) error {
	c, err := b.findConnection(id)
	if err != nil {
		return err
	}
	b.log.Info().Uint64("connection", uint64(id)).Str("user", c.identity.User).Str("reason", reason).Msg("connection closed by an operator")
	c.askToEnd(kernel.Errorf(kernel.CodeNotAllowed, "", "", "%s", reason))
	return nil
}

func (b *Broker) findConnection(id kernel.ConnectionID) (*Conn, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c, ok := b.conns[id]; ok {
		return c, nil
	}
	return nil, kernel.Errorf(kernel.CodeNotFound, "connection", "", "there is no such connection")
}

func (c *Conn) status() ConnectionStatus {
	s := ConnectionStatus{ID: c.id, Identity: c.identity, Info: c.about, Connected: c.since}
	c.mu.Lock()
	s.Closing, s.Consumers = c.closed, c.member.Len()
	c.mu.Unlock()
	if c.about.Channels != nil {
		s.Channels = c.about.Channels.Channels()
	}
	return s
}

// ConsumerStatus describes a consumer in listings.
type ConsumerStatus struct {
	Connection kernel.ConnectionID
	Identity   kernel.Identity
	Info       kernel.ConnectionInfo
	Address    kernel.GroupAddress
	Tag        string
	Settles    bool // manual acknowledgement
	Exclusive  bool
	Channel    int           // 0 if the protocol has no channels
	Prefetch   int           // records it may hold, 0 = unlimited
	Timeout    time.Duration // for acknowledgements; 0 = none
	Arguments  []kernel.Argument
	Activity   kernel.Activity
}

// Consumers lists the push consumers of all groups by connection and tag.
func (b *Broker) Consumers() []ConsumerStatus {
	b.mu.Lock()
	conns := b.connections()
	b.mu.Unlock()
	var list []ConsumerStatus
	for _, c := range conns {
		begin := len(list)
		for _, m := range c.consumers() {
			if !m.pull && (m.m != nil || m.reader != nil) && !kernel.IsReply(m.group.spec.Address.Topic) {
				list = append(list, m.status())
			}
		}
		slices.SortFunc(list[begin:], func(x, y ConsumerStatus) int {
			return cmp.Or(cmp.Compare(x.Tag, y.Tag), cmp.Compare(x.Address.Topic, y.Address.Topic))
		})
	}
	return list
}

func (m *Consumer) status() ConsumerStatus {
	activity, timeout := kernel.Competing, time.Duration(0)
	if m.reader == nil {
		activity, timeout = m.m.Activity(), cmp.Or(max(m.about.Timeout, 0), m.m.GroupTimeout())
	}
	return ConsumerStatus{
		Connection: m.conn.id, Identity: m.conn.identity, Info: m.conn.about, Address: m.group.spec.Address,
		Tag: m.about.Tag, Settles: m.settles, Exclusive: m.about.Exclusive, Channel: m.about.Channel, Prefetch: m.about.Prefetch,
		Arguments: m.about.Arguments, Activity: activity, Timeout: timeout,
	}
}
