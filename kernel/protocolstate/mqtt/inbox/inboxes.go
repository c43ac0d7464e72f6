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
)

const (
	// maxReaders is the number of consumers of a data group that read their backlogs at a time.
	maxReaders = 8
	// rejoinWait is how long the consumers of a box that has failed may take to join the next one.
	rejoinWait = 10 * time.Second
)

var (
	errDropped  = &kernel.Error{Code: kernel.CodeNotFound, Detail: "the session was deleted with its tenant"}
	errTimedOut = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "timed out waiting for the messages of the session"}
)

// Inboxes holds the inboxes of one data group for one term. It is safe for concurrent use, but the caller must
// serialize the calls that change one session. A method with the parameter more commits those writes together with its
// own, even if it has no writes of its own. After CodeUnknown or CodeUnavailable a call may be repeated.
type Inboxes struct {
	service   *Service
	leader    *leader.Leader
	current   chan struct{} // closed once the view has every inbox topic that has stored state
	paused    atomic.Bool
	readers   chan struct{} // semaphore
	rejoining atomic.Int32  // boxes that were replaced within rejoinWait

	mu        sync.RWMutex
	boxes     map[kernel.TopicID]*box
	coverages map[string]*coverage // by tenant
}

func newInboxes(s *Service, l *leader.Leader) *Inboxes {
	return &Inboxes{
		service:   s,
		leader:    l,
		current:   make(chan struct{}),
		readers:   make(chan struct{}, maxReaders),
		boxes:     make(map[kernel.TopicID]*box),
		coverages: make(map[string]*coverage),
	}
}

// start opens the boxes that have stored state, and deletes the state of deleted topics.
func (ib *Inboxes) start() {
	ctx := ib.leader.Context()
	var unknown []kernel.TopicID
	for {
		topics, err := ib.storedTopics()
		unknown = slices.DeleteFunc(topics, func(id kernel.TopicID) bool { return ib.box(id) != nil })
		if err == nil && len(unknown) > 0 {
			err = ib.leader.SyncCatalog(ctx)
		}
		if err == nil {
			break
		}
		if !kernel.Sleep(ctx, retryPause) {
			return
		}
	}

	close(ib.current)
	for _, id := range unknown {
		if ib.box(id) == nil {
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
		if !kernel.Sleep(ctx, retryPause) {
			return
		}
	}
}

// box returns the box of an inbox topic of this data group, or nil if the view has no such topic.
func (ib *Inboxes) box(id kernel.TopicID) *box {
	ib.mu.RLock()
	b := ib.boxes[id]
	ib.mu.RUnlock()

	if b != nil {
		return b
	}
	topic, ok := ib.service.cfg.View.State().TopicByID(id)
	if !ok || topic.Kind != kernel.Inbox || topic.Location != ib.leader.Location() {
		return nil
	}

	ib.mu.Lock()
	defer ib.mu.Unlock()

	b = ib.boxes[id]
	if b == nil {
		b = newBox(ib, topic)
		ib.boxes[id] = b
		if !ib.service.leading.Go(func() { ib.serve(b) }) {
			b.fail(rpc.ErrNotLeader)
		}
	}
	return b
}

// The background tasks of a box.
var (
	stateTask   = leader.RetriedTask("sessions", "The messages of MQTT sessions cannot be read or written")
	compactTask = leader.RetriedTask("cleanup", "The space of MQTT sessions cannot be freed")
)

// serve runs a box, and replaces it after a failure.
func (ib *Inboxes) serve(b *box) {
	l := ib.leader
	err := b.run()
	if !errors.Is(err, errDropped) && kernel.Sleep(l.Context(), retryPause) {
		l.TenantTasks(b.tenant).Report(stateTask, err)
		ib.service.warnings.Warn().Err(err).Str("vhost", b.tenant).
			Msg("failed to read or write the state of MQTT sessions; loading it again")
	}

	for l.Store().SyncAllAcks(l.Context(), l.Term()) != nil { // waits for the writes that b has proposed
		if !kernel.Sleep(l.Context(), retryPause) {
			return
		}
	}

	if !errors.Is(err, errDropped) {
		ib.rejoining.Add(1)
		time.AfterFunc(rejoinWait, func() { ib.rejoining.Add(-1) })
	}

	ib.mu.Lock()
	delete(ib.boxes, b.topic)
	ib.mu.Unlock()

	if ib.box(b.topic) == nil {
		ib.deleteState(b.topic)
	}
}

func (ib *Inboxes) allBoxes() []*box {
	ib.mu.RLock()
	defer ib.mu.RUnlock()
	return slices.Collect(maps.Values(ib.boxes))
}

func (ib *Inboxes) topicOf(tenant string) (*kernel.Topic, bool) {
	return ib.service.cfg.View.State().Topic(tenant, kernel.Inbox, routing.InboxTopic(ib.leader.Location().Group))
}

// tenantBox returns the open box of a tenant, or nil if it has none.
func (ib *Inboxes) tenantBox(ctx context.Context, tenant string) (*box, error) {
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

	return ib.openBox(ctx, topic.ID, 0)
}

// openBox returns the open box of a topic that existed at a catalog revision.
func (ib *Inboxes) openBox(ctx context.Context, id kernel.TopicID, revision uint64) (*box, error) {
	b := ib.box(id)
	if b == nil {
		if err := ib.leader.Sync(ctx, id, revision); err != nil {
			return nil, err
		}
		b = ib.box(id)
		if b == nil {
			return nil, errDropped
		}
	}

	if err := b.await(ctx, b.opened); err != nil {
		return nil, err
	}
	return b, nil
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
	b, err := ib.openBox(ctx, req.Topic, req.Revision)
	if err != nil {
		return nil, err
	}
	if err := ib.checkSlot(b.tenant, req.Options.Session); err != nil {
		return nil, err
	}
	c, err := b.join(req, to)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// SyncAcks implements leader.Inboxes.
func (ib *Inboxes) SyncAcks(ctx context.Context) error {
	for _, b := range ib.allBoxes() {
		if err := b.awaitSave(ctx); err != nil && !errors.Is(err, errDropped) {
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
	for _, b := range ib.allBoxes() {
		if t := b.totals.Load(); t != nil && b.ctx.Err() == nil {
			totals[b.tenant] = *t
		}
	}
	return totals
}
