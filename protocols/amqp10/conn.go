package amqp10

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

var (
	errClosed = errors.New("closed by the client")
	errSilent = errors.New("closed without a close frame")
)

var framing = flow.Framing{Heartbeat: wire.Heartbeat, Trace: traceOutput}

// conn is a client connection. The reader goroutine owns all fields unless noted otherwise.
type conn struct {
	srv    *Server
	nc     net.Conn
	in     *flow.Input
	out    *flow.Outbox
	frames *wire.FrameReader
	ctx    context.Context // ends when the connection begins to close
	cancel context.CancelFunc

	// These are set by the handshake, and then read by all goroutines.
	client     *broker.Conn
	counters   *kernel.TrafficCounters
	who        clientevent.Client
	maxFrame   int // bytes of a frame to the client
	channelMax int
	isJava     bool // the client names Java as its platform

	gate       flow.Gate
	throttle   quota.Throttle
	builder    builder
	bodies     flow.Bodies
	settling   []*consumer // consumers with a run of outcomes that the kernel has not seen
	answering  []*session  // sessions with unsent publish outcomes that the reader has decided
	background sync.WaitGroup

	opened atomic.Bool                // the open frame was sent, so a close frame may follow
	forced atomic.Pointer[wire.Error] // why the server has closed the connection

	permissionsChanged atomic.Bool

	// These are guarded by the lock of out. Only the reader changes sessions, so the reader may read that map without
	// the lock.
	sessions         map[uint16]*session
	encoder          encoder
	waitingResponses int // bytes of management responses that wait for credit
}

func newConn(s *Server, nc net.Conn, buffered []byte) *conn {
	c := &conn{srv: s, nc: nc, who: clientevent.Client{Protocol: protocol}, sessions: make(map[uint16]*session)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.in = flow.NewInput(nc, c.resumePublishers)
	c.out = flow.NewOutbox(s.cfg.Output.Of(nil), &framing)
	c.frames = wire.NewFrameReader(c.in, buffered, preAuthMaxFrame)
	c.counters = s.cfg.Broker.Counters(protocol)
	return c
}

// run serves the connection until its socket is closed.
func (c *conn) run() {
	c.out.Tap.Init(c.srv.cfg.Broker.Tracer())
	var writer sync.WaitGroup
	writer.Go(c.write)

	err := c.handshake()
	if err == nil {
		err = c.serve()
	}

	c.release()
	c.finish(err)
	c.out.End()
	writer.Wait()

	// Closing a socket with unread input resets it, which can destroy the last frame before the client has
	// read it. This also reads the client's answer to a close frame.
	if _, lost := errors.AsType[net.Error](err); !lost {
		_, _ = io.Copy(io.Discard, c.nc)
	}
	c.nc.Close()
}

func (c *conn) write() {
	err := c.out.Run(c.nc)
	if err == nil {
		if w, ok := c.nc.(interface{ CloseWrite() error }); ok {
			_ = w.CloseWrite() // the reader notices a broken socket
		}
		return
	}

	if errors.Is(err, account.ErrSlowHolder) {
		c.forced.CompareAndSwap(nil, errorf(condLimit, "%v", err))
	}
	c.nc.Close()
	c.in.Close()
}

// serve handles frames until the connection ends.
func (c *conn) serve() error {
	for {
		if !c.frames.Ready() {
			c.flush()
			c.in.ChargeBuffer(c.account(), c.frames.BufferSize())
			c.out.WaitDrained()
		}

		fr, err := c.nextFrame()
		if err != nil {
			return err
		}
		if c.in.Closing() {
			return errSilent
		}
		if err := c.handle(&fr); err != nil {
			return err
		}
	}
}

// handle handles one frame. An error ends the connection.
func (c *conn) handle(fr *wire.Frame) error {
	switch {
	case fr.Type != wire.FrameAMQP:
		return errorf(condFraming, "got a frame of type %d after the login", fr.Type)
	case fr.Kind == wire.Unknown: // a heartbeat
		return nil
	case fr.Kind == wire.KindClose:
		return c.onClose()
	case fr.Kind == wire.KindBegin:
		return c.onBegin(fr)
	}

	s := c.sessions[fr.Channel]
	if s == nil {
		return errorf(condIllegalState, "got %v on channel %d, which has no session", fr.Kind, fr.Channel)
	}

	err := s.handle(fr)
	if e, ok := errors.AsType[sessionError](err); ok {
		c.record(clientevent.RequestRefused, e.Error())
		s.end(e.cause)
		return nil
	}
	return err
}

// onClose stores what the client has published before it confirms the close, because a failure could not
// be reported afterwards.
func (c *conn) onClose() error {
	if err := c.gate.Await(); err != nil {
		return err
	}
	if c.gate.Holding() {
		return c.errNotStored()
	}

	for _, s := range c.sessions {
		if s.ended {
			continue
		}
		if err := s.publisher.Settle(c.ctx); err != nil {
			return errorf(condInternal, "the last messages may not be stored: %v", err)
		}
	}
	c.gate.CloseIfDeferred()
	return errClosed
}

func (c *conn) errNotStored() *wire.Error {
	return errorf(condLimit, "the node is low on %s, and has not stored the last messages", c.client.Alarms().Resources())
}

// flush passes the batched outcomes of deliveries to the kernel, and sends those of publishes.
func (c *conn) flush() {
	c.flushSettled()

	for _, s := range c.answering {
		s.outcomes.Flush()
		s.listed = false
	}
	clear(c.answering)
	c.answering = c.answering[:0]
}

func (c *conn) flushSettled() {
	if len(c.settling) == 0 {
		return
	}

	c.out.Lock()
	defer c.out.Unlock()
	for _, l := range c.settling {
		l.flushSettled()
		l.window.Refill()
		l.listed = false
	}
	clear(c.settling)
	c.settling = c.settling[:0]
}

// resumePublishers runs on the reader after flow.Input.Interrupt. It retries the publishes that the gate holds, renews
// the window and link credit of the sessions that have no held publishes left, and applies a change of permissions.
func (c *conn) resumePublishers() error {
	err := c.gate.Retry()
	c.flush()

	reauthorize := c.permissionsChanged.Swap(false)
	for _, s := range c.sessions {
		s.adjustWindow()
		for _, l := range s.links {
			p, ok := l.(*publisher)
			if !ok {
				continue
			}
			if reauthorize {
				p.reauthorize()
			}
			p.grant()
		}
	}
	return err
}

// onPermissionsChanged interrupts the reader, so that resumePublishers checks the publishers' permissions again. It is
// called on a kernel goroutine.
func (c *conn) onPermissionsChanged() {
	c.permissionsChanged.Store(true)
	c.in.Interrupt()
}

// isDenial reports whether err refuses a request for a missing permission. As in RabbitMQ, such a refusal ends the
// session, which RabbitMQ's clients report as a security error.
func isDenial(err error) bool { return kernel.CauseOf(err) == kernel.CauseDenied }

// release returns the unsettled messages to their queues and closes the kernel's connection.
func (c *conn) release() {
	c.flush()
	if c.client == nil {
		return
	}

	c.throttle.Cancel()
	if n := c.gate.Discard(); n > 0 {
		c.counters.Discards.Add(kernel.DiscardPublishFailed, int64(n), kernel.DiscardSource{Tenant: c.who.Tenant})
		c.srv.cfg.Logger.Warn().Int("messages", n).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.who.User).
			Msg("AMQP 1.0 connection ended while an alarm, a rate quota or a slow disk held its publishes; they are discarded")
	}

	for _, s := range c.sessions {
		s.release()
		c.dropSession(s)
	}
	c.in.Reservation.Release()
	c.in.ChargeBuffer(c.account(), 0)
	c.client.Close()
	c.background.Wait()
}

// finish records why the connection ends, and tells the client if it can still be told.
func (c *conn) finish(err error) {
	var failure *wire.Error
	var cause error
	reason := "connection lost"
	_, lost := errors.AsType[net.Error](err)

	switch forced := c.forced.Load(); {
	case forced != nil:
		failure = forced
	case errors.Is(err, errClosed):
		reason = err.Error()
	case errors.Is(err, os.ErrDeadlineExceeded):
		failure = errorf(condLimit, "no frame arrived within the idle-time-out")
	case errors.Is(err, flow.ErrAcksBlocked):
		failure = errorf(condLimit, "the node is low on %s and %v (amqp.blocked_buffer)", c.client.Alarms().Resources(), err)
	case errors.Is(err, flow.ErrIncompleteLimit):
		failure = errorf(condLimit, "%v of %d bytes", err, c.bodies.Limit)
	case !lost && !errors.Is(err, io.EOF) && !errors.Is(err, errSilent):
		failure = asError(err)
		if isViolation(failure.Condition) {
			cause = clientevent.ErrProtocol
		}
	}

	if failure != nil {
		reason = failure.Error()
		c.srv.refusals.Info().Str("error", reason).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.who.User).
			Str("client", c.who.ID).Msg("AMQP 1.0 connection closed with an error")
	}
	if c.client != nil {
		c.recordWithCause(clientevent.Disconnected, reason, cause)
	}
	c.close(failure)
}

// isViolation reports whether the condition that ends a connection means that the client has broken a rule of the protocol.
func isViolation(condition wire.Symbol) bool {
	switch condition {
	case condDecode, condFraming, condInvalidField, condIllegalState, condNotAllowed, condHandleInUse, condUnattachedHandle:
		return true
	}
	return false
}

// close sends the close frame, at most once. It does not block.
func (c *conn) close(failure *wire.Error) {
	if c.opened.Load() {
		c.out.SendLast(appendClose(nil, failure))
	}
	c.in.Close()
	c.cancel()
}

func appendClose(b []byte, failure *wire.Error) []byte {
	return wire.AppendFrame(b, wire.FrameAMQP, 0, wire.Composite(wire.KindClose, failure.Value()))
}

// force closes the connection from any goroutine. It does not block.
func (c *conn) force(failure *wire.Error) {
	c.forced.CompareAndSwap(nil, failure)
	c.close(failure)
}

// onKernelClose is called when the kernel closes the connection.
func (c *conn) onKernelClose(reason error) {
	if reason == nil {
		reason = errors.New("the broker has closed the connection")
	}

	failure := errorf(condForced, "Connection forced: %v", reason) // as in RabbitMQ
	if errors.Is(reason, broker.ErrLost) {
		c.gate.AfterOutage(func() { c.force(failure) })
		return
	}
	c.force(failure)
}

// onLongOutage is the function of broker.Conn.WatchOutage.
func (c *conn) onLongOutage(reason error) {
	if !c.gate.MustStayOpen() {
		c.onKernelClose(reason)
	}
}

// record adds a client event. After the handshake it may be called from any goroutine.
func (c *conn) record(kind clientevent.Kind, reason string) { c.recordWithCause(kind, reason, nil) }

// recordError records a refusal with its error.
func (c *conn) recordError(kind clientevent.Kind, err error) {
	c.recordWithCause(kind, err.Error(), err)
}

func (c *conn) recordWithCause(kind clientevent.Kind, reason string, cause error) {
	if log := c.srv.cfg.Broker.ClientEvents(); log != nil {
		log.AddWithCause(c.who, c.nc.RemoteAddr(), kind, reason, cause)
		c.out.Tap.Event(c.who, c.nc.RemoteAddr(), kind, reason)
	}
}

// holdsDeliveries reports whether the client has a consumer of a queue.
func (c *conn) holdsDeliveries() bool {
	for _, s := range c.sessions {
		for _, l := range s.links {
			if consumer, ok := l.(*consumer); ok && consumer.member != nil {
				return true
			}
		}
	}
	return false
}

func (c *conn) account() *account.Account { return c.client.Tenant().Account() }

// Awaited implements account.Sender. It also reports true while the client is slow to read its output, because the
// server does not read from the connection during that time. The wait for input does not count while publishes are
// held, because the client may have no session window to complete its message.
func (c *conn) Awaited() bool { return (c.in.Awaited() && !c.gate.Holding()) || c.out.Slow() }

// Evict implements account.Sender.
func (c *conn) Evict() { c.force(errorf(condLimit, "%v", account.ErrSlowHolder)) }

// Channels implements kernel.ChannelLister. A session is listed as a channel.
func (c *conn) Channels() []kernel.ChannelStatus {
	c.out.Lock()
	defer c.out.Unlock()

	list := make([]kernel.ChannelStatus, 0, len(c.sessions))
	for _, s := range c.sessions {
		list = append(list, s.status())
	}
	slices.SortFunc(list, func(a, b kernel.ChannelStatus) int { return cmp.Compare(a.Number, b.Number) })
	return list
}
