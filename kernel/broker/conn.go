package broker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/node"
)

// Conn is one client connection's view of the broker. Its methods are safe for
// concurrent use; those that take a ctx may wait for a commit. A change that
// has begun is finished even when ctx ends.
type Conn struct {
	b        *Broker
	id       kernel.ConnectionID
	identity kernel.Identity
	about    kernel.ConnectionInfo
	tenant   *tenant
	usage    *userUsage // nil if quotas ignore the connection
	counters *Counters
	since    time.Time
	operator bool          // skips permission checks
	stop     chan struct{} // closed when Close begins
	stalls   stallTracker  // time spent waiting for slow subscribers
	alarmed  atomic.Pointer[func()]

	endOnce sync.Once
	ended   func(reason error)

	leaves    sync.Once      // see leave
	calls     sync.WaitGroup // changes under way; Add under mu while open
	done      chan struct{}  // closed when Close has finished
	mu        sync.Mutex
	closed    bool
	suspended bool             // Suspend was called
	owned     []kernel.TopicID // exclusive queues, possibly including deleted ones
	sweep     int              // length of owned that triggers pruning
	member    kernel.Ordered[Consumer]
	held      atomic.Pointer[cachedPermissions]
	attach    kernel.Ordered[Session]
}

// Connect registers a connection, first closing any with the same token. end is called
// at most once, on a kernel goroutine, when a shutdown, an operator or a permission
// change closes the connection; it must not block. Errors: CodeNotFound (tenant),
// CodeAccessRefused, CodeLimit (quota).
func (b *Broker) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (*Conn, error) {
	if err := b.MayEnter(id); err != nil {
		b.Counters(info.Protocol).Refused.Add(1)
		return nil, err
	}
	return b.connect(id, info, end, false)
}

// Operate is Connect without permission checks, for administrative work. Errors:
// CodeNotFound.
func (b *Broker) Operate(id kernel.Identity, info kernel.ConnectionInfo) (*Conn, error) {
	return b.connect(id, info, nil, true)
}

func (b *Broker) connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error), operator bool) (*Conn, error) {
	t, ok := b.tenant(id.Tenant)
	if !ok {
		return nil, noTenant(id.Tenant)
	}
	c := &Conn{
		b: b, identity: id, about: info, tenant: t, counters: b.node.countersOf(&info), since: b.now(),
		stop: make(chan struct{}), done: make(chan struct{}), ended: end, operator: operator,
	}
	b.lockReplacing(info.Token)
	defer b.mu.Unlock()
	if b.draining {
		b.Counters(info.Protocol).Refused.Add(1)
		return nil, node.StoppingError()
	}
	if t.isDropped() {
		return nil, noTenant(id.Tenant)
	}
	if err := b.admit(c); err != nil {
		b.Counters(info.Protocol).Refused.Add(1)
		return nil, err
	}
	b.lastConn++
	c.id = b.lastConn
	b.conns[c.id] = c
	if info.Token != "" {
		b.tokens[info.Token] = c
	}
	if c.counted() {
		c.counters.Opened.Add(1)
	}
	return c, nil
}

// lockReplacing locks b.mu after closing any connection with that token, unless the
// broker is closing.
func (b *Broker) lockReplacing(token string) {
	b.mu.Lock()
	for token != "" {
		old := b.tokens[token]
		if old == nil || b.draining {
			return
		}
		b.mu.Unlock()
		old.Suspend() // the client is still connected
		old.askToEnd(kernel.Errorf(kernel.CodeFenced, "", "", "connection replaced by a new link from the client's node"))
		old.Close()
		b.mu.Lock()
	}
}

// counted reports whether the broker counts this connection's open and close. The
// gateway counts local clients, which it may reattach several times.
func (c *Conn) counted() bool { return c.about.Token == "" || c.about.Node != "" }

// ID returns the connection's number.
func (c *Conn) ID() kernel.ConnectionID { return c.id }

// Identity returns the authenticated user and tenant.
func (c *Conn) Identity() kernel.Identity { return c.identity }

// Counters returns the counters shared by the protocol's connections. Adapters count
// their own refusals.
func (c *Conn) Counters() *Counters { return c.counters }

// askToEnd tells the adapter, once, that the node wants the connection closed.
func (c *Conn) askToEnd(reason error) {
	c.endOnce.Do(func() {
		if c.ended != nil {
			c.ended(reason)
		}
	})
}

// begin enters a call that changes something; end leaves it. Close waits for
// those that have begun.
func (c *Conn) begin() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the connection is closed")
	}
	c.calls.Add(1)
	return nil
}

func (c *Conn) end() { c.calls.Done() }

// own records an exclusive queue. The list is pruned whenever it doubles, because a
// client may create and delete such queues indefinitely.
func (c *Conn) own(id kernel.TopicID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owned = append(c.owned, id)
	if len(c.owned) < max(c.sweep, minSweep) {
		return
	}
	table := c.tenant.table.Load()
	c.owned = slices.DeleteFunc(c.owned, func(id kernel.TopicID) bool {
		_, there := table.TopicByID(id)
		return !there
	})
	c.sweep = 2 * len(c.owned)
}

// minSweep is the length below which owned is not pruned.
const minSweep = 64

// Close requeues unacked deliveries, deletes exclusive queues and detaches the session.
// While the broker drains, connections with a token wait up to 300 ms to close together.
// Close is idempotent, and every call waits for completion.
func (c *Conn) Close() {
	c.leaves.Do(c.leave)
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		<-c.done
		return
	}
	c.closed = true
	resumes := c.suspended
	close(c.stop)
	c.mu.Unlock()
	c.calls.Wait()
	reattaches := resumes || c.willReattach()

	for _, s := range c.sessions() {
		s.release(resumes)
	}
	for _, m := range c.consumers() {
		m.leave(reattaches)
	}
	for _, id := range c.owned {
		c.tenant.dropOwned(id, reattaches)
	}
	c.b.mu.Lock()
	delete(c.b.conns, c.id)
	c.b.release(c)
	if token := c.about.Token; token != "" && c.b.tokens[token] == c {
		delete(c.b.tokens, token)
	}
	last := len(c.b.conns) == 0 && c.b.closing
	c.b.mu.Unlock()
	if c.counted() {
		c.counters.Closed.Add(1)
	}
	close(c.done)
	if last {
		c.b.drained()
	}
}

func (c *Conn) sessions() []*Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attach.List()
}

func (c *Conn) consumers() []*Consumer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.member.List()
}

// willReattach reports whether the client is expected to continue on the next leader.
func (c *Conn) willReattach() bool {
	c.b.mu.Lock()
	defer c.b.mu.Unlock()
	return c.b.draining && c.about.Token != ""
}

// dropOwned deletes a closed connection's exclusive queue. If the client will reattach,
// auto-delete exchanges wait for it to bind again.
func (t *tenant) dropOwned(id kernel.TopicID, reattaches bool) {
	topic, ok := t.table.Load().TopicByID(id)
	if !ok {
		return
	}
	defer t.lockTopicFor(topic.Name)()
	if topic, ok = t.table.Load().TopicByID(id); !ok {
		return
	}
	t.addTombstone(topic.Name, false)
	ctx, cancel := t.b.changeContext()
	defer cancel()
	drop := t.dropTopic
	if reattaches {
		drop = t.dropTopicAlone
	}
	if err := drop(ctx, topic.Topic); err != nil && t.b.ctx.Err() == nil { // otherwise it ends with the broker
		t.b.log.Error().Err(err).Str("queue", topic.Name).Msg("failed to delete the exclusive queue of a closed connection")
	}
}

// audited logs a destructive operation on the named object and returns its result, err.
// Failures are logged too: an operation that timed out may still have been committed.
func (c *Conn) audited(action, name string, err error) error {
	access.Audit(&c.b.log, access.Actor{User: c.identity.User, Peer: c.about.Remote, Protocol: c.about.Protocol}, action).
		Str("tenant", c.tenant.name).Str("name", name).Bool("ok", err == nil).Msg(access.AuditMessage)
	return err
}

// auditedQueueDelete is audited for the deletion of a queue. It skips exclusive queues,
// which are private to a connection and often live for a single request.
func (c *Conn) auditedQueueDelete(topic *kernel.Topic, name string, err error) error {
	if topic.Queue != nil && topic.Queue.Exclusive || kernel.IsReply(topic.Name) {
		return err
	}
	return c.audited("queue.delete", name, err)
}
