package broker

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Supervisor runs a new Broker for each term in which its node leads, and holds the
// state that survives leader changes. It is safe for concurrent use.
type Supervisor struct {
	*node.Node
	cfg       Config
	log       zerolog.Logger
	settings  Settings
	limits    Limits
	now       func() time.Time
	started   time.Time
	traffic   traffic
	remote    traffic // clients of other nodes that this node serves
	nodeAdmin func() *NodeAdmin

	active atomic.Pointer[Broker] // the running or starting broker
	epochs atomic.Uint64          // session attachments so far; see nextEpoch
	served atomic.Bool            // a broker has run before, so clients may reattach
}

// NewSupervisor opens the node on its data directory. A new node that joins a cluster
// waits until it is admitted or ctx ends. Errors are those of node.Open.
func NewSupervisor(ctx context.Context, cfg Config) (_ *Supervisor, err error) {
	n := &Supervisor{cfg: cfg, log: cfg.Logger, settings: *DefaultSettings(), limits: cfg.Limits.withDefaults(), now: cfg.Now}
	if n.now == nil {
		n.now = kernel.Now
	}
	if cfg.Settings != nil {
		n.settings = *cfg.Settings
	}
	n.started = n.now()
	discards := kernel.NewDiscards(n.log)
	n.traffic.discards, n.remote.discards = discards, discards
	n.nodeAdmin = sync.OnceValue(func() *NodeAdmin {
		return &NodeAdmin{node: n, access: access.NewAuthenticator(n.settings.Logins, n.log)}
	})
	limits := n.limits.Placement
	limits.RetentionBudget = cmp.Or(limits.RetentionBudget, n.settings.RetentionBudget)
	n.Node, err = node.Open(ctx, node.Config{
		DataDir: cfg.DataDir, FS: cfg.FS, KV: cfg.KV, NodeID: cfg.NodeID, Version: cfg.Version, Cluster: cfg.Cluster,
		Limits: limits, CacheBytes: n.limits.CacheBytes, Now: cfg.Now,
		Logger: n.log, Registerer: cfg.Registerer, Traffic: &n.traffic, Discards: discards,
		Serving:      func() bool { return n.active.Load() != nil },
		OnLeadership: n.stopStale, OnFailure: n.failBroker, OnDeadLetters: n.onDeadLetters, OnKV: n.onKV, OnCorruption: n.onCorruption,
	})
	if err != nil {
		return nil, err
	}
	return n, nil
}

func (n *Supervisor) failBroker(err error) {
	if b := n.active.Load(); b != nil {
		b.fail(err)
	}
}

// GuestAccess reports whether guest has the default password, and whether local
// clients without credentials get its permissions. It reads the local catalog replica.
func (n *Supervisor) GuestAccess() (defaultPassword, anonymous bool) {
	defaultPassword, hasPermissions := access.GuestAccess(n.Catalog.State())
	return defaultPassword, hasPermissions && n.settings.Anonymous && n.settings.AnonymousUser == ""
}

// startWait bounds the wait for leadership and log replay.
const startWait = 10 * time.Minute

// Open starts a single node for in-process use and returns once all confirmed data is
// loaded. Closing the broker closes the node. Errors are those of node.Open.
func Open(cfg Config) (*Broker, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startWait)
	defer cancel()
	n, err := NewSupervisor(ctx, cfg)
	if err != nil {
		return nil, err
	}
	b, err := n.Serve(ctx)
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	b.ownsNode = true
	return b, nil
}

// Serve waits until this node leads and returns a fully loaded broker. The caller closes
// it after Lost and before the next Serve. After an error the node may still lead, and
// the caller may retry.
func (n *Supervisor) Serve(ctx context.Context) (*Broker, error) {
	for {
		l, changed, err := n.Terms()
		if err != nil {
			return nil, err
		}
		if l.LeadsBoth() {
			b, err := n.serve(ctx, l)
			if err == nil {
				return b, nil
			}
			if now, _, failed := n.Terms(); now == l || failed != nil {
				return nil, err
			}
			n.log.Warn().Err(err).Msg("lost leadership while starting the broker; waiting for the next election")
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// serve starts the broker for a leadership term.
func (n *Supervisor) serve(ctx context.Context, l node.Terms) (*Broker, error) {
	b := newBroker(n, l)
	if before := n.served.Swap(true); before || !n.Alone() {
		b.failoverWait = reattachTimeout
	}
	stop := context.AfterFunc(ctx, b.cancel)
	n.active.Store(b)
	if now, _, _ := n.Terms(); now != l { // later changes reach it through stopStale
		b.leadershipLost()
	}
	err := b.start()
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		n.active.CompareAndSwap(b, nil)
		return nil, errors.Join(err, b.abandon())
	}
	return b, nil
}

// stopStale stops the broker if its terms are no longer current. The broker may be newer
// than the change that caused this call.
func (n *Supervisor) stopStale() {
	b := n.active.Load()
	if b == nil {
		return // also while the node is still opening
	}
	if now, _, _ := n.Terms(); b.lead != now {
		b.leadershipLost()
	}
}

// onDeadLetters implements placement.Config.OnDeadLetters.
func (n *Supervisor) onDeadLetters(f *placement.DeadLetterBatch) {
	if b := n.active.Load(); b != nil {
		b.deadLetter(f)
		return
	}
	for i := range f.Letters {
		f.Done(i, true) // the next leader retries
	}
}

// onKV passes applied KV writes to the running broker.
func (n *Supervisor) onKV(index uint64, written []placement.KV) {
	if b := n.active.Load(); b != nil {
		b.retained.apply(index, written)
	}
}

// onCorruption passes scrub findings to the running broker.
func (n *Supervisor) onCorruption(topic kernel.TopicID, partition int32, bad placement.CorruptRange) {
	if b := n.active.Load(); b != nil {
		b.scrubbed(topic, partition, bad)
	}
}
