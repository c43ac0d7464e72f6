package session

import (
	"bytes"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// sweepBatch is the number of sessions that are visited together, and so share commits.
	sweepBatch = 256
	// batchWait is how long a batch holds up the next. Visits that wait for another data group
	// continue beside later batches, up to maxVisits.
	batchWait = 100 * time.Millisecond
	maxVisits = 8 * sweepBatch
	// scanPage is the number of records that a scan reads from one snapshot.
	scanPage = 16384
)

// sweeper does the work on a manager's sessions that no client asks for: it publishes due wills, removes expired
// sessions, detaches the sessions of ended processes, and repeats failed commits. Its memory does not depend on the
// number of sessions. Each kind of work has a goroutine, so that none waits for another.
type sweeper struct {
	m               *manager
	wills, expiries *dueIndex

	// These request work, and have capacity 1.
	unsettled chan struct{} // a session could not be stored
	ended     chan struct{} // a process may have ended
	outdated  chan struct{} // sessions may have lost their owner or tenant, or exceed the maximum expiry
}

func newSweeper(m *manager) *sweeper {
	return &sweeper{
		m:         m,
		wills:     newDueIndex(willPrefix),
		expiries:  newDueIndex(expiryPrefix),
		unsettled: make(chan struct{}, 1),
		ended:     make(chan struct{}, 1),
		outdated:  make(chan struct{}, 1),
	}
}

func (s *sweeper) start() {
	wakeup.Signal(s.ended)
	go s.follow(s.wills)
	go s.follow(s.expiries)
	go s.serve(s.unsettled, s.m.ready, s.settle)
	go s.serve(s.ended, s.m.counted, s.detachEnded)
	go s.serve(s.outdated, s.m.counted, func(v *visitor) error { return s.scan(v, (*record).outdated) })
}

// schedule notes that an index has the entry d.
func (s *sweeper) schedule(d due) {
	switch {
	case d.at == 0:
	case d.publishes:
		s.wills.rewind(position{at: d.at})
	default:
		s.expiries.rewind(position{at: d.at})
	}
}

// watch is a metacache.Watcher.
func (s *sweeper) watch(_, _ *catalog.State, changes []catalog.Op) {
	if changes == nil {
		wakeup.Signal(s.ended)
		wakeup.Signal(s.outdated)
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.EndProcess, catalog.RegisterProcess:
			wakeup.Signal(s.ended)
		case catalog.DropUser:
			s.dropped(subject{user: op.Name})
		case catalog.PutRevocation:
			s.dropped(subject{user: op.User})
		case catalog.DropTenant:
			s.dropped(subject{tenant: op.Name})
		}
	}
}

// dropped requests a scan if a deleted tenant or user may have sessions here.
func (s *sweeper) dropped(of subject) {
	if !closed(s.m.counted) || s.m.usage(of).records > 0 {
		wakeup.Signal(s.outdated)
	}
}

// follow does the work in an index as it becomes due.
func (s *sweeper) follow(x *dueIndex) {
	m := s.m
	if await(m.ctx, m.ready) != nil {
		return
	}

	v := newVisitor(m)
	for {
		p, ok := x.await(m)
		if !ok {
			return
		}
		m.retry(func() error {
			names, err := x.read(m, p)
			v.visit(names, true)
			return err
		})
	}
}

// serve calls work after each request, once start is closed.
func (s *sweeper) serve(requests, start <-chan struct{}, work func(*visitor) error) {
	v := newVisitor(s.m)
	for await(s.m.ctx, start) == nil && await(s.m.ctx, requests) == nil {
		if !s.m.retry(func() error { return work(v) }) {
			return
		}
	}
}

// settle tries again to store the sessions whose last commit failed.
func (s *sweeper) settle(v *visitor) error {
	m := s.m
	if !wakeup.Sleep(m.ctx, retryPause) {
		return nil
	}
	m.mu.Lock()
	names := slices.Collect(maps.Keys(m.unsettled))
	m.mu.Unlock()
	for batch := range slices.Chunk(names, sweepBatch) {
		v.visit(batch, true)
	}
	return nil
}

// detachEnded detaches the sessions of ended processes, if there are any.
func (s *sweeper) detachEnded(v *visitor) error {
	if !slices.ContainsFunc(s.m.attachedProcesses(), s.m.cfg.View.State().ProcessEnded) {
		return nil
	}
	return s.scan(v, (*record).abandoned)
}

// scan visits the stored sessions that match.
func (s *sweeper) scan(v *visitor, match func(*record) bool) error {
	m := s.m
	r := &record{m: m, Session: &sessionpb.Session{}}
	var names []name
	for next := []byte(sessionPrefix); next != nil && m.ctx.Err() == nil; {
		from := next
		next = nil
		read := 0
		err := m.store.IterateFrom([]byte(sessionPrefix), from, func(key, value []byte) error {
			if read == scanPage || len(names) == sweepBatch {
				next = bytes.Clone(key)
				return kv.ErrStop
			}
			read++
			r.name = parseKey(key)
			if decode(key, value, r.Session) == nil && match(r) { // countStored logs corrupt records
				names = append(names, r.name)
			}
			return nil
		})
		if err != nil {
			return err
		}
		v.visit(names, false)
		names = nil
	}
	return nil
}

// visitor does the due work of sessions in paced batches.
type visitor struct {
	m      *manager
	visits chan struct{} // semaphore
}

func newVisitor(m *manager) *visitor { return &visitor{m, make(chan struct{}, maxVisits)} }

// visit does the due work of a batch of sessions. It then pauses for as long as the work took, less for a partial
// batch, so that a long run of work leaves at least half of the time to clients. With skipLocked it leaves out sessions
// that are in use, whose work is scheduled again when they are released.
func (v *visitor) visit(names []name, skipLocked bool) {
	m := v.m
	if len(names) == 0 || m.ctx.Err() != nil {
		return
	}

	began := m.cfg.Now()
	done := make(chan struct{})
	var left atomic.Int64
	left.Store(int64(len(names)))

	for _, n := range names {
		v.visits <- struct{}{}
		go func() {
			m.visit(n, skipLocked)
			<-v.visits
			if left.Add(-1) == 0 {
				close(done)
			}
		}()
	}

	select {
	case <-done:
	case <-time.After(batchWait):
	}
	wakeup.Sleep(m.ctx, min(m.cfg.Now().Sub(began), batchWait)*time.Duration(len(names))/sweepBatch)
}

// visit does a session's due work. Work that fails is scheduled again.
func (m *manager) visit(n name, skipLocked bool) {
	e := m.pin(n)
	if !skipLocked {
		e.mu.Lock()
	} else if !e.mu.TryLock() {
		m.unpin(n, e)
		return
	}
	if r, err := m.open(n, e); err == nil {
		r.finish()
	}
}
