package inbox

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// saveDelay is how long acks wait so that they share a commit.
const saveDelay = 10 * time.Millisecond

// saver stores the cursors that acks and QoS 2 calls have changed. A session's cursor determines its floors: for each
// subscription, the lowest offset that it still needs. The sweeper removes what lies below the floors, so they rise only
// with or after the proposal of the cursor; see invariant 4 in DESIGN.md.
type saver struct {
	// round is held by saveAll, so that a call that finds no dirty session still waits for the commit of an earlier
	// call. It is acquired before inboxSet.mu.
	round sync.Mutex

	// inboxSet.mu guards these.
	dirty   []*session
	results []qos2Result
	timed   bool // a timer will call saveAll
	urgent  bool // a goroutine will call saveAll
}

// qos2Result is the result of a QoS 2 call, which the consumer's kernel.QoS2Receiver gets once the cursor is committed.
type qos2Result struct {
	consumer *consumer
	packetID uint16
	bind     bool // the call is BindQoS2, which precedes the PUBLISH; otherwise it is AcceptQoS2, which precedes the PUBREL
	err      error
}

// saveSoon has a session's cursor stored within about saveDelay. The caller holds mu.
func (set *inboxSet) saveSoon(s *session) {
	if !s.dirty {
		s.dirty = true
		set.saver.dirty = append(set.saver.dirty, s)
		set.saveAfter(saveDelay)
	}
}

func (set *inboxSet) saveAfter(delay time.Duration) {
	if !set.saver.timed {
		set.saver.timed = true
		time.AfterFunc(delay, set.saveInBackground)
	}
}

// reportAfterSave starts a commit at once, and reports r after it. The caller holds mu.
func (set *inboxSet) reportAfterSave(r qos2Result) {
	set.saver.results = append(set.saver.results, r)
	if !set.saver.urgent {
		set.saver.urgent = true
		go set.saveInBackground()
	}
}

func (set *inboxSet) saveInBackground() { _ = set.saveAll() } // a failure is retried or ends the inbox set

// awaitSave calls saveAll, but stops waiting when ctx ends. A leader with a slow disk must not delay the transfer of
// its leadership.
func (set *inboxSet) awaitSave(ctx context.Context) error {
	saved := make(chan error, 1)
	go func() { saved <- set.saveAll() }()
	select {
	case err := <-saved:
		return err
	case <-ctx.Done():
		return errTimedOut
	}
}

// saveAll commits the cursors of all sessions that were passed to saveSoon so far, and then reports the waiting results.
func (set *inboxSet) saveAll() error {
	v := &set.saver
	v.round.Lock()
	defer v.round.Unlock()

	set.mu.Lock()
	v.timed = false
	v.urgent = false
	results := v.results
	v.results = nil
	err := set.err()
	if len(v.dirty) > 0 {
		err = set.saveDirty()
	}

	for i := range results {
		r := &results[i]
		r.err = cmp.Or(r.err, err)
		if r.err == nil && r.bind && r.consumer.session.epoch != r.consumer.epoch {
			// A newer connection has taken over the session since the call. It got this packet ID from Attach and
			// sends the PUBLISH, so the old connection must not.
			r.err = errFenced
		}
	}
	set.mu.Unlock()
	report(results)
	return err
}

// saveDirty stores the cursors that are dirty now. The caller holds mu and saver.round.
func (set *inboxSet) saveDirty() error {
	if err := set.writable(); err != nil {
		if set.err() == nil {
			set.saveAfter(retryPause)
		}
		return err
	}

	dirty := set.saver.dirty
	set.saver.dirty = nil
	return set.saveSessions(dirty, func(s *session) (kernel.KV, bool) {
		s.dirty = false
		if !s.online { // Raise the floors now, so that the session can leave memory. The sweeper may be far behind.
			return set.raiseFloorsAndEncode(s), true
		}
		set.staleFloors[s] = cursorProposed
		return set.cursorWrite(s), true
	})
}

// saveSessions commits the write, if any, of each session that still exists. The caller holds mu, which is
// released during the commits.
func (set *inboxSet) saveSessions(sessions []*session, write func(*session) (kernel.KV, bool)) error {
	for len(sessions) > 0 {
		var writes []kernel.KV
		n := 0
		for size := 0; n < min(len(sessions), commitKeys) && size < commitBytes; n++ {
			s := sessions[n]
			// Keep the session in memory until its write is committed. If it were evicted while commit has released mu,
			// use could read the previous cursor from the store.
			s.users++
			if !s.exists || set.sessions[s.clientID] != s {
				continue
			}
			if w, ok := write(s); ok {
				writes = append(writes, w)
				size += len(w.Key) + len(w.Value)
			}
		}

		err := set.commit(writes, nil)
		for _, s := range sessions[:n] {
			set.done(s)
		}

		if err != nil {
			return err
		}
		sessions = sessions[n:]
	}
	return nil
}

// report calls the receivers, once for each run of equal results.
func report(results []qos2Result) {
	var ids []uint16
	for i, r := range results {
		ids = append(ids, r.packetID)
		if i+1 < len(results) {
			if next := results[i+1]; next.consumer == r.consumer && next.bind == r.bind && next.err == nil && r.err == nil {
				continue
			}
		}

		switch to, ok := r.consumer.to.(kernel.QoS2Receiver); {
		case !ok:
		case r.bind:
			to.Bound(ids, r.err)
		default:
			to.Received(ids, r.err)
		}
		ids = ids[:0]
	}
}
