package leader

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// forwardRead is the size in bytes of one read of records for a Forwarder.
	forwardRead = 256 << 10
	// forwardWorkers is how many partitions are forwarded at a time, so that their copies share commits.
	// See forwardSlots for the exception.
	forwardWorkers = 32
	// forwardRetry is the pause after a failure.
	forwardRetry = 100 * time.Millisecond
)

// Forwarder gives stored records to the MQTT subscribers of their topic's name. It must be safe for
// concurrent use.
type Forwarder interface {
	// HasSubscribers reports whether the records of an access.Subject would reach anyone. certain is
	// false while its permission is not known.
	HasSubscribers(ctx context.Context, topic *kernel.Topic, subject string) (found, certain bool, err error)
	// Forward returns once a stored batch has reached all subscribers. It checks the permission of
	// subject unless that is empty, and may change the batch. After an error it is called again with
	// the same batch, possibly on another node.
	Forward(ctx context.Context, topic *kernel.Topic, partition int32, subject string, batch []byte) error
}

// SetForwarder sets the receiver of the records that partitions keep for MQTT subscribers.
func (h *Host) SetForwarder(f Forwarder) { h.forwarder = f }

// forwarding passes the records that a leader's partitions keep to the Forwarder once they are
// stable, in the order of each log, and then releases them.
type forwarding struct {
	leader   *Leader
	released kernel.Notifier
}

// forwardSlots tracks the partitions that have a worker. A tenant that has no worker gets one even if forwardWorkers are
// running, because slow subscribers can occupy a worker for a long time.
type forwardSlots struct {
	tenants map[store.PartitionID]string
	workers map[string]int // by tenant
}

func newForwardSlots() *forwardSlots {
	return &forwardSlots{make(map[store.PartitionID]string), make(map[string]int)}
}

// take reserves a worker for a partition and reports whether it succeeded. If so, release must be called later.
func (s *forwardSlots) take(id store.PartitionID, tenant string) bool {
	if _, busy := s.tenants[id]; busy || (len(s.tenants) >= forwardWorkers && s.workers[tenant] > 0) {
		return false
	}
	s.tenants[id] = tenant
	s.workers[tenant]++
	return true
}

func (s *forwardSlots) release(id store.PartitionID) {
	tenant := s.tenants[id]
	delete(s.tenants, id)
	s.workers[tenant]--
	if s.workers[tenant] == 0 {
		delete(s.workers, tenant)
	}
}

// run works until the term ends. A partition has at most one worker.
func (f *forwarding) run() {
	l := f.leader
	slots := newForwardSlots()
	take := func(id store.PartitionID, topic kernel.TopicID) bool {
		var tenant string
		if t, ok := l.host.cfg.View.State().TopicByID(topic); ok {
			tenant = t.Tenant
		}
		return slots.take(id, tenant)
	}

	finished := make(chan store.PartitionID, forwardWorkers)
	var workers sync.WaitGroup
	defer workers.Wait()

	for {
		due := l.store.ForwardDue()
		for _, u := range l.store.Unforwarded(take) {
			workers.Go(func() {
				if f.forward(u) != nil {
					wakeup.Sleep(l.ctx, forwardRetry)
				}
				select {
				case finished <- u.Partition:
				case <-l.ctx.Done():
				}
			})
		}

		select {
		case <-due:
		case id := <-finished:
			slots.release(id)
			for len(finished) > 0 { // each search visits all partitions that wait
				slots.release(<-finished)
			}
		case <-l.ctx.Done():
			return
		}
	}
}

// forward forwards the ranges of a partition up to the first failure, and releases the records that it has forwarded.
func (f *forwarding) forward(u store.Unforwarded) error {
	l := f.leader
	p, err := l.openPartition(l.ctx, datagroup.Partition{Topic: u.Topic, Index: u.Index}, l.host.cfg.View.Revision())
	if err != nil {
		return err
	}

	var next int64
	for _, r := range u.Ranges {
		if next, err = f.forwardRange(p, r); err != nil {
			break
		}
	}
	if next > u.Ranges[0].First {
		err = errors.Join(err, l.store.Forwarded(l.ctx, u.Partition, next))
		f.released.Broadcast()
	}
	return err
}

// forwardRange returns the offset below which it has forwarded the range.
func (f *forwarding) forwardRange(p *partitionLog, r store.ForwardRange) (next int64, err error) {
	l := f.leader
	var buf []byte
	for next = r.First; next <= r.Last; {
		buf, err = p.Read(next, forwardRead, buf[:0])
		if err != nil {
			return next, err
		}
		if len(buf) == 0 {
			break
		}

		for rest := buf; len(rest) > 0 && next <= r.Last; {
			var batch kernel.Batch
			if batch, rest, err = kernel.SplitBatch(rest); err != nil {
				return next, err
			}
			end := batch.LastOffset() + 1
			if record.BaseOffset(batch) <= r.Last {
				if err := l.host.forwarder.Forward(l.ctx, p.topic, p.Index(), r.Subject, batch); err != nil {
					return next, err
				}
			}
			next = end
		}
	}
	return r.Last + 1, nil
}

// await waits until the records that are stable now have been forwarded. It paces transactional
// producers.
func (f *forwarding) await(ctx context.Context, logs []*partitionLog) error {
	ends := make([]int64, len(logs))
	for i, p := range logs {
		ends[i], _ = p.Stable()
	}

	for i := 0; i < len(logs); {
		released := f.released.Wait()
		if logs[i].Needed() >= ends[i] {
			i++
			continue
		}

		select {
		case <-released:
		case <-f.leader.ctx.Done():
			return rpc.ErrNotLeader
		case <-ctx.Done():
			return kernel.NewError(kernel.CodeUnavailable, "the committed records have not reached all MQTT subscribers yet")
		}
	}
	return nil
}
