package datagroup

import (
	"context"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// The node of a remote consumer usually has a replica of the data group, and so gets each record twice: in the log, and in the
// delivery. For a larger delivery the leader therefore sends only *references*, which are the offsets of the records. It still
// reads the records itself, and decides about leases, expiry and order as for any delivery. This file is the leader's side,
// and own_replica.go that of the consumer's node. DESIGN.md has the rules.

const (
	// minReferenced is the size in bytes from which a delivery is worth its references. They cost an announcement of the
	// commit, and the consumer waits for its own replica.
	minReferenced = 2 << 10

	// A replica keeps up if it has what is committed within toleratedCommits times as long as a commit takes. That scales with
	// the load and the distance, which delay a delivery with bodies just as much.
	toleratedCommits = 2
	minTolerance     = 3 * time.Millisecond
	maxTolerance     = time.Second
)

// Replica is this node's replica of a data group. Package store documents its methods.
type Replica interface {
	AnnounceCommit() uint64
	CommitIndex() uint64
	CommitTime() time.Duration
	AwaitRecords(ctx context.Context, topic kernel.TopicID, records []kernel.RecordID) error
	ReadRecords(topic kernel.TopicID, records []kernel.RecordID, views []kernel.View) error
}

// replica returns this node's replica of the group if that has a recovery epoch, and otherwise nil.
func (g *group) replica(recoveryEpoch uint32) Replica {
	cfg := &g.client.cfg
	if cfg.Replica == nil || g.loc.IsProcess() {
		return nil
	}

	replica := cfg.Replica(g.loc.Group)
	if replica == nil || (cfg.RecoveryEpoch != nil && cfg.RecoveryEpoch(g.loc.Group) != recoveryEpoch) {
		return nil
	}
	return replica
}

// replica returns the leader's replica, or nil.
func (c *consumerServer) replica() Replica {
	return c.server.client.group(c.server.location).replica(c.server.link.recoveryEpoch)
}

// payloadBytes returns the size of a record's key and value, which is the same on every replica.
func payloadBytes(v *kernel.View) int { return len(v.Key) + len(v.Value) }

// encode returns the message for a batch, with references if they are worthwhile and the client can use them.
func (served *servedConsumer) encode(batch []kernel.Delivery) *datagrouppb.Deliveries {
	size := 0
	for i := range batch {
		size += payloadBytes(batch[i].Record)
	}
	if size < minReferenced || batch[0].Offset == NoOffset {
		return encodeDeliveries(batch)
	}

	c := served.stream
	replica := c.replica()
	if replica == nil {
		return encodeDeliveries(batch)
	}

	var msg *datagrouppb.Deliveries
	if c.takesReferences(served.topic) {
		msg = encodeReferences(batch, size)
	} else {
		msg = encodeDeliveries(batch)
	}

	// With bodies too, because the client must notice when its replica keeps up again.
	tolerance := min(max(toleratedCommits*replica.CommitTime(), minTolerance), maxTolerance)
	msg.Commit = replica.AnnounceCommit()
	msg.ToleranceMicros = uint32(tolerance.Microseconds())
	return msg
}

// takesReferences reports whether the client wants references to the records of a topic now.
func (c *consumerServer) takesReferences(topic kernel.TopicID) bool {
	if !c.replicaKeepsUp.Load() {
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	until, isHeld := c.bodiesUntil[topic]
	return !isHeld || time.Now().After(until)
}

// sendBodies applies the client's request for the bodies of a topic.
func (c *consumerServer) sendBodies(req *datagrouppb.BodiesWanted) {
	now := time.Now()

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bodiesUntil == nil {
		c.bodiesUntil = make(map[kernel.TopicID]time.Time)
	}
	if len(c.bodiesUntil)%sweepEvery == 0 {
		maps.DeleteFunc(c.bodiesUntil, func(_ kernel.TopicID, until time.Time) bool { return now.After(until) })
	}
	c.bodiesUntil[kernelpb.TopicID(req.Topic)] = now.Add(time.Duration(req.Millis) * time.Millisecond)
}

// sweepEvery is the number of topics by which a table of them grows between two searches for outdated entries.
const sweepEvery = 64

// encodeReferences is encodeDeliveries without the records, whose payloadBytes add up to size.
func encodeReferences(batch []kernel.Delivery, size int) *datagrouppb.Deliveries {
	msg := describeDeliveries(batch)
	msg.ReferencedBytes = uint64(size)
	msg.OffsetSteps = make([]int64, len(batch))

	var previous int64
	for i := range batch {
		msg.OffsetSteps[i] = batch[i].Offset - previous
		previous = batch[i].Offset
	}
	return msg
}

// hasReferences reports whether msg, which may be nil, lacks the records.
func hasReferences(msg *datagrouppb.Deliveries) bool { return len(msg.GetOffsetSteps()) > 0 }

// decodeReferences returns the deliveries of msg. Their records are the elements of d.views, which the caller must fill.
func (d *decodedDeliveries) decodeReferences(msg *datagrouppb.Deliveries) ([]kernel.Delivery, error) {
	if len(msg.OffsetSteps) != len(msg.Partitions) {
		return nil, errMalformedDeliveries
	}
	if err := d.describe(msg); err != nil {
		return nil, err
	}

	var offset int64
	for i, step := range msg.OffsetSteps {
		offset += step
		d.batch[i].Offset = offset
	}
	return d.batch, nil
}
