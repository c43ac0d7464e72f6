package amqp

import (
	"bytes"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// Most methods follow the earlier publishes of their channel, so they wait for a sync. Many applications share one
// connection among their threads, and close a channel or check a queue for each publish. If the reader waited for each
// such method, the connection would store one message per sync. The reader therefore sets channel.close and a passive
// queue.declare aside, and goes on with the other channels.
//
// A goroutine waits for the channel's publishes and then interrupts the reader, which finishes the method: it raises a
// publish error or calls the handler. If the connection ends first, the method is abandoned without effect or answer.
//
// The invariants are:
//
//   - Each channel handles its frames in order. The reader finishes a waiting method before the next frame of that
//     channel, and all waiting methods before a method on channel 0. It blocks for that if it must.
//   - While a method waits, only its goroutine uses the channel's publisher. The channel has no transaction and no held
//     publish, and its asynchronous errors are not raised.

const (
	// maxWaitingPayload is the size of the largest method that is set aside. The reader waits for a larger one.
	maxWaitingPayload = 4 << 10
	// waitingBytes is the estimated memory of a waiting method with its goroutine.
	waitingBytes = maxWaitingPayload + 4<<10
)

// waitingMethod is a method that waits for the earlier publishes of its channel.
type waitingMethod struct {
	payload []byte // kept encoded, because decoded arguments can be many times as large
	cancel  context.CancelFunc
	done    chan struct{} // closed when the wait has ended
	err     error         // of the wait; valid once done is closed
}

// maySetAside reports whether m, which has size bytes, must wait for publishes and can do so without the reader.
func (ch *channel) maySetAside(m wire.Method, size int) bool {
	if ch.pub.Settled() || ch.tx != nil || ch.c.gate.Holding() || size > maxWaitingPayload {
		return false
	}

	if declare, ok := m.(*wire.QueueDeclare); ok {
		return declare.Passive
	}
	return m.ID() == wire.IDChannelClose
}

// setAside makes a copy of a valid method the channel's waiting method.
func (ch *channel) setAside(payload []byte) {
	c := ch.c
	ctx, cancel := context.WithCancel(c.ctx)
	w := &waitingMethod{payload: bytes.Clone(payload), cancel: cancel, done: make(chan struct{})}
	ch.waiting = w
	c.waiting = append(c.waiting, ch)
	c.account.Add(account.Buffers, waitingBytes)

	c.waiters.Go(func() {
		w.err = ch.pub.Settle(ctx)
		close(w.done)
		if ctx.Err() == nil {
			c.in.Interrupt()
		}
	})
}

// takeWaiting blocks until the wait of the channel's method has ended, and removes the method.
func (ch *channel) takeWaiting() *waitingMethod {
	c, w := ch.c, ch.waiting
	<-w.done
	w.cancel()

	ch.waiting = nil
	i := slices.Index(c.waiting, ch)
	c.waiting = slices.Delete(c.waiting, i, i+1)
	c.account.Add(account.Buffers, -waitingBytes)
	return w
}

// finishWaiting handles the channel's waiting method, and blocks until it can. A returned error ends the connection.
func (ch *channel) finishWaiting() error {
	ch.c.flush()
	w := ch.takeWaiting()
	fr := wire.Frame{Type: wire.FrameMethod, Channel: ch.id, Payload: w.payload}
	if w.err != nil {
		return ch.raise(fr, ch.c.kernelException(w.err))
	}

	m, _ := wire.ReadMethod(w.payload) // validated on arrival
	if err := ch.execute(m, w.payload); err != nil {
		return ch.raise(fr, err)
	}
	return nil
}

// finishReadyMethods finishes the methods whose wait has ended.
func (c *conn) finishReadyMethods() error {
	for i := 0; i < len(c.waiting); {
		ch := c.waiting[i]
		select {
		case <-ch.waiting.done:
			if err := ch.finishWaiting(); err != nil {
				return err
			}
		default:
			i++
		}
	}
	return nil
}

// finishAllMethods finishes the waiting methods in the order of their arrival.
func (c *conn) finishAllMethods() error {
	for len(c.waiting) > 0 {
		if err := c.waiting[0].finishWaiting(); err != nil {
			return err
		}
	}
	return nil
}

// abandonMethods drops the waiting methods when the connection ends. The publishes before them are still stored.
func (c *conn) abandonMethods() {
	for len(c.waiting) > 0 {
		ch := c.waiting[0]
		ch.waiting.cancel()
		ch.takeWaiting()
	}
	c.waiters.Wait()
}
