package datagroup

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// A node that cannot read the records of a delivery from its replica fetches them from the leader. Its consumer keeps them
// meanwhile. If the node returned them instead, they would wait in their queue, where a TTL or a length limit could drop them
// although a consumer has room.

const (
	// fetchBytes is the size up to which one fetch also takes the records of the consumer's later deliveries, so that they
	// need no round trip each.
	fetchBytes = 1 << 20
	// maxFetchingBytes limits the fetches that a node waits for. One larger fetch runs alone.
	maxFetchingBytes = 8 << 20
)

// fetch sets the field fetched of first, and of some of the events behind it. It may block until ctx ends.
func (c *remoteConsumer) fetch(ctx context.Context, first *deferredEvent) error {
	events, size := c.eventsToFetch(first)
	var records []kernel.RecordID
	for _, e := range events {
		batch, err := new(decodedDeliveries).decodeReferences(e.GetDeliveries())
		if err != nil {
			return err
		}
		records = append(records, c.storedAt(batch)...)
	}

	memory, weight := c.stream.group.client.fetchingBytes, int64(min(size, maxFetchingBytes))
	if err := memory.Acquire(ctx, weight); err != nil {
		return err
	}
	defer memory.Release(weight)

	// The call names no consumer, so its reply does not queue behind the events that wait for it.
	wanted := &datagrouppb.RecordsWanted{Topic: c.topic[:], Records: encodeIDs(records), Bytes: size}
	call := &datagrouppb.ConsumerRequest{Call: &datagrouppb.ConsumerRequest_Records{Records: wanted}}
	var decoded decodedDeliveries
	err := c.stream.call(ctx, call, func(reply *datagrouppb.ConsumerReply) error {
		_, err := decoded.decode(reply.Deliveries)
		return err
	})
	if err != nil {
		return err
	}

	views := decoded.views
	if len(views) != len(records) {
		return errMalformedDeliveries
	}
	for _, e := range events {
		n := len(e.GetDeliveries().OffsetSteps)
		e.fetched, views = views[:n], views[n:]
	}
	return nil
}

// eventsToFetch returns first and the later events with references that fit into its fetch, and the size of their records.
func (c *remoteConsumer) eventsToFetch(first *deferredEvent) (events []*deferredEvent, size uint64) {
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()

	events, size = append(events, first), first.GetDeliveries().ReferencedBytes
	for _, e := range c.deferred.events {
		msg := e.GetDeliveries()
		if size+msg.GetReferencedBytes() > fetchBytes {
			break
		}
		if hasReferences(msg) {
			events = append(events, e)
			size += msg.ReferencedBytes
		}
	}
	return events, size
}

// sendRecords answers a fetch from the leader's own replica.
func (c *consumerServer) sendRecords(r *datagrouppb.ConsumerRequest) {
	wanted := r.GetRecords()
	records := decodeIDs(wanted.Records)
	views := make([]kernel.View, len(records))

	err := errNoReplica
	if replica := c.replica(); replica != nil {
		err = readChecked(replica, kernelpb.TopicID(wanted.Topic), records, views, wanted.Bytes)
	}
	if err != nil {
		c.reply(r, &datagrouppb.ConsumerReply{Error: kernelpb.NewError(err)})
		return
	}

	batch := make([]kernel.Delivery, len(views))
	for i := range batch {
		batch[i].Record = &views[i]
	}
	c.reply(r, &datagrouppb.ConsumerReply{Deliveries: encodeDeliveries(batch)})
}
