package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// forwardDrainTime bounds the wait for non-durable subscribers on other nodes.
const forwardDrainTime = time.Second

// forwarder passes stored batches, such as those of committed transactions, to the MQTT subscribers of their topic's
// name. It implements leader.Forwarder. It stores one batch at a time, so that a failure leaves no gap before a later
// batch. Durable targets drop a repeated batch by its deduplication ID.
type forwarder struct{ s *Service }

// sender returns the permissions of an access.Subject in a topic's tenant.
func (f forwarder) sender(topic *kernel.Topic, subject string) topology.Sender {
	return topology.Sender{Rights: f.s.cfg.View.Directory().OwnerRights(kernel.NewOwner(subject), topic.Tenant, "")}
}

// HasSubscribers implements leader.Forwarder.
func (f forwarder) HasSubscribers(ctx context.Context, topic *kernel.Topic, subject string) (found, certain bool, err error) {
	if err := f.s.AwaitLease(ctx); err != nil {
		return false, false, err
	}
	tenant, ok := f.s.cfg.View.Tenant(topic.Tenant)
	if !ok {
		return false, true, nil
	}
	from := f.sender(topic, subject)
	found = tenant.Table().HasSubscribers(topic.Name, from)
	// Some collectors need no permission of the sender. Forward needs the subject to tell them from the subscribers.
	onlyCollectors := !found && len(tenant.Table().Subscribers(topic.Name, from).Topics) > 0
	return found, from.Rights.Err() == nil && !onlyCollectors, nil
}

// Forward implements leader.Forwarder.
func (f forwarder) Forward(ctx context.Context, topic *kernel.Topic, partition int32, subject string, batch []byte) error {
	if err := f.s.AwaitLease(ctx); err != nil {
		return err
	}
	tenant, ok := f.s.cfg.View.Tenant(topic.Tenant)
	if !ok {
		return nil
	}
	table := tenant.Table()
	m := table.Subscribers(topic.Name, nil)
	if subject != "" {
		from := f.sender(topic, subject)
		m = table.Subscribers(topic.Name, from)
		if err := from.Rights.Err(); err != nil {
			return err
		}
	}
	id := batchID{datagroup.Partition{Topic: topic.ID, Index: partition}, record.BaseOffset(batch)}
	// The time tells batches apart if a recovered data group assigns an offset again.
	dedup := kernel.NewDedupID(fmt.Appendf(nil, "%x %d", copyID(id, batch), record.MaxTimestamp(batch)))
	record.ClearProducer(batch)
	record.Stamp(batch, 0, 0)

	outcomes := make(chan []kernel.Result, 1)
	a := appender{stop: ctx.Done(), pacing: InOrder}
	feed := f.s.newBatchFeed(topic.Tenant, 0, ctx.Done())
	targets := f.s.subscriberTargets(table.Revision(), &m, partition)
	a.store(feed.appends(targets, topic.Name, batch, dedup), func(list []kernel.Result) { outcomes <- list })
	var results []kernel.Result
	select {
	case results = <-outcomes:
	case <-ctx.Done():
		return ctx.Err()
	}
	var failed error
	for _, res := range results {
		// The record is already confirmed, and one full subscription must not stop the others.
		if Rejected(res.Err) {
			f.s.cfg.Discards.Add(kernel.DiscardPublishFailed, int64(record.Count(batch)), kernel.DiscardSource{
				Tenant: topic.Tenant,
				Topic:  topic.Name,
				Err:    res.Err,
			})
		} else if res.Err != nil {
			failed = res.Err
		}
	}
	if failed != nil {
		return partlyStored(failed)
	}
	if len(m.Live) == 0 || f.s.copied.has(id) {
		return nil
	}
	feed.send(m.Live, topic.Name, batch)
	f.s.copied.add(id)
	draining, cancel := context.WithTimeout(ctx, forwardDrainTime)
	defer cancel()
	_ = feed.feeder.Drain(draining) // the link counts what it fails to deliver
	return nil
}
