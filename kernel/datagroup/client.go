package datagroup

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/pack"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	retryMin = 2 * time.Millisecond
	retryMax = 100 * time.Millisecond

	// openTimeout is how long a leader may take to accept a stream.
	openTimeout = 5 * time.Second
	// batchBytes is the size from which a message on a stream takes no more items.
	batchBytes = 1 << 20
)

var errClosed = kernel.NewError(kernel.CodeUnavailable, "the node is stopping")

// Config holds the dependencies of a Client.
type Config struct {
	Router *rpc.Router
	// View tells where splits have moved partitions. It may be nil if Client.Join is not used.
	View   *metacache.View
	Logger zerolog.Logger
	// Discards counts the appends that are dropped, or fail without a Completion to report to. It
	// may be nil.
	Discards *kernel.Discards
	// RecoveryEpoch returns the recovery epoch of this node's replica of a data group; see raftgroup.Epoch. An offset
	// may name different records in different epochs. It may be nil.
	RecoveryEpoch func(group uint32) uint32
	// Replica returns this node's replica of a data group. The result is nil if there is no complete one, or if a member of
	// the cluster may not know references. It must not block, and may be nil.
	Replica func(group uint32) Replica
	// Packer compresses the appends for leaders on other nodes. It may be nil.
	Packer *pack.Packer
	// QueueBytes is the size of the append queues of all groups together from which a full queue takes no more. 0 means
	// no such limit.
	QueueBytes int64
}

// Client is a node's access to all data groups. It is safe for concurrent use.
type Client struct {
	cfg     Config
	id      uint64
	process atomic.Uint32 // this node's kernel.ProcessID, or 0
	streams atomic.Uint64 // the number of its latest consumer stream
	ctx     context.Context
	cancel  context.CancelFunc
	// leaderWait is how long appends and joins wait for a leader.
	leaderWait time.Duration
	// confirmWait is how long acks collect before the leader is asked whether they are committed.
	confirmWait time.Duration

	largeBytes    atomic.Int64        // see largeAppend
	readingBytes  *semaphore.Weighted // see maxReadingBytes
	fetchingBytes *semaphore.Weighted // see maxFetchingBytes
	deliveries    struct{ fromReplica, fromLeader atomic.Uint64 }

	consumers topicConsumers
	followed  atomic.Pointer[catalog.State] // the latest state that followTopics has handled
	advanced  kernel.Notifier               // followed has changed
	rerouting sync.Mutex                    // see reroute; acquired before group.mu

	mu     sync.RWMutex
	groups map[kernel.Location]*group
}

// New returns a client. It starts goroutines only for the groups that are used.
func New(cfg Config) *Client {
	c := &Client{
		cfg:         cfg,
		id:          rand.Uint64(),
		leaderWait:  rpc.Timeout,
		confirmWait: confirmInterval,
		groups:      make(map[kernel.Location]*group),

		readingBytes:  semaphore.NewWeighted(maxReadingBytes),
		fetchingBytes: semaphore.NewWeighted(maxFetchingBytes),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if cfg.View != nil {
		context.AfterFunc(c.ctx, cfg.View.Watch(c.followTopics))
		c.followed.CompareAndSwap(nil, cfg.View.State())
	}
	return c
}

// Close fails the appends that wait for a leader and ends the consumers that need one. It does not
// block.
func (c *Client) Close() { c.cancel() }

// RemoteDeliveries returns how many records the leaders on other nodes have pushed to this node's consumers: those that it has
// read from its own replicas, and those whose bodies the leaders have sent.
func (c *Client) RemoteDeliveries() (fromReplica, fromLeader uint64) {
	return c.deliveries.fromReplica.Load(), c.deliveries.fromLeader.Load()
}

// Group returns the message path of the group at loc. The value is the same on every call and
// follows the group's leader.
//
// Appends are numbered. After a leader change or a broken stream, the leader reports the outcomes of those that were
// applied, and the others are sent again in order. After 30 s without a leader they complete with CodeUnavailable, or
// with CodeUnknown if a leader may have applied them. Appends made by a process that has ended fail in the same way,
// because leaders refuse them. Appends to the in-memory group of a silent process wait until that process answers or
// ends. If it ends, they count as stored, because its queues were deleted.
//
// A consumer joins again at each new leader. It keeps its unacked records and its role, and its uncommitted acks are
// sent again, unless its process has ended. If the process has ended, the records are delivered again, and an exclusive
// consumer ends with CodeFenced. A fetching consumer joins only at this node's leader, is a Fetcher, and ends with the
// term.
func (c *Client) Group(loc kernel.Location) Group { return c.group(loc) }

func (c *Client) group(loc kernel.Location) *group {
	c.mu.RLock()
	g := c.groups[loc]
	c.mu.RUnlock()

	if g != nil {
		return g
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	g = c.groups[loc]
	if g == nil {
		maps.DeleteFunc(c.groups, func(_ kernel.Location, g *group) bool { return g.gone() })
		g = &group{client: c, loc: loc, queue: appendQueue{base: 1, wake: make(chan struct{}, 1)}}
		g.collected.Store(!c.maybeSplitOff(loc))
		c.groups[loc] = g
	}
	return g
}

// ended reports whether a process has ended. It is false for 0.
func (c *Client) ended(process uint32) bool {
	if process == 0 {
		return false
	}
	_, _, gone := c.cfg.Router.Locate(kernel.Location{Process: kernel.ProcessID(process)})
	return gone
}

// Direct reports whether appends to the group at loc currently call the local leader without being queued. A direct
// Append returns a refusal as its error, whereas a queued append passes it to the Completion.
func (c *Client) Direct(loc kernel.Location) bool { return c.group(loc).directLeader() != nil }

// Ops returns a client for all operations of the group at loc other than appending and consuming.
// An operation is ordered after what this node's consumers have done: the leader first applies the
// acks that they have already sent. If a change of leader has cancelled an exclusive consumer of this
// node, that consumer is told so before the operation returns.
func (c *Client) Ops(loc kernel.Location) datagrouppb.GroupClient {
	return datagrouppb.NewGroupClient(opsConn{c.cfg.Router.At(loc), c.group(loc)})
}

// opsConn is the connection behind Client.Ops. It orders each call after this node's earlier acks.
type opsConn struct {
	grpc.ClientConnInterface
	group *group
}

// Invoke implements grpc.ClientConnInterface.
func (c opsConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	c.group.mu.Lock()
	s := c.group.remote
	c.group.mu.Unlock()
	if s != nil {
		s.syncAcks(ctx)
	}
	err := c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
	if err == nil {
		c.group.exclusive.await(ctx, (*link).ended) // the operation has taken effect even if ctx ends
	}
	return err
}

// SetLocal makes local serve loc, for this node and the others, until ctx ends. It does not block.
func (c *Client) SetLocal(ctx context.Context, loc kernel.Location, local Leader) {
	if loc.IsProcess() {
		c.process.Store(uint32(loc.Process))
	}
	g := c.group(loc)

	g.mu.Lock()
	defer g.mu.Unlock()

	if ctx.Err() != nil { // a term that has ended must not replace a later one
		return
	}
	s := newServer(ctx, g, local)
	g.local = s
	g.update()
	c.cfg.Router.Register(ctx, loc, &datagrouppb.Streams_ServiceDesc, s)
	context.AfterFunc(ctx, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local == s {
			g.local = nil
			g.update()
		}
	})
}

// Pause holds back new appends, acks and QoS 2 calls for a group that this node leads, on all nodes.
// When it returns, no Append call is running; the caller then commits what is in flight and
// transfers the leadership. Call resume if the node still leads afterwards.
func (c *Client) Pause(ctx context.Context, loc kernel.Location) (resume func()) {
	g := c.group(loc)
	g.mu.Lock()
	s := g.local
	if s == nil {
		g.mu.Unlock()
		return func() {}
	}
	s.pause()
	g.update()
	g.mu.Unlock()

	g.calls.Lock()
	s.link.setPaused(true)
	g.calls.Unlock()
	s.drain(ctx)
	return sync.OnceFunc(func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		s.resume()
		g.update()
	})
}

// group implements Group for one location, wherever its leader is.
type group struct {
	client *Client
	loc    kernel.Location

	// direct equals the field local while that server is not paused and nothing is queued, and is otherwise nil. Appends
	// bypass the queue if direct is set and no other node can lead; see directLeader.
	direct atomic.Pointer[server]
	// collected is set once no other group has queued appends for this one; see collect.
	collected atomic.Bool
	// inboxesFollowed is set once awaitInboxConsumers has succeeded.
	inboxesFollowed atomic.Bool
	// calls is held for reading during each Append call of local.
	calls sync.RWMutex

	consumers roster
	exclusive roster // counts only the exclusive consumers

	mu      sync.Mutex
	local   *server         // nil unless this node leads
	remote  *consumerStream // the latest stream to a remote leader, or nil
	changed kernel.Notifier // local, its pause or remote has changed, or the process has ended
	dialing bool
	waiters int // callers that wait in awaitLink
	queue   appendQueue
}

// admitting returns local if it takes appends, and otherwise nil. The caller holds mu.
func (g *group) admitting() *server {
	if g.local == nil || g.local.admission().Err() != nil {
		return nil
	}
	return g.local
}

// update reacts to a change of local. The caller holds mu.
func (g *group) update() {
	if !g.queue.sending {
		g.direct.Store(g.admitting())
	}
	g.changed.Broadcast()
	g.queue.room.Broadcast()
}

// gone reports whether the group is the in-memory group of a process that has ended.
func (g *group) gone() bool {
	_, _, gone := g.client.cfg.Router.Locate(g.loc)
	return gone
}

func (g *group) errNoLeader() error {
	return kernel.NewError(kernel.CodeUnavailable, "%v has no leader", g.loc)
}

func (g *group) streams() datagrouppb.StreamsClient {
	return datagrouppb.NewStreamsClient(g.client.cfg.Router.At(g.loc))
}

// backoff spaces the attempts to reach a leader.
type backoff struct{ pauses wakeup.Backoff }

// wait returns after the next pause, or earlier if ctx ends or a channel is closed.
func (b *backoff) wait(ctx context.Context, located, changed <-chan struct{}) {
	b.pauses.Min, b.pauses.Max = retryMin, retryMax
	select {
	case <-time.After(b.pauses.Next()):
	case <-located:
		b.pauses.Reset()
	case <-changed:
		b.pauses.Reset()
	case <-ctx.Done():
	}
}

// notApplied reports whether err says that a request certainly had no effect and may be repeated.
func notApplied(err error) bool { return err != nil && kernel.CodeOf(err) == kernel.CodeUnavailable }

// local returns the Group that SetLocal has set for loc, or nil.
func (c *Client) local(loc kernel.Location) Group {
	g := c.group(loc)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local == nil {
		return nil
	}
	return g.local.group
}
