package inbox

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox/superset"
)

// loadProgress lets sessions be used while a new box registers the stored ones, in key order.
type loadProgress struct {
	last  string              // client ID of the last session that the loader has passed
	early map[string]struct{} // later sessions that are registered
}

// take reports whether the caller must register a session. p is nil once all are registered.
func (p *loadProgress) take(clientID string) bool {
	if p == nil || clientID <= p.last {
		return false
	}
	_, registered := p.early[clientID]
	p.early[clientID] = struct{}{}
	return !registered
}

// pass records that the loader has reached a session, and reports whether the loader must register it.
func (p *loadProgress) pass(clientID string) bool {
	p.last = clientID
	_, registered := p.early[clientID]
	return !registered
}

// load opens the log and reads the stored state. It returns the watermark.
func (b *box) load() (watermark int64, err error) {
	l := b.inboxes.leader
	if b.partition, err = l.Partition(b.topic, 0); err != nil {
		return 0, err
	}
	b.termStart = b.end()
	close(b.opened)

	if err := b.loadSessions(); err != nil {
		return 0, err
	}
	if err := b.loadBlocks(); err != nil {
		return 0, err
	}
	if err := b.loadPassed(); err != nil {
		return 0, err
	}
	value, err := b.store.Get(b.keys.watermark())
	if value == nil { // the log is new, or a split has copied it
		start, _ := b.partition.Bounds()
		return start, err
	}
	d := decoder{rest: value}
	watermark = d.int()
	return watermark, d.err
}

// eachSession calls fn with the stored state of every session, in the order of the keys.
func (b *box) eachSession(fn func(*session)) error {
	var s *session
	err := b.store.Iterate(b.keys.sessions(), func(key, value []byte) error {
		clientID, suffix := b.keys.splitSessionKey(key)
		if s == nil || s.clientID != string(clientID) {
			if err := b.err(); err != nil {
				return err
			}
			if s != nil {
				fn(s)
			}
			s = &session{clientID: string(clientID)}
		}
		return s.decode(suffix, value)
	})

	if s != nil && err == nil {
		fn(s)
	}
	return err
}

func (b *box) loadSessions() error {
	set := new(superset.Set)
	if topic, ok := b.cfg.View.State().TopicByID(b.topic); ok {
		set = superset.New(topic.Filters)
	}
	err := b.eachSession(func(s *session) {
		if slices.ContainsFunc(s.subs, func(sub *subscription) bool { return !sub.isFormer() && !set.Covers(sub.route()) }) {
			b.uncovered.Store(true)
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.loading.pass(s.clientID) {
			b.register(s)
		}
	})
	if err != nil {
		return err
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.loading = nil
	b.allRegistered.Store(true)
	close(b.registered)
	return nil
}

// loadBlocks reads the stored blocks and adds their totals to their filters. It deletes the blocks of filters that no
// longer exist.
func (b *box) loadBlocks() error {
	var orphans []kernel.KV
	err := b.eachBlock(func(key []byte, f *filter, entries []entry) {
		if f == nil {
			orphans = append(orphans, kernel.KV{Key: slices.Clone(key)})
			return
		}
		b.addBlock(f, entries)
		if f.floor > f.first {
			b.lists.raised[f] = struct{}{}
		}
	})

	for len(orphans) > 0 && err == nil && b.writable() == nil {
		n := chunkLength(orphans)
		err = b.inboxes.leader.Put(b.ctx, orphans[:n])
		orphans = orphans[n:]
	}
	return err
}

// eachBlock calls fn under mu for every stored block. f is nil if the filter does not exist.
func (b *box) eachBlock(fn func(key []byte, f *filter, entries []entry)) error {
	prefix := b.keys.blocks()
	var entries []entry
	return b.store.Iterate(prefix, func(key, value []byte) (err error) {
		if len(key) != len(prefix)+len(filterKey{})+8 {
			return errMalformed
		}
		if entries, err = decodeBlock(entries[:0], value); err != nil {
			return err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		fn(key, b.lists.index.find(filterKey(key[len(prefix):])), entries)
		return b.err()
	})
}

// addBlock accounts for a new last block of a list. The caller holds mu.
func (b *box) addBlock(f *filter, entries []entry) {
	if f.bytes == 0 {
		b.setHead(f, &entries[0])
		f.expires = never
	}
	f.expires = min(f.expires, firstExpiry(entries))
	b.added = true
	b.account(f, len(entries), sizeOf(entries))
	f.storedEnd = entries[len(entries)-1].offset + 1
	f.end = max(f.end, f.storedEnd)
	if b.cfg.exceeds(f.usage()) {
		b.lists.raised[f] = struct{}{}
	}
}

func (b *box) account(f *filter, entries int, bytes int64) {
	f.entries += int64(entries)
	f.bytes += bytes
	b.storedBytes.Add(bytes)
}

// setHead notes the first stored entry of a list. The caller holds mu.
func (b *box) setHead(f *filter, e *entry) {
	f.first = e.offset
	f.due = b.tooOldAt(e)
	if e.expires != 0 {
		f.due = min(f.due, e.expires)
	}
}

func (b *box) tooOldAt(e *entry) int64 {
	if b.cfg.BacklogAge <= 0 {
		return never
	}
	return b.restores.Since(e.time) + b.cfg.BacklogAge.Milliseconds()
}

// firstExpiry returns when the first of the entries expires, or never.
func firstExpiry(entries []entry) int64 {
	first := int64(never)
	for i := range entries {
		if at := entries[i].expires; at != 0 {
			first = min(first, at)
		}
	}
	return first
}

func sizeOf(entries []entry) (size int64) {
	for i := range entries {
		size += int64(entries[i].size)
	}
	return size
}
