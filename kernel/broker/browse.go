package broker

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/retain"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/storage/record"
)

// browseChunk is the size in bytes of one read of a Browser.
const browseChunk = 256 << 10

// Browser reads the log of a topic of any kind without consuming from it. It must not be
// used after its connection is closed.
type Browser struct {
	conn  *Conn
	topic *route.Topic
	addr  kernel.GroupAddress
}

// Browse opens the topic that addr names. The user needs the permissions to consume from
// the topic. addr.Group is used only by Settled and need not exist. Errors: CodeNotFound,
// CodeAccessRefused, CodeLocked (another connection's exclusive queue).
func (c *Conn) Browse(addr kernel.GroupAddress) (*Browser, error) {
	if err := c.allowTopic(addr.Kind, addr.Topic); err != nil {
		return nil, err
	}
	if addr.Kind == kernel.Plain { // the log includes acknowledged messages, as in a Kafka fetch
		if err := c.allow(kernel.Read, KindTopic, addr.Topic); err != nil {
			return nil, err
		}
	}
	if kernel.IsReply(addr.Topic) {
		return nil, noTopic(addr.Topic)
	}
	topic, err := c.topicOf(addr)
	if err != nil {
		return nil, err
	}
	return &Browser{conn: c, topic: topic, addr: addr}, nil
}

// Partitions returns the number of partitions.
func (b *Browser) Partitions() int32 { return int32(len(b.topic.Parts)) }

// Read calls fn for the records of a partition, starting at from, until fn returns false
// or the log ends. A position outside the log is clamped to it. For AtLast, Value is the
// number of offsets before the end. The view is valid only during the call. Read returns
// the offset of the first record that fn did not accept.
func (b *Browser) Read(ctx context.Context, partition int32, from kernel.Position, fn func(*kernel.View) bool) (next int64, err error) {
	if partition < 0 || partition >= b.Partitions() {
		return 0, kernel.Errorf(kernel.CodeNotFound, "topic", b.topic.Name, "partition %d does not exist", partition)
	}
	p, err := b.conn.b.storeOf(b.topic.Volatile).Partition(placement.PartitionID(b.topic.Parts[partition]))
	if err != nil {
		return 0, err
	}
	start, end := p.Bounds()
	switch from.Kind {
	case kernel.AtEnd:
		next = end
	case kernel.AtOffset:
		next = from.Value
	case kernel.AtLast:
		next = end - from.Value
	case kernel.AtTime:
		if next, _, err = p.TimeOffset(from.Value); err != nil {
			return 0, err
		}
	}
	next = min(max(next, start), end)
	var run []byte
	var records record.Iter
	for next < end && ctx.Err() == nil {
		run, err = p.Read(next, browseChunk, run[:0])
		if start, _ := p.Bounds(); err != nil && next < start { // retention deleted the records meanwhile
			next = start
			continue
		}
		if err != nil || len(run) == 0 {
			return next, err
		}
		for rest := run; len(rest) > 0; {
			var batch kernel.Batch
			if batch, rest, err = kernel.SplitBatch(rest); err != nil {
				return next, err
			}
			_ = records.Reset(batch, nil) // Err reports a failure
			for records.SkipTo(next); records.Next(); {
				if v := records.View(); !v.IsControl() && !fn(v) {
					return v.Offset, nil
				}
			}
			if err := records.Err(); err != nil {
				return next, kernel.Errorf(kernel.CodeCorrupt, "topic", b.topic.Name, "partition %d, offset %d: %v", partition, next, err)
			}
			next = max(next, batch.LastOffset()+1)
		}
	}
	return next, ctx.Err()
}

// Settled reports for each offset whether the group passed to Browse has settled it. It
// returns nil if there is no such group, or if it is a stream, which is never settled.
func (b *Browser) Settled(partition int32, offsets []int64) []bool {
	g, ok := b.conn.tenant.find(b.addr)
	if !ok || b.conn.tenant.kind(g) == kernel.Stream {
		return nil
	}
	return g.dataGroup.Settled(g.id, partition, offsets)
}

// BrowseRetained calls fn for the retained messages that match an MQTT filter, in topic
// order and starting after the given topic, until fn returns false. It skips topics that
// the user may not subscribe to. Errors: CodeAccessRefused, CodeInvalidName, or ctx's.
func (c *Conn) BrowseRetained(ctx context.Context, filter, after string, fn func(topic string, r *kernel.Record) bool) error {
	if err := kernel.CheckFilter(filter); err != nil {
		return err
	}
	if err := c.allow(kernel.Read, KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}
	const pageSize = 256
	index, match := c.b.retained.of(c.tenant.name), retain.NewFilter(filter)
	var page []retain.Found
	for from, more := after, true; more && ctx.Err() == nil; {
		page, from, more = index.Page(match, from, pageSize, page[:0])
		for i := range page {
			f := &page[i]
			if f.Name == after || !c.rights().MayName(kernel.Read, f.Name) {
				continue
			}
			r, size, err := c.tenant.readRetained(f)
			if err != nil {
				return err
			}
			if size > 0 && !fn(f.Name, &r) {
				return nil
			}
		}
	}
	return ctx.Err()
}
