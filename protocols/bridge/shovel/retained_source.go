package shovel

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// retainedSource sends the retained messages of an MQTT filter before the messages of the shovel's
// queue. The queue exists before they are read, so the last message on each topic is its newest. A
// shovel that is interrupted begins with the first topic again.
type retainedSource struct {
	Source
	task  *shovelTask
	after string // the last topic that was read
	// backlog is how many messages of the queue go first, because they were collected before an edit.
	backlog int64

	mu        sync.Mutex
	allRead   bool // only Receive changes it
	unsettled int  // retained messages
}

// Receive implements Source.
func (s *retainedSource) Receive(ctx context.Context) ([]*Message, error) {
	if s.allRead {
		return s.Source.Receive(ctx)
	}

	if s.backlog > 0 {
		batch, err := receiveFor(ctx, s.Source, time.Second)
		s.backlog -= int64(len(batch))
		if len(batch) > 0 || err != nil {
			return batch, err
		}
		s.backlog = 0 // the rest has expired
	}

	batch, err := s.read(ctx)
	if len(batch) > 0 {
		s.after = batch[len(batch)-1].Topic
		return batch, s.count(ctx, len(batch), false)
	}
	if err != nil {
		return nil, preferContextError(ctx, err)
	}

	if err := s.count(ctx, 0, true); err != nil {
		return nil, preferContextError(ctx, err)
	}
	return s.Source.Receive(ctx)
}

// count adds to the unsettled retained messages. Once all are read and settled, it stores that they were sent.
func (s *retainedSource) count(ctx context.Context, n int, allRead bool) error {
	s.mu.Lock()
	s.unsettled += n
	if allRead {
		s.allRead = true
	}
	sent := s.allRead && s.unsettled == 0
	s.mu.Unlock()

	if !sent {
		return nil
	}
	t := s.task
	t.update(func() { t.progress.RetainedSent = true })
	return t.save(ctx)
}

// read returns the next retained messages that the shovel's user may read.
func (s *retainedSource) read(ctx context.Context) (batch []*Message, err error) {
	service, spec := s.task.s, s.task.spec
	c, err := service.client(spec, spec.Source.Tenant)
	if err != nil {
		return nil, err
	}

	size := 0
	err = service.cfg.Retained.Browse(ctx, c, spec.Source.Topic, s.after, func(topic string, r *kernel.Record) bool {
		m := &Message{Topic: topic, Independent: true, retained: true}
		m.View, m.Invalid = viewOfRetained(topic, *r)
		batch = append(batch, m)
		size += len(topic) + len(r.Value)
		return len(batch) < spec.PrefetchCount() && size < MaxBatchBytes
	})
	return batch, err
}

// viewOfRetained encodes a retained message as a publish to its topic with the retain flag.
func viewOfRetained(topic string, r kernel.Record) (*kernel.View, error) {
	has := func(name string) bool {
		return slices.ContainsFunc(r.Headers, func(h kernel.Header) bool { return h.Key == name })
	}
	ownKey := has(kernel.HeaderRoute) || (!has(kernel.HeaderQoS) && !has(kernel.HeaderExchange) && r.Key != nil)
	r.Headers = slices.Clone(r.Headers)
	if has(kernel.HeaderExchange) {
		KeepResponseTopic(&r)
	}
	removeHeaders(&r, kernel.HeaderExchange)
	setKey(&r, topic, ownKey)
	for _, name := range []string{kernel.HeaderQoS, kernel.HeaderRetain} {
		if !has(name) {
			addHeader(&r, name, headerOne)
		}
	}
	return NewView(&r, true)
}

// Settle implements Source.
func (s *retainedSource) Settle(ctx context.Context, batch []*Message) error {
	queued := slices.DeleteFunc(slices.Clone(batch), func(m *Message) bool { return m.retained })
	if err := s.Source.Settle(ctx, queued); err != nil || len(queued) == len(batch) {
		return err
	}
	return s.count(ctx, len(queued)-len(batch), false)
}
