package amqp

import (
	"cmp"
	"errors"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// contentState is the next frame that a publish in progress expects.
type contentState uint8

const (
	contentNone   contentState = iota // no publish in progress
	contentHeader                     // basic.publish received
	contentBody                       // content header received
)

const (
	// maxEmptyFrames is the maximum number of empty body frames per message.
	maxEmptyFrames = 64
	// maxPartialBytes limits the incomplete message bodies of one connection, across its
	// channels.
	maxPartialBytes = 128 << 20
	// inputBudgetWait is how long a publisher waits when Config.InTotal is exhausted.
	inputBudgetWait = 2 * time.Second
	// keepBody is the largest buffer a channel keeps for the next body.
	keepBody = 64 << 10
)

// content assembles a publish from its frames. It aliases the read buffer for as long
// as possible; detach copies the data before the buffer changes.
type content struct {
	ch       *channel
	state    contentState
	partial  bool // listed in conn.partial
	admitted bool // see conn.admitPublish
	empty    int  // number of empty body frames

	method   wire.BasicPublish
	props    wire.Properties
	size     int    // announced body size
	body     []byte // body so far, owned
	reserved int    // bytes taken from the server's input budget

	rawHeader []byte // payload of the header frame, aliased
	names     []byte // owned copies made by detach
	header    []byte
}

// begin handles the basic.publish method frame.
func (t *content) begin(payload []byte) error {
	if err := t.ch.c.decoder.Decode(&t.method, payload); err != nil {
		return err
	}
	if t.method.Immediate {
		return exceptionf(wire.NotImplemented, "immediate=true")
	}
	t.state = contentHeader
	t.empty = 0
	t.rawHeader = nil
	t.alias()
	return nil
}

// alias records that the content refers to the read buffer.
func (t *content) alias() {
	if !t.partial {
		t.partial = true
		t.ch.c.partial = append(t.ch.c.partial, t.ch)
	}
}

// headerFrame handles the content header. It checks the announced size before anything
// is allocated.
func (t *content) headerFrame(payload []byte) error {
	class, size, err := wire.ParseHeader(payload, &t.props)
	if err != nil {
		return err
	}
	if class != wire.ClassBasic {
		return t.abort(exceptionf(wire.UnexpectedFrame, "expected content header for class %d, got one for class %d instead", wire.ClassBasic, class))
	}
	if size > hardMaxMessage {
		return t.abort(exceptionf(wire.FrameErrorCode, "announced body size %d exceeds the limit of %d bytes", size, hardMaxMessage))
	}
	if limit := t.ch.c.srv.cfg.MaxMessage; size > uint64(limit) {
		return t.abort(exceptionf(wire.PreconditionFailed, "message size %d is larger than configured max size %d", size, limit))
	}
	t.size = int(size)
	t.rawHeader = payload
	t.state = contentBody
	t.alias()
	if t.admitted, err = t.ch.c.admitPublish(t.ch, &t.method, &t.props, len(payload)+t.size); err != nil {
		return err
	}
	if t.ch.closing { // a held publish has failed
		t.drop()
		return nil
	}
	if t.size == 0 {
		return t.complete([]byte{})
	}
	return nil
}

// bodyFrame handles a content body frame.
func (t *content) bodyFrame(payload []byte) error {
	if len(payload) > t.size-len(t.body) {
		return t.abort(exceptionf(wire.FrameErrorCode, "the body is longer than the %d bytes announced", t.size))
	}
	if len(payload) == t.size {
		return t.complete(payload)
	}
	if len(payload) == 0 {
		t.empty++
		if t.empty > maxEmptyFrames {
			return t.abort(exceptionf(wire.FrameErrorCode, "more than %d empty body frames", maxEmptyFrames))
		}
	}
	if t.ch.c.partialBytes+len(payload) > maxPartialBytes {
		return t.abort(exceptionf(wire.ResourceError, "incomplete messages on this connection exceed the limit of %d bytes", maxPartialBytes))
	}
	if !t.growBody(len(payload)) {
		return t.abort(exceptionf(wire.ResourceError, "incomplete messages of the vhost exceed the limit of %d bytes (vhost limit max-memory)", t.ch.c.in.Limit()))
	}
	t.body = append(t.body, payload...)
	t.ch.c.partialBytes += len(payload)
	if len(t.body) == t.size {
		return t.complete(t.body)
	}
	return nil
}

// growBody makes space for n more body bytes within the server's input budget, and may
// wait for it. Memory follows the bytes received, not the announced size.
func (t *content) growBody(n int) bool {
	if len(t.body)+n <= cmp.Or(t.reserved, cap(t.body)) { // a pooled buffer may be larger than its reservation
		return true
	}
	c := t.ch.c
	size := min(t.size, max(len(t.body)+n, 4*len(t.body), keepBody))
	if c.in.Over() {
		c.flush() // do not delay acks and confirms while waiting
	}
	if !c.in.Take(size-t.reserved, inputBudgetWait, c.ctx.Done()) {
		return false
	}
	t.reserved = size
	t.body = resize(t.body, size)
	return true
}

// complete publishes the assembled message, or holds it during an alarm.
func (t *content) complete(body []byte) error {
	ch := t.ch
	err, reply := error(errBlocked), ch.replyTo(&t.props)
	if reply != nil {
		t.props.ReplyTo = reply
	}
	if ch.tx != nil {
		err = ch.tx.addPublish(t, reply, body)
	} else if !ch.c.mustHoldPublish() && t.admitted {
		err = ch.publish(ch.pub, ch.confirms, &t.method, &t.props, body)
	}
	if err == error(errBlocked) {
		h := t.copyPublish(body)
		h.reply = reply
		t.drop()
		err = ch.c.hold(h)
	}
	t.ch.c.rec.Trim()
	t.drop()
	if err != nil {
		return t.abort(asException(err))
	}
	return nil
}

// drop resets the content and frees large buffers.
func (t *content) drop() {
	t.state = contentNone
	t.ch.c.partialBytes -= len(t.body)
	t.ch.c.in.Add(-t.reserved)
	t.reserved = 0
	t.body = t.body[:0]
	if cap(t.body) > keepBody {
		recycle(t.body)
		t.body = nil
	}
	if cap(t.header) > keepBody {
		t.header = nil
	}
}

// detach copies the aliased parts out of the read buffer.
func (t *content) detach() {
	t.partial = false
	if t.state == contentNone {
		return
	}
	t.names = append(t.names[:0], t.method.Exchange...)
	n := len(t.names)
	t.names = append(t.names, t.method.RoutingKey...)
	t.method.Exchange, t.method.RoutingKey = alias(t.names[:n]), alias(t.names[n:])
	if t.state == contentBody {
		t.header = append(t.header[:0], t.rawHeader...)
		t.rawHeader = t.header
		_, _, _ = wire.ParseHeader(t.header, &t.props) // validated on arrival
	}
}

// unexpected returns the exception for a frame that does not match the state.
func (t *content) unexpected(fr wire.Frame) error {
	switch t.state {
	case contentHeader:
		return t.abort(exceptionf(wire.UnexpectedFrame, "expected content header for class %d, got non content header frame instead", wire.ClassBasic))
	case contentBody:
		return t.abort(exceptionf(wire.UnexpectedFrame, "expected content body, got non content body frame instead"))
	}
	return exceptionf(wire.UnexpectedFrame, "expected method frame, got non method frame instead")
}

// abort drops the content and attributes the exception to basic.publish.
func (t *content) abort(f *exception) error {
	t.drop()
	f.id = wire.IDBasicPublish
	return f
}

// publish passes a complete message to the kernel. m, p and body may alias the read
// buffer; the kernel copies what it keeps. pub and confirms are those that the channel
// had when the message arrived. errBlocked means that the publish had no effect and
// must be retried.
func (ch *channel) publish(pub publisher, confirms *confirms, m *wire.BasicPublish, p *wire.Properties, body []byte) error {
	rec := &ch.c.rec
	if err := rec.build(m, p, body, ch.allowedUserID(p)); err != nil {
		return ch.firstPublishError(m, err)
	}
	var seq uint64
	if confirms != nil {
		seq = confirms.begin()
		ch.sequenced.Store(seq)
	}
	matched, err := rec.publish(pub, m, kernel.PublishOptions{Confirm: confirms != nil, Returned: &rec.returned}, seq)
	switch {
	case err != nil && kernel.CodeOf(err) == kernel.CodePressure:
		if confirms != nil {
			confirms.undo(seq)
		}
		return errBlocked
	case err != nil:
		if confirms == nil {
			ch.c.counters.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Tenant: ch.c.vhost, Exchange: m.Exchange, Topic: m.RoutingKey, Err: err})
		}
		return ch.publishFailed(confirms, seq, err)
	case matched == 0 && m.Mandatory:
		ch.returnMessage(m, p, body)
		if rec.returned != nil { // the confirm waits for an exchange log
			rec.returned()
			rec.returned = nil
		} else if confirms != nil {
			confirms.resolve(seq, acked)
		}
	}
	ch.published.Add(1)
	return nil
}

// builder turns a connection's messages into publishes.
type builder struct {
	amqpmessage.Builder
	returned func() // see kernel.PublishOptions.Returned
}

// build converts a message to b.Record. Its error is an exception.
func (b *builder) build(m *wire.BasicPublish, p *wire.Properties, body []byte, user string) error {
	if err := b.Build(m.Exchange, m.RoutingKey, p, body, user); err != nil {
		return fromKernelError("", err)
	}
	return nil
}

// publish publishes the record that was built last, adding its options to opt.
func (b *builder) publish(pub publisher, m *wire.BasicPublish, opt kernel.PublishOptions, token uint64) (matched int, err error) {
	opt.Mandatory = m.Mandatory
	b.SetOptions(&opt)
	if b.Retain() {
		return pub.RetainAt(m.Exchange, m.RoutingKey, &b.Record, opt, token)
	}
	return pub.ToExchange(m.Exchange, m.RoutingKey, &b.Record, opt, token)
}

// impersonator is the user tag that allows any user-id property.
const impersonator = "impersonator"

// allowedUserID returns the value that the user-id property may have.
func (ch *channel) allowedUserID(p *wire.Properties) string {
	_, name := kernel.SplitUser(ch.c.user)
	if p.Has(wire.HasUserID) && string(p.UserID) != name && ch.c.client.HasTag(impersonator) {
		return string(p.UserID)
	}
	return name
}

// firstPublishError reports a missing exchange in preference to err, an invalid
// property, as RabbitMQ does.
func (ch *channel) firstPublishError(m *wire.BasicPublish, err error) error {
	if m.Exchange == kernel.ExchangeDefault {
		return err
	}
	if _, missing := ch.c.client.exchanges.Exchange(m.Exchange); missing != nil {
		return ch.c.kernelException(missing)
	}
	return err
}

// publishFailed reports a publish that the kernel rejected. A transient error becomes
// a nack on a confirm channel and otherwise closes the connection, so that no message
// is lost silently. Any other error closes the channel.
func (ch *channel) publishFailed(confirms *confirms, seq uint64, err error) error {
	switch {
	case !isTransient(err):
		if confirms != nil {
			confirms.undo(seq) // reported by channel.close, not by a nack
		}
		return ch.c.kernelException(err)
	case confirms == nil && quota.IsFull(err): // the consumers on other channels must go on
		ch.c.record(clientevent.PublishRefused, err.Error())
		return ch.c.kernelException(err)
	case confirms == nil:
		return exceptionf(wire.ResourceError, "the message was not stored: %v", err)
	}
	ch.c.record(clientevent.PublishRefused, err.Error())
	confirms.resolve(seq, nacked)
	return nil
}

// isTransient reports whether a publish failed through no fault of the client.
func isTransient(err error) bool {
	switch kernel.CodeOf(err) {
	case kernel.CodeUnavailable, kernel.CodeUnknown, kernel.CodeLimit, kernel.CodePressure, kernel.CodeInternal, kernel.CodeDropped:
		return true
	}
	return false
}

// reportAsyncError records the failure of an unconfirmed publish, or an exception, and
// interrupts the reader to raise it. Safe to call from any goroutine.
func (ch *channel) reportAsyncError(err error) {
	if ch.asyncErr.CompareAndSwap(nil, &err) {
		ch.c.interruptReader()
	}
}

// raiseAsyncError raises the recorded error, a publish error as publishFailed does. A
// returned error ends the connection.
func (ch *channel) raiseAsyncError() error {
	err := ch.asyncErr.Swap(nil)
	if err == nil || ch.closing {
		return nil
	}
	f, ok := errors.AsType[*exception](*err)
	if !ok {
		f = asException(ch.publishFailed(nil, 0, *err))
		f.id = wire.IDBasicPublish
	}
	if f.code.Hard() {
		return f
	}
	ch.fail(f)
	return nil
}

// raiseAsyncErrors calls raiseAsyncError on all channels.
func (c *conn) raiseAsyncErrors() error {
	for _, ch := range c.channels {
		if err := ch.raiseAsyncError(); err != nil {
			return err
		}
	}
	return nil
}

// returnMessage sends a mandatory message back to its publisher.
func (ch *channel) returnMessage(m *wire.BasicPublish, p *wire.Properties, body []byte) {
	o := ch.c.out
	o.mu.Lock()
	before := len(o.buf)
	if !o.closing && !o.ended {
		props := *p // the publisher may not have counted frame overhead
		if ch.c.excess(&props) > 0 {
			props.Headers = fieldtable.AppendBoolField(nil, amqpmessage.HeaderDropped, true)
		}
		o.buf = wire.AppendMethod(o.buf, ch.id, &wire.BasicReturn{
			ReplyCode: uint16(wire.NoRoute), ReplyText: wire.NoRoute.String(), Exchange: m.Exchange, RoutingKey: m.RoutingKey,
		})
		o.buf = wire.AppendContent(o.buf, ch.id, &props, body, ch.c.frameMax)
	}
	o.done(before)
}
