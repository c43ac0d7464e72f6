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
// A standby must not harm its cluster even while it makes progress, and its first copy may take days. It therefore delays
// compaction for at most standbyDelay in any standbyPeriod, and its files are kept only while the disk has room.
//
// An early release is safe. A receiver that finds a segment gone installs a newer checkpoint; see rebase.go.

const (
	// stallTime is how long a receiver may store nothing new before its checkpoint is released.
	stallTime = time.Minute
	// reportDelay is how long after a transfer the receiver's report may still describe its state before it.
	reportDelay = 2 * time.Second
	// forgetTime is how long a stalled receiver is remembered after its last transfer. It may have been removed.
	forgetTime = 24 * time.Hour

	standbyDelay  = 10 * time.Minute
	standbyPeriod = time.Hour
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
	lowDisk   bool

	updatedAt int64
	delays    []delay       // that standbys have caused within the last standbyPeriod, oldest first
	delayed   time.Duration // their sum
}

// delay is the time between two updates during which compaction has waited for a standby.
type delay struct {
	end    int64
	length time.Duration
}

// receiver is a peer that was offered a checkpoint and has not been complete since.
type receiver struct {
	standby   bool
	transfers int // in progress, and begun before the receiver stalled

	checkpoint *Checkpoint // the last that has arrived; may be nil
	release    func()      // nil unless the checkpoint is pinned
	endedAt    int64       // when the last transfer ended

	fetched    uint64 // the last report of raftgroup.Progress.Fetched
	progressAt int64
}

func (r *receiver) stalled(now int64) bool { return now-r.progressAt >= int64(stallTime) }

func (r *receiver) fetching() bool { return r.transfers > 0 || r.release != nil }

// mayKeep reports whether files may be kept for a receiver. The caller holds mu.
func (s *SentCheckpoints) mayKeep(r *receiver, now int64) bool {
	return !r.stalled(now) && (!r.standby || !s.lowDisk)
}

// SetLowDisk says whether the disk lacks room for a standby's checkpoint. The next Update releases it.
func (s *SentCheckpoints) SetLowDisk(low bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lowDisk = low
}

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
	if s.mayKeep(r, now) {
		r.transfers++
		release = c.Pin()
	}

	return func(arrived bool, now int64) {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.endTransfer(s.receiver(to, now), c, arrived, now)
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
		s.receivers[id] = &receiver{standby: raftgroup.IsStandby(id), progressAt: now, endedAt: now}
	}
	return s.receivers[id]
}

// endTransfer replaces the receiver's checkpoint if c has arrived. Only the first arrival counts as progress.
func (s *SentCheckpoints) endTransfer(r *receiver, c Checkpoint, arrived bool, now int64) {
	r.endedAt = now
	if !arrived {
		return
	}

	if r.checkpoint == nil {
		r.progressAt = now
	}
	r.setPinned(false)
	r.checkpoint = &c
	r.setPinned(s.mayKeep(r, now))
}

// Update releases the checkpoints of the receivers that are complete or stalled. It must be called about once a
// second. progress returns a peer's last report, and false if there is none.
func (s *SentCheckpoints) Update(now int64, progress func(raftID string) (raftgroup.Progress, bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.countDelay(now)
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

		r.setPinned(!complete && s.mayKeep(r, now))
		if (complete || gone) && r.transfers == 0 {
			delete(s.receivers, id)
		}
	}
}

// countDelay updates the time for which standbys have delayed compaction. The caller holds mu.
func (s *SentCheckpoints) countDelay(now int64) {
	passed := time.Duration(now - s.updatedAt)
	s.updatedAt = now
	for _, r := range s.receivers {
		if r.standby && s.delaysCompaction(r) {
			s.delays = append(s.delays, delay{now, passed})
			s.delayed += passed
		}
	}

	for len(s.delays) > 0 && now-s.delays[0].end >= int64(standbyPeriod) {
		s.delayed -= s.delays[0].length
		s.delays = s.delays[1:]
	}
}

// delaysCompaction reports whether compaction must wait for a receiver. The caller holds mu.
func (s *SentCheckpoints) delaysCompaction(r *receiver) bool {
	mayDelay := !r.standby || (s.delayed < standbyDelay && !s.lowDisk)
	return r.fetching() && mayDelay
}

// Any reports whether compaction must wait, because a peer is receiving a checkpoint or fetching its segments.
func (s *SentCheckpoints) Any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, r := range s.receivers {
		if s.delaysCompaction(r) {
			return true
		}
	}
	return false
}
