package mqtt

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

const (
	// retainedPage and retainedBytes limit one read of retained messages.
	retainedPage  = 128
	retainedBytes = 64 << 10
	// maxSuperseded limits subscriber.superseded.
	maxSuperseded = 10_000
	// prefetchPage and prefetchBytes limit the first read of each stream that conn.prefetch opens.
	prefetchPage  = 4
	prefetchBytes = 4 << 10
	// maxStreams is the number of streams that a connection reads at the same time.
	maxStreams = 32
)

// retainedStream sends the retained messages that match a new subscription. sender.mu guards
// changes of matches, last, page, at and more.
type retainedStream struct {
	parent *subscriber // the subscription
	// subscriber stands in for parent in the window. It has no consumer, because retained messages need no settlement.
	subscriber *subscriber
	cursor     cursor            // opened when the stream's turn comes
	matches    func(string) bool // nil until it is needed
	after      string            // last topic that an earlier connection sent
	last       string            // last topic that was sent
	page       []kernel.Retained // page[at:] is not sent yet
	at         int
	bytes      int // payload of page
	more       bool
	qos2s      []kernel.QoS2ID // QoS 2 packet IDs to persist once sender.mu is released
	// reserved is the memory reserved for the large messages in page.
	reserved int
}

// retainedStreams is a connection's queue of retained streams. The reader and the writer
// both advance it when they free capacity; neither blocks.
type retainedStreams struct {
	some    atomic.Bool // list is not empty; spares most connections the lock
	working sync.Mutex  // held by the goroutine that is sending
	again   atomic.Bool // another goroutine asked to send meanwhile

	list []*retainedStream // sender.mu guards it
	// superseded is used instead of subscriber.superseded if the connection gets one copy of each message, because the
	// copy of a newer message may arrive through another subscription. sender.mu guards it.
	superseded map[string]struct{}
}

// wantsRetained reports whether a SUBSCRIBE asks for retained messages (3.3.1.3). Shared
// subscriptions never do.
func wantsRetained(sub *kernel.Subscription, existed bool) bool {
	if kernel.IsShare(sub.Filter) {
		return false
	}
	switch sub.Options & wire.OptionRetainHandling >> 4 {
	case 0:
		return true
	case 1:
		return !existed
	default:
		return false
	}
}

// expectRetained starts tracking retained messages that are replaced while the initial
// ones are sent. It must be called before the subscription receives messages.
func (s *subscriber) expectRetained(sub *kernel.Subscription) {
	s.awaitsRetained = wantsRetained(sub, false)
}

// maySupersede reports whether a message for the subscription may replace a retained message that
// is still to be sent. The caller holds mu.
func (s *subscriber) maySupersede() bool {
	c := s.conn
	return s.awaitsRetained || (c.out.win.pauses > 0 && c.getsOneCopy() && !kernel.IsShare(s.filter))
}

// supersededTopics returns the set in which supersede records topics. The caller holds mu.
func (s *subscriber) supersededTopics() *map[string]struct{} {
	if s.conn.getsOneCopy() {
		return &s.conn.streams.superseded
	}
	return &s.superseded
}

// supersede records that the subscription received a newer retained message on topic, so
// the older one must not be sent. The caller holds mu.
func (s *subscriber) supersede(topic []byte) {
	topics := s.supersededTopics()
	if *topics == nil {
		*topics = make(map[string]struct{})
	}
	if len(*topics) < maxSuperseded {
		(*topics)[string(topic)] = struct{}{}
	}
}

// pause makes new deliveries wait; see window.pauses.
func (s *sender) pause() {
	s.mu.Lock()
	s.win.pauses++
	s.mu.Unlock()
}

// startRetained queues the retained messages that match a subscription and whose topics
// sort after last.
func (c *conn) startRetained(s *subscriber, last string) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.win.pauses++
	rs := &c.streams
	rs.list = append(rs.list, &retainedStream{parent: s, subscriber: s.withoutConsumer(), after: last, last: last, more: true})
	rs.some.Store(true)
}

// pending reports whether a retained message on a topic may remain to be sent. The caller holds
// sender.mu.
func (rs *retainedStreams) pending(topic string) bool {
	return len(rs.list) > maxStreams || slices.ContainsFunc(rs.list, func(st *retainedStream) bool { return st.pending(topic) })
}

func (st *retainedStream) pending(topic string) bool {
	if st.matches == nil {
		st.matches = session.Matcher(st.parent.filter)
	}
	if !st.matches(topic) || kernel.CompareTopics(topic, st.last) <= 0 {
		return false
	}
	rest := st.page[st.at:]
	i, found := slices.BinarySearchFunc(rest, topic, func(r kernel.Retained, name string) int {
		return kernel.CompareTopics(r.Name, name)
	})
	return found || (i == len(rest) && st.more)
}

// isRetained reports whether a record was published to be retained.
func isRetained(r *kernel.Record) bool {
	for i := range r.Headers {
		if r.Headers[i].Key == kernel.HeaderRetain {
			return true
		}
	}
	return false
}

// endStream removes the finished stream at index i of the list.
func (c *conn) endStream(i int) {
	s, rs := &c.out, &c.streams
	s.mu.Lock()
	defer s.unlock()

	st := rs.list[i]
	copy(rs.list[1:], rs.list[:i])
	rs.list[0] = nil
	rs.list = rs.list[1:]

	if len(rs.list) == 0 {
		rs.list = nil
		if !s.win.subscribing {
			rs.superseded = nil
		}
		rs.some.Store(false)
	}

	s.releasePage(st)
	st.parent.awaitsRetained = false
	st.parent.superseded = nil
	s.win.pauses--
}

func (sub *subscriber) clearSuperseded() {
	s := &sub.conn.out
	s.mu.Lock()
	sub.awaitsRetained = false
	sub.superseded = nil
	s.mu.Unlock()
}

// sendRetained sends retained messages as far as the buffer and the window allow. It
// reports whether a stream has ended, which may let other deliveries continue.
func (c *conn) sendRetained() (ended bool) {
	rs := &c.streams
	for rs.some.Load() {
		rs.again.Store(true)
		if !rs.working.TryLock() {
			break // the goroutine that is sending will see rs.again and repeat
		}
		rs.again.Store(false)
		ended = c.streamAll() || ended
		rs.working.Unlock()
		if !rs.again.Load() {
			break
		}
	}
	return ended
}

// streamAll advances the streams in order, and reports whether any has ended. A stream that waits for the window does
// not hold back the next stream, whose messages may need no slot.
func (c *conn) streamAll() (ended bool) {
	s := &c.out
	for waiting, bytes := 0, 0; waiting < maxStreams && bytes < lowMark; {
		st := c.nextStream(waiting)
		if st == nil {
			break
		}
		if c.streamSome(st) {
			c.endStream(waiting)
			ended = true
			continue
		}
		waiting++
		bytes += st.bytes
	}

	s.mu.Lock()
	s.overtake()
	s.unlock()
	return ended
}

// nextStream returns the stream to advance next, given that the first waiting streams of the list are blocked. It
// returns nil if there is no such stream or it may not proceed.
func (c *conn) nextStream(waiting int) *retainedStream {
	s := &c.out
	s.mu.Lock()
	list := c.streams.list[waiting:]
	stop := len(list) == 0 || s.win.subscribing || (waiting > 0 && (!s.win.exhausted() || s.memory.poll))
	prefetch := waiting == 0 && s.hasSpace()
	s.mu.Unlock()
	if stop {
		return nil
	}
	if prefetch && list[0].cursor == nil {
		c.prefetch(list[:min(len(list), maxStreams)])
	}
	return list[0]
}

// prefetch opens several streams concurrently, so that thousands of subscriptions with few
// retained messages do not each wait for another node.
func (c *conn) prefetch(list []*retainedStream) {
	if n := slices.IndexFunc(list, func(st *retainedStream) bool { return st.cursor != nil }); n >= 0 {
		list = list[:n]
	}
	if len(list) < 2 {
		return
	}
	var wg sync.WaitGroup
	for _, st := range list {
		wg.Go(func() {
			// The error is ignored, because streamSome repeats the read.
			_ = c.readPage(st, prefetchPage, prefetchBytes, func(int) bool { return false })
		})
	}
	wg.Wait()
}

// streamSome sends messages of one stream and reports whether it has ended. The streams
// of a closed connection do not end, so that the session can resume them.
func (c *conn) streamSome(st *retainedStream) (ended bool) {
	s := &c.out
	for {
		if st.at == len(st.page) {
			if !st.more {
				return true
			}
			if ended, space := s.streamState(st); ended || !space {
				return ended
			}

			refused := false
			err := c.readPage(st, retainedPage, retainedBytes, func(bytes int) bool {
				refused = !s.admitPage(st, bytes)
				return !refused
			})
			if kernel.CodeOf(err) == kernel.CodeUnavailable { // no leader
				s.mu.Lock()
				s.startPolling()
				s.unlock()
				return false
			}
			if err == nil && refused && len(st.page) == 0 {
				return false
			}

			if err != nil {
				c.end(wire.UnspecifiedError, "failed to read retained messages: "+reasonString(err), err)
				return false
			}
			continue
		}

		now := kernel.Millis()
		s.mu.Lock()
		space := true
		for st.at < len(st.page) && space && !s.closed && !st.parent.gone {
			space = s.hasSpace() && s.retained(st, &st.page[st.at], now)
			if space {
				st.last = st.page[st.at].Name
				st.page[st.at] = kernel.Retained{}
				st.at++
			}
		}

		ended, closed := st.parent.gone, s.closed
		if st.at == len(st.page) {
			s.releasePage(st)
		}
		s.unlock()
		c.persistPacketIDs(st)
		if ended || closed || !space {
			return ended
		}
	}
}

// readPage reads the next page of a stream. Without a leader it fails with CodeUnavailable.
func (c *conn) readPage(st *retainedStream, maxMessages, maxBytes int, admit func(bytes int) bool) error {
	if st.cursor == nil {
		st.cursor = c.session.filters.Retained(st.parent.filter)
	}
	page, more, err := st.cursor.Next(maxMessages, maxBytes, admit)
	st.bytes = 0
	for i := range page {
		st.bytes += len(page[i].Name) + len(page[i].Record.Value)
	}

	c.out.mu.Lock()
	defer c.out.mu.Unlock()

	st.at = 0
	st.page, st.more = page, more
	for st.at < len(st.page) && kernel.CompareTopics(st.page[st.at].Name, st.after) <= 0 {
		st.at++
	}
	return err
}

// streamState reports whether a stream has ended and whether there is capacity to
// continue.
func (s *sender) streamState(st *retainedStream) (ended, space bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return st.parent.gone, s.hasSpace()
}

// hasSpace reports whether more retained messages may be encoded. The caller holds mu.
func (s *sender) hasSpace() bool { return !s.closed && s.backlog()+s.heldBytes < s.capped(lowMark) }

// retained writes one retained message, with RETAIN set (3.3.1-8). It returns false if the message has to wait for the
// window. The caller holds mu.
func (s *sender) retained(st *retainedStream, r *kernel.Retained, now int64) bool {
	// A superseded message is skipped, because it would arrive after a newer message of its topic.
	if _, outdated := (*st.parent.supersededTopics())[r.Name]; outdated || s.withholds(st.parent, r.Name) {
		return true
	}

	m, sub := s.scratch(), st.subscriber
	m.fromRecord(&r.Record, r.Name, s.version == wire.V5)
	if m.expired(now) || (sub.noLocal && len(m.origin) > 0 && string(m.origin) == s.clientID) {
		return true
	}

	fr := s.frameOf(sub, m)
	fr.Retain = true
	if s.tooLarge(fr.Size()) {
		s.discard(kernel.DiscardTooLarge, r.Name)
		return true
	}
	if !s.win.openRetained(fr.QoS) {
		return false
	}

	if fr.QoS > 0 {
		fr.ID = s.win.take(sub, fr.QoS, 0, 0)
		if s.qos2s {
			s.win.keep(fr.ID, retainedRef{name: r.Name, version: r.Version})
		}
	}

	// A persistent QoS 2 delivery may leave only after its packet ID is committed. Any other message must
	// wait behind the held ones, so that the order is kept.
	binds := s.qos2s && fr.QoS == 2
	if !binds && len(s.held) == 0 {
		s.append(&fr, m, now)
		return true
	}

	p := queued{frame: s.encode(&fr, m), subscriber: sub, qos: fr.QoS, expires: m.expires}
	if binds {
		s.holdUntilBound(&p, fr.ID)
		st.qos2s = append(st.qos2s, s.win.at(fr.ID).qos2ID())
	} else {
		s.hold(&p, fr.ID)
	}
	return true
}

// Retained messages are not share group records, so a persistent session remembers the
// topic name and version and reads the message again to resend it. For QoS 2 the packet ID
// is persisted, and only PUBCOMP frees it. After the loss of the connection's node only
// the packet ID is known, and the flow continues with PUBREL.
//
// If the retained message was replaced or removed in the meantime, it is not resent. The
// flow ends, and the replacement reaches the subscription as an ordinary message.

// retainedRef identifies the retained message of an in-flight delivery.
type retainedRef struct {
	name    string
	version uint64
	// message is empty for a retained message. Otherwise the delivery is an ordinary message whose subscription was
	// removed, and message is its encoded copy; see copyInFlight.
	message string
}

// keep records which message a packet ID carries.
func (w *window) keep(id uint16, ref retainedRef) {
	if w.kept == nil {
		w.kept = make(map[uint16]retainedRef)
	}
	w.kept[id] = ref
}

// persistPacketIDs persists the packet IDs of the stream's pending QoS 2 deliveries. Each delivery is sent once its
// packet ID is committed.
func (c *conn) persistPacketIDs(st *retainedStream) {
	for _, id := range st.qos2s {
		c.session.ReservePacketID(id, func(err error) { st.subscriber.Bound([]uint16{id.PacketID}, err) })
	}
	st.qos2s = st.qos2s[:0]
}

// savedStream is an unfinished retainedStream in a resumeState.
type savedStream struct{ filter, last string }

// unfinished returns the streams of a closed connection. The caller holds sender.mu.
func (rs *retainedStreams) unfinished() (list []savedStream) {
	for _, st := range rs.list {
		if !st.parent.gone {
			list = append(list, savedStream{st.parent.filter, st.last})
		}
	}
	return list
}

// savedRetained is an in-flight retained message in a resumeState.
type savedRetained struct {
	savedSlot
	as         retainedRef
	identifier uint32 // of the subscription
}

// slotOf returns the delivery's slot on c. It is resent unless its PUBREC has arrived.
func (s *savedRetained) slotOf(c *conn) slot {
	d := s.slot
	d.subscriber = &subscriber{conn: c, filter: s.filter, topic: s.filter, qos: d.qos, identifier: s.identifier}
	if d.stage != released {
		d.stage = due
	}
	return d
}

// reacquire restores the previous connection's retained deliveries. QoS 2 deliveries whose
// packet ID was never committed are skipped.
func (state *resumeState) reacquire(c *conn, qos2s []session.Delivery) (slots []slot) {
	counts := make(map[uint16]uint64)
	for _, p := range qos2s {
		counts[p.PacketID] = p.Count
	}
	for i := range state.retained {
		r := &state.retained[i]
		if r.qos == 2 && counts[r.id] != r.count {
			continue
		}
		c.out.win.keep(r.id, r.as)
		slots = append(slots, r.slotOf(c))
	}
	return slots
}

// resendRetained sends a retained message again. It returns false if it has to wait.
func (c *conn) resendRetained(d *slot) bool {
	s := &c.out
	s.mu.Lock()
	as := s.win.kept[d.id]
	s.mu.Unlock()

	if as.message != "" {
		return s.resendCopy(d, as)
	}
	r, ok, err := c.session.filters.RetainedAgain(as.name, as.version)
	if kernel.CodeOf(err) == kernel.CodeUnavailable {
		s.resendLater(d)
		return false
	}

	if err != nil {
		c.server.log.Warn().Err(err).Str("client", c.clientID).Str("topic", as.name).
			Msg("failed to read retained message; it is not resent")
	}

	s.mu.Lock()
	defer s.unlock()

	e := s.win.get(d.id)
	if s.closed || e == nil {
		return true
	}
	if err != nil || !ok {
		s.skip(d)
		return true
	}

	m := s.scratch()
	m.fromRecord(&r, as.name, s.version == wire.V5)
	return s.resendLocked(d, e, true)
}
