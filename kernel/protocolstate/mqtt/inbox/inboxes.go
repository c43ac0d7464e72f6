package inbox

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// maxReaders is the number of consumers of a data group that read their backlogs at a time.
	maxReaders = 8
	// rejoinWait is how long the consumers of an inbox set that has failed may take to join the next one.
	rejoinWait = 10 * time.Second
)

var (
	errDropped  = &kernel.Error{Code: kernel.CodeNotFound, Detail: "the session was deleted with its tenant"}
	errTimedOut = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "timed out waiting for the messages of the session"}
)

// Inboxes holds the inboxes of one data group for one term. It is safe for concurrent use, but the caller must
// serialize the calls that change one session. A method with the parameter extraWrites commits those writes together
// with its own, even if it has no writes of its own. After CodeUnknown or CodeUnavailable a call may be repeated.
type Inboxes struct {
	service   *Service
	leader    *leader.Leader
	elected   time.Time     // not before the election of this leader
	current   chan struct{} // closed once the view has every inbox topic that has stored state
	paused    atomic.Bool
	readers   chan struct{} // semaphore
	rejoining atomic.Int32  // inbox sets that were replaced within rejoinWait

	mu        sync.RWMutex
	sets      map[kernel.TopicID]*inboxSet
	coverages map[string]*coverage // by tenant
}

func newInboxes(s *Service, l *leader.Leader) *Inboxes {
	return &Inboxes{
		service:   s,
		leader:    l,
		elected:   time.Now(),
		current:   make(chan struct{}),
		readers:   make(chan struct{}, maxReaders),
		sets:      make(map[kernel.TopicID]*inboxSet),
		coverages: make(map[string]*coverage),
	}
}

// awaitFormerLease waits until no earlier leader can have a lease. That is normally so at the election, but not if the
// other nodes took a running leader for crashed. With its lease, that leader would confirm and drop the messages for a
// subscription that it does not know.
func (ib *Inboxes) awaitFormerLease(ctx context.Context) error {
	left := ib.service.cfg.MaxLease() - time.Since(ib.elected)
	isOnlyVoter := ib.leader.Store().Raft().Lease() == raftgroup.Forever
	if left <= 0 || isOnlyVoter || wakeup.Sleep(ctx, left) {
		return nil
	}
	return errTimedOut
}

// start opens the inbox sets that have stored state, and deletes the state of deleted topics.
func (ib *Inboxes) start() {
	ctx := ib.leader.Context()
	var unknown []kernel.TopicID
	for {
		topics, err := ib.storedTopics()
		unknown = slices.DeleteFunc(topics, func(id kernel.TopicID) bool { return ib.inboxSet(id) != nil })
		if err == nil && len(unknown) > 0 {
			err = ib.leader.SyncCatalog(ctx)
		}
		if err == nil {
			break
		}
		if !wakeup.Sleep(ctx, retryPause) {
			return
		}
	}

	close(ib.current)
	for _, id := range unknown {
		if ib.inboxSet(id) == nil {
			ib.deleteState(id)
		}
	}
}

func (ib *Inboxes) storedTopics() (topics []kernel.TopicID, _ error) {
	for next := []byte(keyPrefix); ; {
		key, err := ib.leader.Store().FirstKey([]byte(keyPrefix), next)
		if len(key) < len(keyPrefix)+len(kernel.TopicID{}) {
			return topics, err
		}
		id := kernel.TopicID(key[len(keyPrefix):])
		topics = append(topics, id)
		next = keysOf(id).kind(0xff, 0)
	}
}

// deleteState deletes the keys of a deleted topic.
func (ib *Inboxes) deleteState(id kernel.TopicID) {
	ctx := ib.leader.Context()
	for ib.leader.DeleteKeys(ctx, keysOf(id), nil) != nil {
		if !wakeup.Sleep(ctx, retryPause) {
			return
		}
	}
}

// inboxSet returns the inbox set of an inbox topic of this data group, or nil if the view has no such topic.
func (ib *Inboxes) inboxSet(id kernel.TopicID) *inboxSet {
	ib.mu.RLock()
	set := ib.sets[id]
	ib.mu.RUnlock()

	if set != nil {
		return set
	}
	topic, ok := ib.service.cfg.View.State().TopicByID(id)
	if !ok || topic.Kind != kernel.Inbox || topic.Location != ib.leader.Location() {
		return nil
	}

	ib.mu.Lock()
	defer ib.mu.Unlock()

	set = ib.sets[id]
	if set == nil {
		set = newInboxSet(ib, topic)
		ib.sets[id] = set
		if !ib.service.leading.Go(func() { ib.serve(set) }) {
			set.fail(rpc.ErrNotLeader)
		}
	}
	return set
}

// The background tasks of an inbox set.
var (
	stateTask   = leader.RetriedTask("sessions", "The messages of MQTT sessions cannot be read or written")
	compactTask = leader.RetriedTask("cleanup", "The space of MQTT sessions cannot be freed")
)

// serve runs an inbox set, and replaces it after a failure.
func (ib *Inboxes) serve(set *inboxSet) {
	l := ib.leader
	err := set.run()
	if !errors.Is(err, errDropped) && wakeup.Sleep(l.Context(), retryPause) {
		l.TenantTasks(set.tenant).Report(stateTask, err)
		ib.service.warnings.Warn().Err(err).Str("vhost", set.tenant).
			Msg("failed to read or write the state of MQTT sessions; loading it again")
	}

	for l.Store().SyncAllAcks(l.Context(), l.Term()) != nil { // waits for the writes that set has proposed
		if !wakeup.Sleep(l.Context(), retryPause) {
			return
		}
	}

	if !errors.Is(err, errDropped) {
		ib.rejoining.Add(1)
		time.AfterFunc(rejoinWait, func() { ib.rejoining.Add(-1) })
	}

	ib.mu.Lock()
	delete(ib.sets, set.topic)
	ib.mu.Unlock()

	if ib.inboxSet(set.topic) == nil {
		ib.deleteState(set.topic)
	}
}

func (ib *Inboxes) allSets() []*inboxSet {
	ib.mu.RLock()
	defer ib.mu.RUnlock()
	return slices.Collect(maps.Values(ib.sets))
}

func (ib *Inboxes) topicOf(tenant string) (*kernel.Topic, bool) {
	return ib.service.cfg.View.State().Topic(tenant, kernel.Inbox, routing.InboxTopic(ib.leader.Location().Group))
}

// tenantSet returns the open inbox set of a tenant, or nil if it has none.
func (ib *Inboxes) tenantSet(ctx context.Context, tenant string) (*inboxSet, error) {
	topic, ok := ib.topicOf(tenant)
	if !ok {
		select {
		case <-ib.current:
		case <-ib.leader.Context().Done():
			return nil, rpc.ErrNotLeader
		case <-ctx.Done():
			return nil, errTimedOut
		}
		if topic, ok = ib.topicOf(tenant); !ok {
			return nil, nil
		}
	}

	return ib.openSet(ctx, topic.ID, 0)
}

// openSet returns the open inbox set of a topic that existed at a catalog revision.
func (ib *Inboxes) openSet(ctx context.Context, id kernel.TopicID, revision uint64) (*inboxSet, error) {
	set := ib.inboxSet(id)
	if set == nil {
		if err := ib.leader.Sync(ctx, id, revision); err != nil {
			return nil, err
		}
		set = ib.inboxSet(id)
		if set == nil {
			return nil, errDropped
		}
	}

	if err := set.await(ctx, set.opened); err != nil {
		return nil, err
	}
	return set, nil
}

func (ib *Inboxes) coverageOf(tenant string) *coverage {
	ib.mu.Lock()
	defer ib.mu.Unlock()
	c := ib.coverages[tenant]
	if c == nil {
		c = &coverage{inboxes: ib, tenant: tenant, changing: make(chan struct{}, 1)}
		ib.coverages[tenant] = c
	}
	return c
}

// Join implements leader.Inboxes.
func (ib *Inboxes) Join(ctx context.Context, req *datagroup.JoinRequest, to kernel.Receiver) (datagroup.Consumer, error) {
	set, err := ib.openSet(ctx, req.Topic, req.Revision)
	if err != nil {
		return nil, err
	}
	if err := ib.checkSlot(set.tenant, req.Options.Session); err != nil {
		return nil, err
	}
	c, err := set.join(req, to)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// SyncAcks implements leader.Inboxes.
func (ib *Inboxes) SyncAcks(ctx context.Context) error {
	for _, set := range ib.allSets() {
		if err := set.awaitSave(ctx); err != nil && !errors.Is(err, errDropped) {
			return err
		}
	}
	return nil
}

// PauseDelivery implements leader.Inboxes.
func (ib *Inboxes) PauseDelivery(paused bool) { ib.paused.Store(paused) }

// Totals returns the pending deliveries of all sessions, by tenant. It does not block. The numbers
// are a few seconds old, and Ready is an estimate if sessions that share a filter differ in progress.
func (ib *Inboxes) Totals() map[string]Totals {
	totals := make(map[string]Totals)
	for _, set := range ib.allSets() {
		if t := set.totals.Load(); t != nil && set.ctx.Err() == nil {
			totals[set.tenant] = *t
		}
	}
	return totals
}
