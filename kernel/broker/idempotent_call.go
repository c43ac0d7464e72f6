package broker

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// Call identifies a client's mutating request across gateway links, which makes a retry
// after a lost response idempotent. The catalog records completed calls for the next
// leader.
type Call struct {
	Conn  string // kernel.ConnectionInfo.Token of the connection
	ID    uint64 // sequence number within the connection, from 1
	Below uint64 // calls with lower IDs are complete
	Retry bool   // an earlier attempt had an unknown outcome
}

type callKey struct{}

// WithCall returns a context that carries c.
func WithCall(ctx context.Context, c Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// CallOf returns the Call that ctx carries, if any.
func CallOf(ctx context.Context) (c Call, ok bool) {
	c, ok = ctx.Value(callKey{}).(Call)
	return c, ok
}

// maxToken is the longest connection token, in bytes, that the catalog records.
const maxToken = 64

// callRecord returns the catalog record for the Call in ctx, if any.
func callRecord(ctx context.Context) (n catalog.RecordCall, ok bool) {
	c, ok := CallOf(ctx)
	n = catalog.RecordCall{Call: catalog.Call{Conn: c.Conn, ID: c.ID}, Below: c.Below}
	return n, ok && c.Conn != "" && len(c.Conn) <= maxToken
}

// alreadyApplied reports whether a previous leader committed the Call in ctx. Loading
// finished any remaining work, and repeating the call could undo later changes by other
// clients.
func (b *Broker) alreadyApplied(ctx context.Context) bool {
	n, ok := callRecord(ctx)
	if !ok {
		return false
	}
	revision := b.catalog.State().Done(n.Call)
	return revision > 0 && revision <= b.loaded
}

// commitCall commits ops and records the Call in ctx, if any, as complete.
func (b *Broker) commitCall(ctx context.Context, ops ...catalog.Op) error {
	if n, ok := callRecord(ctx); ok && len(ops) > 0 {
		ops = append(slices.Clip(ops), n)
	}
	return b.commit(ctx, ops...)
}

// commitUndone commits the rollback of a failed call and removes its record.
func (b *Broker) commitUndone(ctx context.Context, ops ...catalog.Op) error {
	if n, ok := callRecord(ctx); ok {
		ops = append(slices.Clip(ops), catalog.ForgetCall{Call: n.Call})
	}
	return b.commit(ctx, ops...)
}

// maxEnds is the largest partition count for which a purge is recorded. Queues have one
// partition.
const maxEnds = 16

// recordPurge records the end offsets of a purge, so that a retry after failover does
// not purge newer messages. The purge proceeds even if recording fails, because it may
// be needed to free disk space. Purging an empty queue needs no record.
func (b *Broker) recordPurge(ctx context.Context, kt *kernel.Topic, g *group) {
	n, ok := callRecord(ctx)
	if !ok || kt.Volatile || kt.Partitions > maxEnds {
		return
	}
	if ready, _, _ := g.dataGroup.Count(g.id); ready == 0 {
		return
	}
	ends := b.durable.Ends(kt.ID)
	for _, id := range slices.Sorted(maps.Keys(ends)) {
		n.Ends = append(n.Ends, catalog.End{Partition: uint64(id), Offset: ends[id]})
	}
	_ = b.commit(ctx, n)
}

// recordedPurge returns the end offsets recorded for the Call in ctx, or nil. They match
// no partition of a recreated topic.
func (b *Broker) recordedPurge(ctx context.Context, kt *kernel.Topic) map[placement.PartitionID]int64 {
	n, ok := callRecord(ctx)
	if !ok {
		return nil
	}
	ends := b.catalog.State().Ends(n.Call)
	if len(ends) == 0 {
		return nil
	}
	below := make(map[placement.PartitionID]int64)
	for _, e := range ends {
		if !kt.Volatile { // in-memory partitions have separate IDs
			below[placement.PartitionID(e.Partition)] = e.Offset
		}
	}
	return below
}

// changeFor is changeContext carrying the Call of ctx.
func (b *Broker) changeFor(ctx context.Context) (context.Context, context.CancelFunc) {
	change, cancel := b.changeContext()
	return inheritCall(ctx, change), cancel
}

// inheritCall returns ctx carrying the Call of call.
func inheritCall(call, ctx context.Context) context.Context {
	if c, ok := CallOf(call); ok {
		return WithCall(ctx, c)
	}
	return ctx
}

// declared returns the response to a retried declare. The queue may have been deleted
// since.
func (c *Conn) declared(q *QueueSpec) QueueInfo {
	if addr, err := c.Address(q.Name); err == nil {
		if info, err := c.info(q.Name, addr); err == nil {
			return info
		}
	}
	return QueueInfo{Name: q.Name, Type: q.Type, Replicated: !q.Durable}
}

// created returns the response to a retried topic creation. A topic deleted since has no
// UUID; one replaced with different settings gives CodeExists.
func (c *Conn) created(spec *TopicSpec) (*kernel.Topic, error) {
	t, ok := c.Topic(spec.Name)
	switch {
	case !ok:
		return &kernel.Topic{Tenant: c.tenant.name, Name: spec.Name, Partitions: spec.Partitions, Retention: spec.Retention, Config: spec.Config}, nil
	case t.Partitions != spec.Partitions || t.Retention != spec.Retention || !maps.Equal(t.Config, spec.Config):
		return nil, topicExists(spec.Name)
	}
	return t, nil
}

// serverName generates a queue name. Retries of a Call get the same name.
func serverName(ctx context.Context) string {
	var b [16]byte
	if n, ok := callRecord(ctx); ok {
		sum := sha256.Sum256(codec.AppendUint([]byte(n.Call.Conn), n.Call.ID))
		copy(b[:], sum[:])
	} else {
		_, _ = rand.Read(b[:]) // never fails
	}
	return kernel.GeneratedPrefix + base64.RawURLEncoding.EncodeToString(b[:])
}
