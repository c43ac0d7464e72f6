package retained

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/duplicate"
)

// Every replica notes the deduplication IDs in the retained messages that it applies, so a new leader
// knows them too. The leader leaves out the write of a retry whose ID it has noted.

// noteIDs records the deduplication IDs of committed writes. It ignores messages from before this process started. The
// log has only the more recent of those writes, so the retry of an older write would pass while the retry of a newer
// write was dropped, and the older value would stay retained.
func (s *Service) noteIDs(written []kernel.KV) {
	for _, kv := range written {
		if !IsKey(kv.Key) || !bytes.Contains(kv.Value, []byte(kernel.HeaderDedup)) {
			continue
		}

		_, _, message, err := ParseEntry(kv.Key, kv.Value)
		if err != nil {
			continue // the indexer reports it
		}

		r, _ := ReadMessage(message) // a corrupt one has no headers
		if r.Timestamp < s.started {
			continue
		}

		for _, h := range r.Headers {
			if h.Key == kernel.HeaderDedup {
				s.written.Succeeded(duplicate.NewKey(kv.Key, kernel.NewDedupID(h.Value)), r.Timestamp)
				break
			}
		}
	}
}

// isRetry reports whether puts is the write of a retained message that has been committed before.
func (s *Service) isRetry(puts []kernel.KV, id kernel.DedupID) bool {
	if id == (kernel.DedupID{}) || len(puts) != 1 || !IsKey(puts[0].Key) {
		return false
	}
	key := duplicate.NewKey(puts[0].Key, id)
	if puts[0].Value == nil { // A deletion is stored without its ID, so it may be a retry that is not recognized.
		s.written.Reset(key)
		return false
	}
	if s.written.Admit(key, s.cfg.Now().UnixMilli()) {
		return false
	}
	s.cfg.Discards.Add(kernel.DiscardDuplicate, 1, kernel.DiscardSource{})
	return true
}
