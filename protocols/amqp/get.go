package amqp

import (
	"math/rand/v2"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// getterKey identifies the consumer that serves basic.get on a queue.
type getterKey struct {
	queue string
	noAck bool
}

// maxGetters is the number of such consumers that a channel caches.
const maxGetters = 32

func (ch *channel) onGet(m *wire.BasicGet) error {
	name, err := ch.queueName(m.Queue)
	if err != nil {
		return err
	}
	if err := ch.checkNotReplyQueue(name); err != nil {
		return err
	}

	ch.c.out.waitDrained() // small requests can produce unbounded output
	c, err := ch.getter(getterKey{queue: name, noAck: m.NoAck})
	if err != nil {
		return err
	}
	if c.handle.Type() == kernel.Stream {
		ch.dropGetter(getterKey{queue: name, noAck: m.NoAck})
		return ch.notOnStream("basic.get", name)
	}

	for {
		found := false
		err = c.handle.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			found = c.sendGetOk(batch, ready)
		})
		if err != nil {
			c.releaseReservation()
			ch.dropGetter(getterKey{queue: name, noAck: m.NoAck})
			return ch.c.kernelException(err)
		}

		switch more := c.releaseReservation(); {
		case found:
		case more == 0:
			ch.send(&wire.BasicGetEmpty{})
		case c.awaitMemory(more):
			continue
		}
		return nil
	}
}

// admitGet reserves output budget for a large get-ok. The caller holds out.mu.
func (c *consumer) admitGet(bytes int) bool {
	out := c.ch.c.out
	if bytes <= c.reserved || out.closing || out.ended {
		return true
	}
	if out.reserve(bytes - c.reserved) {
		c.reserved = bytes
		return true
	}
	c.deniedBytes = bytes
	return false
}

// releaseReservation returns unused output budget. Its result is the size of a
// reservation that was denied, or 0.
func (c *consumer) releaseReservation() (refused int) {
	out := c.ch.c.out
	out.mu.Lock()
	out.reserved -= c.reserved
	refused = c.deniedBytes
	c.reserved = 0
	c.deniedBytes = 0
	out.account()
	out.mu.Unlock()
	return refused
}

// awaitMemory polls until it can reserve bytes of output budget. It returns false if
// the connection ends first.
func (c *consumer) awaitMemory(bytes int) bool {
	out := c.ch.c.out
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-c.ch.c.ctx.Done():
			return false
		case <-timer.C:
		}

		out.mu.Lock()
		if out.reserve(bytes) {
			c.reserved = bytes
			out.mu.Unlock()
			return true
		}
		out.mu.Unlock()
		timer.Reset(pollTime + rand.N(pollTime)) // jitter
	}
}

// sendGetOk encodes the acquired message and reports whether there was one. It runs on
// a kernel goroutine.
func (cons *consumer) sendGetOk(batch []kernel.Delivery, ready int64) bool {
	if len(batch) == 0 {
		return false
	}

	c := cons.ch.c
	out := c.out
	out.mu.Lock()
	before := len(out.buf)
	out.reserved -= cons.reserved // replaced by the encoded bytes
	cons.reserved = 0
	if !out.closing && !out.ended {
		out.grow(&batch[0], c.frameMax)
		out.buf = c.enc.appendGetOk(out.buf, cons, cons.assignTag(&batch[0]), &batch[0], ready)
	}
	out.unlockAndWake(before)
	return true
}

// getter returns the consumer that serves basic.get, joining the group if needed.
func (ch *channel) getter(key getterKey) (*consumer, error) {
	if c := ch.getters[key]; c != nil {
		ch.c.out.mu.Lock()
		ended := c.ended
		ch.c.out.mu.Unlock()
		if !ended {
			return c, nil
		}
		ch.dropGetter(key)
	}

	ch.evictGetter()
	c := &consumer{ch: ch, noAck: key.noAck, stopped: true, pull: true}
	if err := ch.join(c, key.queue, kernel.ConsumerOptions{AutoSettle: key.noAck, Pull: true}); err != nil {
		return nil, err
	}

	if ch.getters == nil {
		ch.getters = make(map[getterKey]*consumer)
	}
	ch.getters[key] = c
	return c, nil
}

// dropGetter removes a cached consumer. It leaves the group once its deliveries are
// settled.
func (ch *channel) dropGetter(key getterKey) {
	c := ch.getters[key]
	delete(ch.getters, key)
	ch.c.out.mu.Lock()
	leave := c.finish()
	ch.c.out.mu.Unlock()
	if leave {
		c.handle.Leave()
	}
}

// evictGetter drops an arbitrary consumer if the cache is full.
func (ch *channel) evictGetter() {
	if len(ch.getters) < maxGetters {
		return
	}
	for key := range ch.getters {
		ch.dropGetter(key)
		return
	}
}
