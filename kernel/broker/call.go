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

// Call is a call of a client that changes something, over all links of its connection. A
// host that is asked again, as its answer was lost with the link, answers what it has done.
// The catalog remembers what has changed it for the host that follows one that was lost.
type Call struct {
	Conn  string // kernel.ConnectionInfo.Token of the connection
	ID    uint64 // in its connection, from 1
	Below uint64 // calls with lower ids are over
	Again bool   // nobody knows what it has come to over an earlier link
}

type callKey struct{}

// WithCall returns the context of a method that is called for a call.
func WithCall(ctx context.Context, c Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// CallOf returns the call that a method is called for, if it is one.
func CallOf(ctx context.Context) (c Call, ok bool) {
	c, ok = ctx.Value(callKey{}).(Call)
	return c, ok
}

// maxToken bounds what the catalog keeps of a connection, in bytes. Tokens are shorter.
const maxToken = 64

// noteOf returns what the catalog knows the call by that something is done for, if it is
// one.
func noteOf(ctx context.Context) (n catalog.Called, ok bool) {
	c, ok := CallOf(ctx)
	n = catalog.Called{Call: catalog.Call{Conn: c.Conn, ID: c.ID}, Below: c.Below}
	return n, ok && c.Conn != "" && len(c.Conn) <= maxToken
}

// done reports whether the call that a method is called for was done by the time that this
// facade was loaded, by one that was lost with its answer. What was left of it the load has
// finished. Who has changed the same since is not to be overruled.
func (b *Broker) done(ctx context.Context) bool {
	n, ok := noteOf(ctx)
	if !ok {
		return false
	}
	revision := b.catalog.State().Done(n.Call)
	return revision > 0 && revision <= b.loaded
}

// commitCall is commit for the command with which the call, if ctx is of one, is done as
// others see it.
func (b *Broker) commitCall(ctx context.Context, ops ...catalog.Op) error {
	if n, ok := noteOf(ctx); ok && len(ops) > 0 {
		ops = append(slices.Clip(ops), n)
	}
	return b.commit(ctx, ops...)
}

// commitUndone is commit for what undoes that, as the call has failed.
func (b *Broker) commitUndone(ctx context.Context, ops ...catalog.Op) error {
	if n, ok := noteOf(ctx); ok {
		ops = append(slices.Clip(ops), catalog.Uncalled{Call: n.Call})
	}
	return b.commit(ctx, ops...)
}

// maxEnds is of how many partitions a topic may be whose purge is noted. Queues have one.
const maxEnds = 16

// notePurge notes, if ctx is of a call, up to where a topic is to be purged: should this
// facade be lost with its answer, the next one purges no more than that. If it cannot be
// noted, such as for want of room, it is purged all the same: that makes room. With nothing
// ready there is nothing to note: that purge has no effect, and the next one may be the first.
func (b *Broker) notePurge(ctx context.Context, kt *kernel.Topic, g *group) {
	n, ok := noteOf(ctx)
	if !ok || kt.Volatile || kt.Partitions > maxEnds {
		return
	}
	if ready, _, _ := g.place.Count(g.id); ready == 0 {
		return
	}
	ends := b.durable.Ends(kt.ID)
	for _, id := range slices.Sorted(maps.Keys(ends)) {
		n.Ends = append(n.Ends, catalog.End{Partition: uint64(id), Offset: ends[id]})
	}
	_ = b.commit(ctx, n)
}

// purging returns up to where the call that ctx is of has begun to purge a topic, nil if it
// has not. Of a topic that has come in its place it has nothing to purge.
func (b *Broker) purging(ctx context.Context, kt *kernel.Topic) map[placement.PartitionID]int64 {
	n, ok := noteOf(ctx)
	if !ok {
		return nil
	}
	ends := b.catalog.State().Ends(n.Call)
	if len(ends) == 0 {
		return nil
	}
	below := make(map[placement.PartitionID]int64)
	for _, e := range ends {
		if !kt.Volatile { // those have other numbers
			below[placement.PartitionID(e.Partition)] = e.Offset
		}
	}
	return below
}

// changeFor is changeContext for the call that ctx is of, if it is.
func (b *Broker) changeFor(ctx context.Context) (context.Context, context.CancelFunc) {
	change, cancel := b.changeContext()
	return of(ctx, change), cancel
}

// of returns a context that is of the same call as another one.
func of(call, ctx context.Context) context.Context {
	if c, ok := CallOf(call); ok {
		return WithCall(ctx, c)
	}
	return ctx
}

// declared is what is told of a queue whose declaration was done before: it may have gone
// since.
func (c *Conn) declared(q *QueueSpec) QueueInfo {
	if addr, err := c.Address(q.Name); err == nil {
		if info, err := c.info(q.Name, addr); err == nil {
			return info
		}
	}
	return QueueInfo{Name: q.Name, Type: q.Type, Listed: !q.Durable}
}

// created is what is told of a topic that was made before. If it has gone since it has no
// UUID; CodeExists if one that is not as it was asked for has come in its place.
func (c *Conn) created(spec *TopicSpec) (*kernel.Topic, error) {
	t, ok := c.Topic(spec.Name)
	switch {
	case !ok:
		return &kernel.Topic{Tenant: c.tenant.name, Name: spec.Name, Partitions: spec.Partitions, Retention: spec.Retention}, nil
	case t.Partitions != spec.Partitions || t.Retention != spec.Retention:
		return nil, topicExists(spec.Name)
	}
	return t, nil
}

// serverName makes a name for a queue that got none, of a call always the same.
func serverName(ctx context.Context) string {
	var b [16]byte
	if n, ok := noteOf(ctx); ok {
		sum := sha256.Sum256(codec.AppendUint([]byte(n.Call.Conn), n.Call.ID))
		copy(b[:], sum[:])
	} else {
		_, _ = rand.Read(b[:]) // never fails
	}
	return kernel.GeneratedPrefix + base64.RawURLEncoding.EncodeToString(b[:])
}
