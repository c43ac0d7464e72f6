package topology

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A tombstone keeps a publish from recreating a queue that was just deleted. It is a catalog
// value that holds its expiry in Unix milliseconds, and is committed with the deletion.
const (
	tombstonePrefix = "tombstone/"
	tombstoneTTL    = 10 * time.Minute
	// maxTombstones is the number of tombstones per tenant beyond which the oldest are removed.
	maxTombstones = 100_000
)

func tombstoneKey(tenant, queue string) string { return tombstonePrefix + tenant + "\x00" + queue }

func tombstoneExpiry(value []byte) int64 {
	ms, _ := binary.Varint(value)
	return ms
}

func (ch *change) addTombstone(queue string) {
	if ch.s.cfg.AutoCreateQueues && !kernel.Reserved(queue) { // otherwise no publish could recreate it
		expiry := ch.s.cfg.Now().Add(tombstoneTTL).UnixMilli()
		ch.add(catalog.PutValue{Key: tombstoneKey(ch.tenant.Name(), queue), Value: binary.AppendVarint(nil, expiry)})
	}
}

func (s *Service) hasTombstone(state *catalog.State, tenant, queue string) bool {
	value, ok := state.Value(tombstoneKey(tenant, queue))
	return ok && s.cfg.Now().UnixMilli() < tombstoneExpiry(value)
}

// dropTombstones removes a tenant's expired tombstones, and the oldest ones beyond keep.
func (s *Service) dropTombstones(ctx context.Context, tenant *metacache.Tenant, keep int) error {
	type tombstone struct {
		queue  string
		expiry int64
	}
	var all []tombstone
	prefix := tombstoneKey(tenant.Name(), "")
	now := s.cfg.Now().UnixMilli()
	expired := 0
	s.view.State().Values(prefix, func(key string, value []byte) {
		all = append(all, tombstone{key[len(prefix):], tombstoneExpiry(value)})
		if tombstoneExpiry(value) <= now {
			expired++
		}
	})

	slices.SortFunc(all, func(a, b tombstone) int { return cmp.Compare(a.expiry, b.expiry) })
	return updateEach(ctx, s, tenant, all[:max(expired, len(all)-keep)], func(ch *change, t tombstone) {
		ch.rlock(lockTopic, t.queue)
		if value, _ := ch.state.Value(prefix + t.queue); tombstoneExpiry(value) == t.expiry {
			ch.add(catalog.PutValue{Key: prefix + t.queue})
		}
	})
}
