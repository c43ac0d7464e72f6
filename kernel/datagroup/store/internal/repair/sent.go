package repair

import (
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
)

// sentTime is how long the segments of a sent checkpoint are kept after the last request
// for them.
const sentTime = 10 * time.Minute

// SentCheckpoints tracks checkpoints sent to peers, which will fetch their segments. No
// segment compaction is requested meanwhile, because the peer could not run it without
// the inputs.
type SentCheckpoints struct {
	mu   sync.Mutex
	list []sentCheckpoint
}

type sentCheckpoint struct {
	index   uint64
	ids     []uint64
	release func()
	until   int64
}

// Keep protects a manifest's segments from deletion.
func (s *SentCheckpoints) Keep(m *log.Manifest, records *log.Log, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.list {
		if s.list[i].index == m.Index {
			s.list[i].until = now + int64(sentTime)
			return
		}
	}
	c := sentCheckpoint{index: m.Index, release: records.Pin(m), until: now + int64(sentTime)}
	for _, meta := range m.Segments {
		c.ids = append(c.ids, meta.ID)
	}
	s.list = append(s.list, c)
}

// Touch extends the protection after a request for a segment.
func (s *SentCheckpoints) Touch(id uint64, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.list {
		if c := &s.list[i]; slices.Contains(c.ids, id) {
			c.until = now + int64(sentTime)
		}
	}
}

// Expire releases checkpoints that are no longer being fetched.
func (s *SentCheckpoints) Expire(now int64) {
	var gone []sentCheckpoint
	s.mu.Lock()
	s.list = slices.DeleteFunc(s.list, func(c sentCheckpoint) bool {
		if now < c.until {
			return false
		}
		gone = append(gone, c)
		return true
	})
	s.mu.Unlock()
	for _, c := range gone {
		c.release()
	}
}

// Any reports whether a checkpoint was sent lately.
func (s *SentCheckpoints) Any() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.list) > 0
}
