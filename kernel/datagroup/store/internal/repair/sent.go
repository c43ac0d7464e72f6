package repair

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// A replica that receives a checkpoint fetches its segments afterwards. Until it has them, the sender keeps their
// files and starts no compaction, which the receiver could not carry out without the inputs. Both cost the sender disk
// space, so only a receiver that makes progress may cause them.
//
// The sender keeps a checkpoint while it sends it, and then in place of the receiver's previous one. A receiver is
// stalled once it has stored nothing new for stallTime. Nothing is kept for a stalled receiver, and further attempts
// do not change that. Its progress does.
//
// An early release is safe. A receiver that finds a segment gone installs a newer checkpoint; see rebase.go.

const (
	// stallTime is how long a receiver may store nothing new before its checkpoint is released.
	stallTime = time.Minute
	// reportDelay is how long after a transfer the receiver's report may still describe its state before it.
	reportDelay = 2 * time.Second
	// forgetTime is how long a stalled receiver is remembered after its last transfer. It may have been removed.
	forgetTime = 24 * time.Hour
)

// Checkpoint is a checkpoint that is sent to a peer.
type Checkpoint struct {
	Index uint64
	// Pin protects those of its segments that still exist from deletion, until release is called.
	Pin func() (release func())
}

// SentCheckpoints keeps the checkpoints whose segments peers are fetching. Times are monotonic nanoseconds. The zero
// value is ready for use, and safe for concurrent use.
type SentCheckpoints struct {
	mu        sync.Mutex
	receivers map[string]*receiver // by Raft ID
}

// receiver is a peer that was offered a checkpoint and has not been complete since.
type receiver struct {
	transfers int // in progress, and begun before the receiver stalled

	checkpoint *Checkpoint // the last that has arrived; may be nil
	release    func()      // nil unless the checkpoint is pinned
	endedAt    int64       // when the last transfer ended

	fetched    uint64 // the last report of raftgroup.Progress.Fetched
	progressAt int64
}

func (r *receiver) stalled(now int64) bool { return now-r.progressAt >= int64(stallTime) }

// setPinned pins or releases the segments of the receiver's checkpoint.
func (r *receiver) setPinned(pinned bool) {
	switch {
	case pinned && r.release == nil && r.checkpoint != nil:
		r.release = r.checkpoint.Pin()
	case !pinned && r.release != nil:
		r.release()
		r.release = nil
	}
}

// Begin records that a checkpoint is being sent to the peer with the Raft ID to. The caller must call end once, and
// say whether the whole checkpoint has arrived.
func (s *SentCheckpoints) Begin(to string, c Checkpoint, now int64) (end func(arrived bool, now int64)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.receiver(to, now)
	var release func()
	if !r.stalled(now) {
		r.transfers++
		release = c.Pin()
	}

	return func(arrived bool, now int64) {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.receiver(to, now).endTransfer(c, arrived, now)
		if release != nil {
			r.transfers--
			release()
		}
	}
}

// receiver returns the state of a peer, and creates it if necessary. The caller holds mu.
func (s *SentCheckpoints) receiver(id string, now int64) *receiver {
	if s.receivers == nil {
		s.receivers = make(map[string]*receiver)
	}
	if s.receivers[id] == nil {
		s.receivers[id] = &receiver{progressAt: now, endedAt: now}
	}
	return s.receivers[id]
}

// endTransfer replaces the receiver's checkpoint if c has arrived. Only the first arrival counts as progress.
func (r *receiver) endTransfer(c Checkpoint, arrived bool, now int64) {
	r.endedAt = now
	if !arrived {
		return
	}

	if r.checkpoint == nil {
		r.progressAt = now
	}
	r.setPinned(false)
	r.checkpoint = &c
	r.setPinned(!r.stalled(now))
}

// Update releases the checkpoints of the receivers that are complete or stalled. It must be called about once a
// second. progress returns a peer's last report, and false if there is none.
func (s *SentCheckpoints) Update(now int64, progress func(raftID string) (raftgroup.Progress, bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, r := range s.receivers {
		report, known := progress(id)
		if known {
			if report.Fetched > r.fetched {
				r.progressAt = now
			}
			r.fetched = report.Fetched // it falls when the peer restarts
		}

		sinceTransfer := time.Duration(now - r.endedAt)
		installed := r.checkpoint != nil && report.Applied >= r.checkpoint.Index
		complete := installed && report.Complete && sinceTransfer >= reportDelay
		gone := r.stalled(now) && sinceTransfer >= forgetTime

		r.setPinned(!complete && !r.stalled(now))
		if (complete || gone) && r.transfers == 0 {
			delete(s.receivers, id)
		}
	}
}

// Any reports whether compaction must wait, because a peer is receiving a checkpoint or fetching its segments.
func (s *SentCheckpoints) Any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, r := range s.receivers {
		if r.transfers > 0 || r.release != nil {
			return true
		}
	}
	return false
}
