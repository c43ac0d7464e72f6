package inbox

import (
	"cmp"
	"slices"
)

// BacklogSize is the estimated size of the stored messages that a session has yet to receive.
type BacklogSize struct {
	Name
	Bytes int64
}

// LargeBacklogs returns at most limit offline sessions whose backlogs have at least minBytes, the largest first. No counter
// tracks the messages of a session, so it reads the stored sessions of each tenant whose lists are long enough.
func (ib *Inboxes) LargeBacklogs(minBytes int64, limit int) (list []BacklogSize, err error) {
	for _, set := range ib.allSets() {
		set.mu.Lock()
		mayHaveOne := set.loading == nil && set.largest.bytes >= minBytes
		set.mu.Unlock()
		if !mayHaveOne || set.ctx.Err() != nil {
			continue
		}

		err := set.eachSession(func(s *session) {
			if bytes := set.offlineBytes(s); bytes >= minBytes {
				list = append(list, BacklogSize{Name{Tenant: set.tenant, ClientID: s.clientID}, bytes})
				slices.SortStableFunc(list, func(a, b BacklogSize) int { return cmp.Compare(b.Bytes, a.Bytes) })
				list = list[:min(len(list), limit)]
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// offlineBytes estimates the backlog of a stored session, or returns 0 if the session is online.
func (set *inboxSet) offlineBytes(s *session) (bytes int64) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if current := set.sessions[s.clientID]; current != nil && current.online {
		return 0
	}

	for _, sub := range s.subs {
		if f := set.lists.index.find(keyOf([]byte(sub.route()))); f != nil && f.entries > 0 && set.lists.queues(sub) {
			unread := f.estimateStored(s.unread(sub)) - f.estimateStored(sub.end)
			bytes += unread * (f.bytes / f.entries)
		}
	}
	return bytes
}
