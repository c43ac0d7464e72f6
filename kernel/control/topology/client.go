package topology

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// closeTimeout is how long Close waits for the deletion of exclusive queues before it leaves it
// to the background cleanup.
const closeTimeout = 10 * time.Second

// Client acts in one tenant with one user's permissions, for a connection or for the broker
// itself. Its methods are safe for concurrent use. A change that has begun is finished even
// when its caller's context ends.
type Client struct {
	s         *Service
	id        kernel.ConnectionID
	identity  kernel.Identity // its Grant is in grant
	grant     atomic.Pointer[kernel.Grant]
	info      kernel.ConnectionInfo
	tenant    *metacache.Tenant
	counters  *kernel.TrafficCounters
	operator  bool // skips permission checks
	actor     bool
	directory *access.Directory // replaces the current one if set; see ActorIn
	rights    atomic.Pointer[Permissions]
	// hadMQTTRules is set once the user has had MQTT rules. It is never cleared, because a subscription that only those
	// rules permitted can briefly outlive them, and MayReceive must keep checking its messages.
	hadMQTTRules atomic.Bool
	unanswered   access.Failures // see Unanswered
	onDenial     atomic.Pointer[func(permission string, err error)]

	ignoresTopicDenials bool   // see IgnoreTopicDenials
	shovel, shovelGroup string // see ActForShovel

	precondition *controller.Precondition // see Require

	done      chan struct{} // closed by BeginClose
	closeOnce sync.Once
	calls     sync.WaitGroup // changes in progress; Add needs mu

	mu      sync.Mutex
	closed  bool
	owned   []string // names of exclusive queues, possibly including deleted ones
	pruneAt int      // length of owned that triggers pruning
}

// NewClient returns the client of a connection. id must belong to this process if the client
// declares exclusive queues. An operator skips all permission checks. Errors: CodeNotFound
// (tenant), CodeAccessRefused.
func (s *Service) NewClient(
	identity kernel.Identity,
	info kernel.ConnectionInfo,
	id kernel.ConnectionID,
	operator bool,
) (*Client, error) {
	tenant, ok := s.view.Tenant(identity.Tenant)
	if !ok {
		return nil, NoTenant(identity.Tenant)
	}

	c := &Client{
		s:        s,
		id:       id,
		identity: identity,
		info:     info,
		tenant:   tenant,
		operator: operator,
		counters: s.cfg.Traffic.Of(info.Protocol),
		done:     make(chan struct{}),
	}
	c.grant.Store(identity.Grant)
	c.identity.Grant = nil
	if c.Rights() == nil {
		return nil, noAccess(identity)
	}
	return c, nil
}

// Actor returns a client that has no connection and acts with an owner's permissions. If the owner has no access to the
// tenant, the client has no permissions. Its traffic is not reported.
func (s *Service) Actor(tenant *metacache.Tenant, owner kernel.Owner) *Client {
	id := access.ParseSubject(owner.Subject(), tenant.Name())
	c := &Client{
		s:        s,
		identity: kernel.Identity{User: id.User, Tenant: id.Tenant},
		tenant:   tenant,
		operator: owner == kernel.Unrestricted,
		actor:    true,
		counters: &kernel.TrafficCounters{Discards: s.cfg.Discards},
		done:     make(chan struct{}),
	}
	c.grant.Store(id.Grant)
	return c
}

// ActorIn is Actor with the permissions of dir, or with the current ones if dir is nil.
func (s *Service) ActorIn(dir *access.Directory, tenant *metacache.Tenant, owner kernel.Owner) *Client {
	c := s.Actor(tenant, owner)
	c.directory = dir
	return c
}

// NewClientLike returns a client with the identity of a client of another service. It must not declare exclusive queues.
func (s *Service) NewClientLike(c *Client) (*Client, error) {
	return s.NewClient(c.Identity(), c.info, c.id, c.operator)
}

// Probe returns a client without a connection, which decides requests as a connection of an identity would.
// namesSession is its kernel.ConnectionInfo.SessionClientID.
func (s *Service) Probe(tenant *metacache.Tenant, id kernel.Identity, clientID string, namesSession bool) *Client {
	c := s.Actor(tenant, access.OwnerOf(id))
	c.info.ClientID = clientID
	c.info.SessionClientID = namesSession
	return c
}

// IsActor reports whether the client is the broker itself, acting for an owner; see Service.Actor.
func (c *Client) IsActor() bool { return c.actor }

// Owner returns the owner of what the client defines.
func (c *Client) Owner() kernel.Owner {
	if c.operator {
		return kernel.Unrestricted
	}
	return access.OwnerOf(c.Identity())
}

// ID returns the connection's ID.
func (c *Client) ID() kernel.ConnectionID { return c.id }

// Identity returns the authenticated user and tenant, with the current grant.
func (c *Client) Identity() kernel.Identity {
	id := c.identity
	id.Grant = c.grant.Load()
	return id
}

// SetGrant replaces the grant of an external identity for all later checks.
func (c *Client) SetGrant(g *kernel.Grant) { c.grant.Store(g) }

// Info describes the connection. The result must not be modified.
func (c *Client) Info() *kernel.ConnectionInfo { return &c.info }

// Tenant returns the client's tenant.
func (c *Client) Tenant() *metacache.Tenant { return c.tenant }

// Counters returns the counters shared by the protocol's connections.
func (c *Client) Counters() *kernel.TrafficCounters { return c.counters }

// Done returns a channel that is closed by BeginClose.
func (c *Client) Done() <-chan struct{} { return c.done }

// Require makes the client's changes depend on p, which may be nil. Call it before the client is used.
func (c *Client) Require(p *controller.Precondition) { c.precondition = p }

// call runs a change, repeating it while it returns errClosed. Close waits for it.
func (c *Client) call(fn func(context.Context) error) error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return kernel.NewError(kernel.CodeUnavailable, "the connection is closed")
	}
	c.calls.Add(1)
	c.mu.Unlock()
	defer c.calls.Done()
	ctx, cancel := c.s.changeContext()
	defer cancel()
	ctx = controller.WithPrecondition(ctx, c.precondition)
	return c.s.retry(ctx, func() error { return fn(ctx) })
}

// change is a shorthand for Client.call with a single catalog transaction.
func (c *Client) change(fn func(*change) error) error {
	answered := func(ch *change) error {
		before := c.Unanswered()
		err := fn(ch)
		return cmp.Or(c.UnansweredSince(before), err)
	}
	return c.call(func(ctx context.Context) error { return c.s.update(ctx, c.tenant, answered) })
}

// ownedBy reports whether t, which may be nil, is an exclusive queue of a connection.
func ownedBy(t *kernel.Topic, id kernel.ConnectionID) bool {
	return t != nil && t.Queue != nil && t.Queue.Exclusive && t.Queue.Owner == id
}

// checkOwner returns CodeLocked if a topic is internal or another connection's exclusive queue.
func (c *Client) checkOwner(t *kernel.Topic) error {
	if !t.Visible() && !ownedBy(t, c.id) {
		return locked(t.Tenant, t.Name)
	}
	return nil
}

// own records an exclusive queue. The list is pruned whenever it doubles, because a client may
// create and delete such queues indefinitely.
func (c *Client) own(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.owned) >= max(c.pruneAt, 64) {
		state := c.s.view.State()
		slices.Sort(c.owned)
		c.owned = slices.DeleteFunc(slices.Compact(c.owned), func(name string) bool {
			t, _ := state.Topic(c.tenant.Name(), kernel.Plain, name)
			return !ownedBy(t, c.id)
		})
		c.pruneAt = 2 * len(c.owned)
	}
	c.owned = append(c.owned, name)
}

// CheckAccess returns an error if the connection must close because its tenant is deleted or its
// user may no longer enter it.
func (c *Client) CheckAccess() error {
	if c.tenant.Dropped() {
		return kernel.Errorf(kernel.CodeDropped, "tenant", c.tenant.Name(), "vhost '%s' is deleted", c.tenant.Name())
	}
	if c.Rights() == nil {
		return noAccess(c.identity)
	}
	return nil
}

// IsOperator reports whether the client skips permission checks.
func (c *Client) IsOperator() bool { return c.operator }

// BeginClose refuses further changes and joins, and waits for those in progress. It is idempotent.
func (c *Client) BeginClose() {
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		close(c.done)
	}
	c.mu.Unlock()
	c.calls.Wait()
}

// Close calls BeginClose and deletes the exclusive queues. It is idempotent, and every call waits
// for completion.
func (c *Client) Close() {
	c.closeOnce.Do(func() {
		c.BeginClose()
		if len(c.owned) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(c.s.ctx, closeTimeout)
		defer cancel()
		if o := (orphan{c.tenant, c.id, c.owned}); c.s.dropExclusive(ctx, o) != nil {
			c.s.cleanup.addOrphan(o)
		}
	})
}
