package topology

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

const (
	// changeTimeout bounds a change. After it the outcome is unknown.
	changeTimeout = 30 * time.Second
	// retryInterval is the pause before a request for a closed share group is repeated, unless
	// the catalog changes first.
	retryInterval = 50 * time.Millisecond
	// batchSize limits the operations of one cleanup command.
	batchSize = 1000
)

// changeContext returns the context of a change. It does not end with the caller, so that a
// change with several steps is finished once it has begun.
func (s *Service) changeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.ctx, changeTimeout)
}

// change is a catalog transaction within one tenant. Its methods take locks and add operations, and Service.update
// commits the operations as one command.
type change struct {
	s        *Service
	ctx      context.Context
	tx       *controller.Tx
	tenant   *metacache.Tenant
	state    *catalog.State // tx.State with the operations added so far
	changes  []catalog.Op   // their effects
	created  []*kernel.Topic
	logs     []func() // called once the change is committed
	reserved int64    // bytes charged until the command is committed
	unknown  error    // set if the change depends on a permission that is not known
}

// update runs fn, possibly several times, and commits its operations. It returns once every node with a lease has
// applied them. Without operations it still waits, so that the objects that fn has found exist on those nodes too; see
// change.found.
func (s *Service) update(ctx context.Context, tenant *metacache.Tenant, fn func(*change) error) error {
	_, err := s.updateAt(ctx, tenant, fn)
	return err
}

// updateAt is update that also returns a revision that includes the change.
func (s *Service) updateAt(ctx context.Context, tenant *metacache.Tenant, fn func(*change) error) (revision uint64, err error) {
	var ch change
	release := func() {
		s.placer.release(ch.created)
		tenant.Account().Add(account.Catalog, -ch.reserved)
	}
	defer release()

	revision, err = s.updater(ctx, func(tx *controller.Tx) error {
		release()
		ch = change{s: s, ctx: ctx, tx: tx, tenant: tenant, state: tx.State}
		tx.RLock(tenant.Name())
		if tenant.Dropped() {
			return NoTenant(tenant.Name())
		}
		if err := fn(&ch); err != nil {
			return err
		}
		if err := ch.updateLinked(); err != nil {
			return err
		}

		if err := cmp.Or(ch.unknown, ch.checkLimits()); err != nil {
			return err
		}
		return ch.reserve()
	})
	if err == nil {
		for _, log := range ch.logs {
			log()
		}
	}
	return revision, err
}

// reserve charges the tenant for what the change adds, so that concurrent changes see it. A deletion
// adds nothing, and is therefore never refused.
func (ch *change) reserve() error {
	growth := max(metacache.Growth(ch.tx.State, ch.state, ch.changes), 0)
	if err := ch.tenant.Account().Charge(account.Catalog, growth); err != nil {
		return err
	}
	ch.reserved = growth
	return nil
}

// Lock kinds. A topic's lock covers its share groups, and the topics of every kind with that name. A change that only
// adds or removes a group may instead hold the topic's lock for reading, together with the group's lock.
const (
	lockTopic    = "topic"
	lockGroup    = "group"
	lockExchange = "exchange"
	lockTenant   = "tenant" // names a set of objects, such as the tenant's routes
)

func (ch *change) lock(kind, name string)  { ch.tx.Lock(ch.key(kind, name)) }
func (ch *change) rlock(kind, name string) { ch.tx.RLock(ch.key(kind, name)) }

func (ch *change) key(kind, name string) string {
	return ch.tenant.Name() + "\x00" + kind + "\x00" + name
}

// lockShareGroup locks one share group.
func (ch *change) lockShareGroup(addr kernel.ShareGroupAddress) {
	ch.rlock(lockTopic, addr.Topic)
	ch.lock(lockGroup, addr.Topic+"\x00"+addr.Group)
}

// add adds operations to the command and applies them to ch.state.
func (ch *change) add(ops ...catalog.Op) {
	ch.tx.Add(ops...)
	state, res, _ := ch.state.Apply(ops) // the controller reports an operation that is refused
	ch.state = state
	ch.changes = append(ch.changes, res.Changes...)
}

// topic locks a name and returns its plain topic.
func (ch *change) topic(name string) (*kernel.Topic, bool) {
	ch.lock(lockTopic, name)
	return ch.state.Topic(ch.tenant.Name(), kernel.Plain, name)
}

// confirmMissing runs lookup, which reports whether this node's catalog has an object. A node without a lease may lack
// an object that another client has declared, so if such a node finds nothing, confirmMissing waits for a lease and
// runs lookup again. The error is CodeUnavailable.
func (s *Service) confirmMissing(ctx context.Context, lookup func() bool) error {
	current := s.cfg.Controller.HasLease()
	if lookup() || current {
		return nil
	}
	if err := s.cfg.Controller.AwaitLease(ctx); err != nil {
		return err
	}
	lookup()
	return nil
}

// errClosed means that a share group or topic was deleted, closed for deletion or moved after the
// request looked it up.
var errClosed = kernel.NewError(kernel.CodeUnavailable, "the queue is being deleted or moved")

// closedIfMissing converts a leader's CodeNotFound and rpc.ErrMoved to errClosed.
func closedIfMissing(err error) error {
	if kernel.CodeOf(err) == kernel.CodeNotFound || errors.Is(err, rpc.ErrMoved) {
		return errClosed
	}
	return err
}

// retry repeats fn while it returns errClosed.
func (s *Service) retry(ctx context.Context, fn func() error) error {
	for {
		changed := s.cfg.Controller.Changed()
		if err := fn(); err != errClosed {
			return err
		}
		select {
		case <-changed:
		case <-time.After(retryInterval):
		case <-ctx.Done():
			return errClosed
		}
	}
}

// syncTimeout bounds the wait for a leader after a change that needs no answer from it.
const syncTimeout = 5 * time.Second

// sync waits until the leader at loc has applied the latest changes to the topics, or to all
// topics if none are given. It reports no error: the change is committed, and a later leader
// applies it too.
func (s *Service) sync(ctx context.Context, loc kernel.Location, topics ...kernel.TopicID) {
	if s.isCopy() {
		return
	}

	req := &datagrouppb.SyncRequest{Revision: s.view.State().Revision()}
	for _, id := range topics {
		req.Topics = append(req.Topics, id[:])
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	_, _ = s.cfg.Groups.Ops(loc).Sync(ctx, req)
}

// syncTopic is sync for all leaders of a topic.
func (s *Service) syncTopic(ctx context.Context, t *kernel.Topic) {
	var wg sync.WaitGroup
	for _, loc := range t.Locations() {
		wg.Go(func() { s.sync(ctx, loc, t.ID) })
	}
	wg.Wait()
}

// shareGroup is a share group with its topic, as of a catalog revision.
type shareGroup struct {
	*catalog.ShareGroup
	topic    *kernel.Topic
	revision uint64
}

// findGroup returns the share group at an address. Its topic is set even if the group is missing.
func findGroup(s *catalog.State, addr kernel.ShareGroupAddress) (g shareGroup, ok bool) {
	g.topic, g.ShareGroup = metacache.Lookup(s, addr)
	g.revision = s.Revision()
	return g, g.ShareGroup != nil
}

// currentGroup is findGroup on this node's catalog; see confirmMissing.
func (s *Service) currentGroup(ctx context.Context, addr kernel.ShareGroupAddress) (g shareGroup, ok bool, err error) {
	err = s.confirmMissing(ctx, func() bool {
		g, ok = findGroup(s.view.State(), addr)
		return ok
	})
	return g, ok, err
}

// ops returns the operations of a share group at its leaders.
func (s *Service) ops(g shareGroup) datagroup.ShareGroup {
	return s.cfg.Groups.ShareGroup(g.topic, g.Address.Group, g.Created, g.revision)
}

// count returns a share group's counts or errClosed. If touch is set, the call also restarts the queue's x-expires
// timer.
func (s *Service) count(ctx context.Context, g shareGroup, touch bool) (*datagrouppb.Counts, error) {
	counts, err := s.ops(g).Count(ctx, touch)
	return counts, closedIfMissing(err)
}
