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

// saver stores the cursors that acks and QoS 2 calls have changed.
type saver struct {
	round sync.Mutex // held by saveAll; acquired before box.mu

	// box.mu guards these.
	dirty    []*session
	outcomes []outcome
	timed    bool // a timer will call saveAll
	urgent   bool // a goroutine will call saveAll
}

// outcome is a QoS 2 call that waits for a commit.
type outcome struct {
	consumer *consumer
	packetID uint16
	bind     bool
	err      error
}

// saveSoon has a session's cursor stored within about saveDelay. The caller holds mu.
func (b *box) saveSoon(s *session) {
	if !s.dirty {
		s.dirty = true
		b.saver.dirty = append(b.saver.dirty, s)
		b.saveAfter(saveDelay)
	}
}

func (b *box) saveAfter(delay time.Duration) {
	if !b.saver.timed {
		b.saver.timed = true
		time.AfterFunc(delay, b.saveInBackground)
	}
}

// reportAfterSave starts a commit at once, and reports o after it. The caller holds mu.
func (b *box) reportAfterSave(o outcome) {
	b.saver.outcomes = append(b.saver.outcomes, o)
	if !b.saver.urgent {
		b.saver.urgent = true
		go b.saveInBackground()
	}
}

func (b *box) saveInBackground() { _ = b.saveAll() } // a failure is retried or ends the box

// awaitSave calls saveAll, but stops waiting when ctx ends. A leader with a slow disk must not delay the transfer of
// its leadership.
func (b *box) awaitSave(ctx context.Context) error {
	saved := make(chan error, 1)
	go func() { saved <- b.saveAll() }()
	select {
	case err := <-saved:
		return err
	case <-ctx.Done():
		return errTimedOut
	}
}

// saveAll returns when the changes to all cursors so far are committed.
func (b *box) saveAll() error {
	v := &b.saver
	v.round.Lock()
	defer v.round.Unlock()

	b.mu.Lock()
	v.timed = false
	v.urgent = false
	outcomes := v.outcomes
	v.outcomes = nil
	err := b.err()
	if len(v.dirty) > 0 {
		err = b.saveDirty()
	}

	for i := range outcomes {
		o := &outcomes[i]
		o.err = cmp.Or(o.err, err)
		if o.err == nil && o.bind && o.consumer.session.epoch != o.consumer.epoch {
			o.err = errFenced // the next connection sends it
		}
	}
	b.mu.Unlock()
	report(outcomes)
	return err
}

// saveDirty stores the cursors that are dirty now. The caller holds mu and saver.round.
func (b *box) saveDirty() error {
	if err := b.writable(); err != nil {
		if b.err() == nil {
			b.saveAfter(retryPause)
		}
		return err
	}

	dirty := b.saver.dirty
	b.saver.dirty = nil
	return b.saveSessions(dirty, func(s *session) (kernel.KV, bool) {
		s.dirty = false
		if !s.online { // Raise the floors now, so that the session can leave memory. The sweeper may be far behind.
			return b.checkpoint(s), true
		}
		b.moved[s] = false
		return b.cursorWrite(s), true
	})
}

// saveSessions commits the write, if any, of each session that still exists. The caller holds mu, which is
// released during the commits.
func (b *box) saveSessions(sessions []*session, write func(*session) (kernel.KV, bool)) error {
	for len(sessions) > 0 {
		var writes []kernel.KV
		n := 0
		for size := 0; n < min(len(sessions), commitKeys) && size < commitBytes; n++ {
			s := sessions[n]
			s.users++
			if !s.exists || b.sessions[s.clientID] != s {
				continue
			}
			if w, ok := write(s); ok {
				writes = append(writes, w)
				size += len(w.Key) + len(w.Value)
			}
		}

		err := b.commit(writes, nil)
		for _, s := range sessions[:n] {
			b.done(s)
		}

		if err != nil {
			return err
		}
		sessions = sessions[n:]
	}
	return nil
}

// report calls the receivers, once for each run of equal outcomes.
func report(outcomes []outcome) {
	var ids []uint16
	for i, o := range outcomes {
		ids = append(ids, o.packetID)
		if i+1 < len(outcomes) {
			if next := outcomes[i+1]; next.consumer == o.consumer && next.bind == o.bind && next.err == nil && o.err == nil {
				continue
			}
		}

		switch to, ok := o.consumer.to.(kernel.QoS2Receiver); {
		case !ok:
		case o.bind:
			to.Bound(ids, o.err)
		default:
			to.Received(ids, o.err)
		}
		ids = ids[:0]
	}
}
