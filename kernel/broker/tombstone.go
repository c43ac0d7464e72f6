package broker

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// A tombstone keeps a publish from recreating a queue for tombstoneTTL after the queue
// was deleted. Tombstones of explicit deletions are also in the KV state, so that they
// survive restart and failover; the value is the expiry in Unix milliseconds (varint).

const tombstonePrefix = "d/"

func tombstoneKey(tenant, queue string) []byte {
	return []byte(tombstonePrefix + tenant + "\x00" + queue)
}

// tombstones holds a tenant's tombstones. It is bounded and evicts the oldest.
type tombstones struct {
	until map[string]time.Time
	order []tombstone
}

type tombstone struct {
	name      string
	until     time.Time
	persisted bool
}

// add adds a tombstone and returns the names of the persisted ones that it evicted.
func (l *tombstones) add(s tombstone, now time.Time) (evicted []string) {
	if l.until == nil {
		l.until = make(map[string]time.Time)
	}
	l.until[s.name] = s.until
	l.order = append(l.order, s)
	for len(l.order) > 0 && (len(l.order) > maxTombstones || !now.Before(l.order[0].until)) {
		first := l.order[0]
		l.order = l.order[1:]
		if l.until[first.name].Equal(first.until) {
			delete(l.until, first.name)
			if first.persisted {
				evicted = append(evicted, first.name)
			}
		}
	}
	return evicted
}

func (l *tombstones) has(name string, now time.Time) bool {
	until, ok := l.until[name]
	return ok && now.Before(until)
}

// addTombstone records a deleted queue, durably if persist is set. The write is ordered
// before the deletion that follows, which therefore also commits it.
func (t *tenant) addTombstone(name string, persist bool) {
	if kernel.Reserved(name) || !t.b.settings.AutoCreateQueues {
		return // no publish could recreate it
	}
	now := t.b.now()
	s := tombstone{name, now.Add(tombstoneTTL), persist}
	t.mu.Lock()
	evicted := t.gone.add(s, now)
	t.mu.Unlock()
	var writes []placement.KV
	for _, name := range evicted {
		writes = append(writes, placement.KV{Key: tombstoneKey(t.name, name)})
	}
	if persist {
		writes = append(writes, placement.KV{Key: tombstoneKey(t.name, name), Value: binary.AppendVarint(nil, s.until.UnixMilli())})
	}
	for batch := range slices.Chunk(writes, dropBatch) {
		if _, err := t.b.durable.BeginPut(t.b.lead.Data, batch); err != nil && t.b.ctx.Err() == nil {
			t.b.log.Warn().Err(err).Str("queue", name).Msg("failed to persist a queue tombstone; a publish after a restart may recreate the queue")
		}
	}
}

// loadTombstones restores the persisted tombstones and deletes the expired ones.
func (l *loader) loadTombstones() error {
	now := l.b.now()
	live := make(map[*tenant][]tombstone)
	expired := make(map[string]bool)
	err := l.b.durable.Iterate([]byte(tombstonePrefix), func(key, value []byte) error {
		vhost, name, _ := bytes.Cut(key[len(tombstonePrefix):], []byte{0})
		ms, _ := binary.Varint(value)
		if t, ok := l.b.tenant(string(vhost)); ok && now.UnixMilli() < ms {
			live[t] = append(live[t], tombstone{string(name), time.UnixMilli(ms), true})
		} else {
			expired[string(key)] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	for t, list := range live {
		slices.SortFunc(list, func(a, b tombstone) int { return a.until.Compare(b.until) })
		for _, s := range list {
			t.gone.add(s, now)
		}
	}
	return l.b.dropKeys([]byte(tombstonePrefix), func(key []byte) bool { return expired[string(key)] })
}
