package session

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// epochBits is the number of epoch bits that count within a term.
	epochBits = 40
	// retryPause is the delay before failed background work is repeated.
	retryPause = time.Second
	// maxOfflineCommits limits the concurrent commits of sessions without a connection, so that
	// they cannot fill the log entries that publishes and attaches wait for.
	maxOfflineCommits = 256
)

// manager owns the sessions of one data group for one term. It implements
// sessionpb.ManagerServer.
type manager struct {
	sessionpb.UnsafeManagerServer
	*Service
	ctx     context.Context // ends with the term
	leader  *leader.Leader
	store   *store.Replica
	inboxes *inbox.Inboxes
	ready   chan struct{} // closed once sessions can be locked
	counted chan struct{} // closed once tally includes the sessions of earlier terms
	// impatient is closed countWait after the start of the term.
	impatient chan struct{}
	tally     *tally
	sweeper   *sweeper

	epochs         atomic.Uint64
	miscounted     atomic.Bool   // the tally will stay incomplete
	detaching      atomic.Int64  // calls of Detach in progress
	offlineCommits chan struct{} // semaphore

	mu        sync.Mutex
	entries   map[name]*entry
	unsettled map[name]struct{} // entries with a failed commit or unsaved writes
}

// entry is what the manager keeps in memory for a session that is attached, is being changed, or could not be stored.
// Other sessions have no entry.
type entry struct {
	mu    sync.Mutex // held while the session changes; guards the fields below users
	users int32      // callers that hold or await mu; guarded by the manager's mutex
	keep  bool       // the entry stays even without users; also guarded by the manager's mutex

	known     bool              // counted is set
	counted   share             // its part of the tally
	stored    []byte            // the encoded record; nil if it must be read
	takeovers *rate.Limiter     // nil until the first takeover
	unsaved   map[string][]byte // writes that the disk had no space for; nil values delete
}

func (s *Service) newManager(ctx context.Context, l *leader.Leader) *manager {
	m := &manager{
		Service:        s,
		leader:         l,
		store:          l.Store(),
		inboxes:        s.cfg.Inboxes.At(l),
		tally:          newTally(s.cfg.View.Accounts().Until(l.Context(), account.Subscriptions)),
		ready:          make(chan struct{}),
		counted:        make(chan struct{}),
		offlineCommits: make(chan struct{}, maxOfflineCommits),
		impatient:      make(chan struct{}),
		entries:        make(map[name]*entry),
		unsettled:      make(map[name]struct{}),
	}
	m.ctx = ctx
	m.sweeper = newSweeper(m)
	m.epochs.Store(l.Term() << epochBits)
	time.AfterFunc(countWait, func() { close(m.impatient) })
	s.cfg.Router.Register(ctx, l.Location(), &sessionpb.Manager_ServiceDesc, m)
	m.serveListing()
	return m
}

// run does the background work of the term.
func (m *manager) run() {
	defer m.cfg.View.Watch(m.sweeper.watch)()
	// Writes apply in order, so the commit of a write without effect shows that all earlier writes have been applied.
	if !m.retry(func() error { return m.leader.Put(m.ctx, []kernel.KV{{Key: []byte(sessionPrefix)}}) }) {
		return
	}
	go m.every(m.cfg.Limits.SystemInterval, (&statistics{manager: m}).publish)
	m.sweeper.start()
	if m.retry(m.countStored) {
		close(m.counted)
		m.every(forgetInterval, m.forgetUnused)
	}
}

// The background tasks of a manager.
var (
	readTask   = leader.RetriedTask("sessions", "MQTT sessions cannot be read")
	updateTask = leader.RetriedTask("sessions", "MQTT sessions cannot be updated")
	outboxTask = leader.RetriedTask("sessions", "Wills or presence events cannot be published")
)

// retry calls fn until it succeeds, and returns false if the term ends first.
func (m *manager) retry(fn func() error) bool {
	for {
		err := fn()
		if err == nil {
			return true
		}
		if !wakeup.Sleep(m.ctx, retryPause) {
			return false
		}
		m.leader.Tasks().Report(readTask, err)
		m.limitLog.Warn().Err(err).Msg("failed to read the MQTT sessions; will retry")
	}
}

func (m *manager) every(interval time.Duration, fn func()) {
	for wakeup.Sleep(m.ctx, max(interval, time.Millisecond)) {
		fn()
	}
}

// awaitReady waits until sessions can be locked. It returns rpc.ErrNotLeader if ctx or the term
// ends first.
func (m *manager) awaitReady(ctx context.Context) error {
	if !closed(m.ready) {
		select {
		case <-m.ready:
		case <-m.ctx.Done():
		case <-ctx.Done():
		}
	}
	if cmp.Or(m.ctx.Err(), ctx.Err()) != nil {
		return rpc.ErrNotLeader
	}
	return nil
}

// pin returns a session's entry, which stays in memory until unpin.
func (m *manager) pin(n name) *entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.entries[n]
	if e == nil {
		e = &entry{}
		m.entries[n] = e
	}
	e.users++
	return e
}

func (m *manager) unpin(n name, e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e.users--
	if e.users == 0 && !e.keep {
		delete(m.entries, n)
	}
}

// lock returns a session's record as of now. The caller must call finish or finishLater.
func (m *manager) lock(ctx context.Context, n name) (*record, error) {
	if err := m.awaitReady(ctx); err != nil {
		return nil, err
	}
	e := m.pin(n)
	e.mu.Lock()
	return m.open(n, e)
}

// open reads the record of a pinned and locked entry. It releases the entry if it fails.
func (m *manager) open(n name, e *entry) (*record, error) {
	r := &record{m: m, name: n, entry: e}
	if err := r.read(); err != nil {
		r.unlock()
		return nil, err
	}
	if !e.known {
		e.known = true
		e.counted = r.share()
	}
	r.advance()
	return r, nil
}

// lockHeld locks a session for a call by the attachment h. It returns CodeFenced unless h holds the session.
func (m *manager) lockHeld(ctx context.Context, h *sessionpb.Holder) (*record, error) {
	r, err := m.lock(ctx, nameOf(h))
	if err == nil && !r.Attachment.Is(h.GetAttachment()) {
		r.finishLater()
		if movedAt, _ := m.checkSlot(r.name); movedAt != 0 {
			return nil, rpc.ErrMoved
		}
		return nil, errTakenOver(r.clientID)
	}
	return r, err
}

// unlock updates the tally, tells the sweeper of the session's next work, and releases the session.
func (r *record) unlock() {
	m := r.m
	e := r.entry
	if !r.failed {
		r.count()
	}

	unsettled := (r.failed && !r.corrupt) || len(e.unsaved) > 0
	m.mu.Lock()
	e.keep = unsettled || r.Attachment != nil
	if unsettled {
		m.unsettled[r.name] = struct{}{}
	} else {
		delete(m.unsettled, r.name)
	}
	m.mu.Unlock()
	e.mu.Unlock()

	m.unpin(r.name, e)
	// The sweeper skips a locked session, so it is told after the lock is free.
	if unsettled {
		wakeup.Signal(m.sweeper.unsettled)
	} else if !r.failed {
		m.sweeper.schedule(r.indexed)
	}
}

// closed reports whether ch is closed.
func closed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
