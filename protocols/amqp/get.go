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
	k, err := ch.getter(getterKey{queue: name, noAck: m.NoAck})
	if err != nil {
		return err
	}
	if k.m.Type() == kernel.Stream {
		ch.dropGetter(getterKey{queue: name, noAck: m.NoAck})
		return ch.notOnStream("basic.get", name)
	}
	for {
		found := false
		err = k.m.Acquire(1, func(batch []kernel.Delivery, ready int64) {
			found = k.sendGetOk(batch, ready)
		})
		if err != nil {
			k.releaseReservation()
			ch.dropGetter(getterKey{queue: name, noAck: m.NoAck})
			return ch.c.kernelException(err)
		}
		switch more := k.releaseReservation(); {
		case found:
		case more == 0:
			ch.send(&wire.BasicGetEmpty{})
		case k.awaitMemory(more):
			continue
		}
		return nil
	}
}

// admitGet reserves output budget for a large get-ok. The caller holds out.mu.
func (k *consumer) admitGet(bytes int) bool {
	o := k.ch.c.out
	if bytes <= k.reserved || o.closing || o.ended {
		return true
	}
	if o.reserve(bytes - k.reserved) {
		k.reserved = bytes
		return true
	}
	k.deniedBytes = bytes
	return false
}

// releaseReservation returns unused output budget. Its result is the size of a
// reservation that was denied, or 0.
func (k *consumer) releaseReservation() (refused int) {
	o := k.ch.c.out
	o.mu.Lock()
	o.reserved -= k.reserved
	refused = k.deniedBytes
	k.reserved = 0
	k.deniedBytes = 0
	o.account()
	o.mu.Unlock()
	return refused
}

// awaitMemory polls until it can reserve bytes of output budget. It returns false if
// the connection ends first.
func (k *consumer) awaitMemory(bytes int) bool {
	o := k.ch.c.out
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-k.ch.c.ctx.Done():
			return false
		case <-timer.C:
		}
		o.mu.Lock()
		if o.reserve(bytes) {
			k.reserved = bytes
			o.mu.Unlock()
			return true
		}
		o.mu.Unlock()
		timer.Reset(pollTime + rand.N(pollTime)) // jitter
	}
}

// sendGetOk encodes the acquired message and reports whether there was one. It runs on
// a kernel goroutine.
func (k *consumer) sendGetOk(batch []kernel.Delivery, ready int64) bool {
	if len(batch) == 0 {
		return false
	}
	c := k.ch.c
	o := c.out
	o.mu.Lock()
	before := len(o.buf)
	o.reserved -= k.reserved // replaced by the encoded bytes
	k.reserved = 0
	if !o.closing && !o.ended {
		o.grow(&batch[0], c.frameMax)
		o.buf = c.enc.appendGetOk(o.buf, k, k.assignTag(&batch[0]), &batch[0], ready)
	}
	o.done(before)
	return true
}

// getter returns the consumer that serves basic.get, joining the group if needed.
func (ch *channel) getter(key getterKey) (*consumer, error) {
	if k := ch.getters[key]; k != nil {
		ch.c.out.mu.Lock()
		ended := k.ended
		ch.c.out.mu.Unlock()
		if !ended {
			return k, nil
		}
		ch.dropGetter(key)
	}
	ch.evictGetter()
	k := &consumer{ch: ch, noAck: key.noAck, stopped: true, pull: true}
	if err := ch.join(k, key.queue, kernel.ConsumerOptions{AutoSettle: key.noAck, Pull: true}); err != nil {
		return nil, err
	}
	if ch.getters == nil {
		ch.getters = make(map[getterKey]*consumer)
	}
	ch.getters[key] = k
	return k, nil
}

// dropGetter removes a cached consumer. It leaves the group once its deliveries are
// settled.
func (ch *channel) dropGetter(key getterKey) {
	k := ch.getters[key]
	delete(ch.getters, key)
	ch.c.out.mu.Lock()
	leave := k.finish()
	ch.c.out.mu.Unlock()
	if leave {
		k.m.Leave()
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
