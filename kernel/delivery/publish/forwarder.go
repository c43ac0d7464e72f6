package publish

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// forwardDrainTime bounds the wait for non-durable subscribers on other nodes.
const forwardDrainTime = time.Second

// forwarder implements leader.Forwarder. It stores one batch at a time, so that a failure leaves no
// gap before a later batch. Durable targets drop a repeated batch by its copyID.
type forwarder struct{ s *Service }

// subscribers returns the MQTT subscribers of a topic's name that user, an auth.Subject, may reach,
// and the revision of that route. The node must hold a lease. Errors: those of auth.Rights.Err.
func (f forwarder) subscribers(topic *kernel.Topic, user string) (m routing.Match, revision uint64, err error) {
	tenant, ok := f.s.cfg.View.Tenant(topic.Tenant)
	if !ok {
		return m, 0, nil
	}
	table := tenant.Table()
	from := topology.Sender{Rights: f.s.cfg.View.Directory().StoredRights(user, tenant.Name(), "")}
	m = table.Subscribers(topic.Name, from)
	return m, table.Revision(), from.Rights.Err()
}

// HasSubscribers implements leader.Forwarder.
func (f forwarder) HasSubscribers(ctx context.Context, topic *kernel.Topic, user string) (bool, error) {
	if err := f.s.AwaitLease(ctx); err != nil {
		return false, err
	}
	// An unknown permission is left to Forward, so that it does not delay the topic's Kafka readers.
	m, _, err := f.subscribers(topic, user)
	return err != nil || len(m.Topics)+len(m.Live)+len(m.Inboxes) > 0, nil
}

// Forward implements leader.Forwarder.
func (f forwarder) Forward(ctx context.Context, topic *kernel.Topic, partition int32, user string, batch []byte) error {
	if err := f.s.AwaitLease(ctx); err != nil {
		return err
	}
	m, revision, err := f.subscribers(topic, user)
	if err != nil {
		return err
	}
	id := batchID{datagroup.Partition{Topic: topic.ID, Index: partition}, record.BaseOffset(batch)}
	dedup := copyID(id, batch)
	record.ClearProducer(batch)
	record.Stamp(batch, 0, 0)

	outcomes := make(chan []kernel.Result, 1)
	w := appender{stop: ctx.Done(), pacing: InOrder}
	w.store(batchAppends(f.s.subscriberTargets(revision, &m), batch, dedup), func(list []kernel.Result) { outcomes <- list })
	var results []kernel.Result
	select {
	case results = <-outcomes:
	case <-ctx.Done():
		return ctx.Err()
	}
	var failed error
	for _, res := range results {
		// A commit cannot be refused, and one full subscription must not stop the producer.
		if Rejected(res.Err) {
			f.s.cfg.Discards.Add(kernel.DiscardPublishFailed, int64(record.Count(batch)), kernel.DiscardSource{Tenant: topic.Tenant, Topic: topic.Name, Err: res.Err})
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
	feed := f.s.newBatchFeed(topic.Tenant, 0, ctx.Done())
	feed.send(m.Live, topic.Name, batch)
	f.s.copied.add(id)
	draining, cancel := context.WithTimeout(ctx, forwardDrainTime)
	defer cancel()
	_ = feed.feeder.Drain(draining) // the link counts what it fails to deliver
	return nil
}
