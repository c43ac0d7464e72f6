package broker

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// inboundQoS2 tracks a session's inbound QoS 2 packet IDs from PUBLISH until PUBREL. A
// publish with an ID in use is a duplicate: it is not stored and gets the first one's
// outcome. A durable session's IDs are logged in the message's entry; others are in
// memory only.
//
// It receives outcomes in place of the publisher's sink, because the duplicate may
// arrive on a later connection.
type inboundQoS2 struct {
	b *Broker
	// publishMu is held for a whole publish. The log treats a lower use count as a
	// duplicate, and a takeover could otherwise reorder two appends.
	publishMu sync.Mutex

	mu        sync.Mutex
	retired   bool     // detached from the session
	holder    *Session // the attachment that may publish, or nil
	name      string   // session name in the log; empty if not durable
	next      uint64   // count of the next use
	used      map[uint16]*packetIDUse
	uncertain bool // an outcome is unknown; reload from the log
	toFlush   []*sink
}

// packetIDUse is one publish under a packet ID.
type packetIDUse struct {
	packetID   uint16
	count      uint64
	stored     bool // the log has it, or will
	done       bool
	unknown    error // set if the outcome is unknown
	matched    int
	first      waiter
	duplicates []waiter // duplicates waiting for the outcome
}

// waiter is a publish awaiting its outcome. Every waiter must get one, because acks are
// sent in order and a connection closes only after the last.
type waiter struct {
	to    *sink
	token uint64
}

// loadInboundQoS2 loads a session's packet IDs from the log. durable selects whether new
// IDs are logged, and present whether the logged ones belong to this session.
func (e *sessionEntry) loadInboundQoS2(ctx context.Context, durable, present bool) error {
	g, name := e.t.b.durable, kernel.SessionName(e.t.name, e.id)
	if !present {
		if err := e.dropPacketIDs(ctx); err != nil {
			return err
		}
		e.retireInboundQoS2()
	}
	if !durable {
		name = ""
	}
	if e.inbound != nil && !e.inbound.doubted() {
		return nil
	}
	o := &inboundQoS2{b: e.t.b, name: name, next: 1, used: make(map[uint16]*packetIDUse)}
	if durable && present {
		used, high, err := g.Used(ctx, name)
		if err != nil {
			return err
		}
		for packetID, count := range used {
			o.used[packetID] = &packetIDUse{packetID: packetID, count: count, stored: true, done: true, matched: 1}
		}
		o.next = high + 1
	}
	e.retireInboundQoS2()
	e.t.b.packetIDs.Add(int64(len(o.used)))
	e.inbound = o
	return nil
}

// adopt marks packet IDs that the previous leader knew as in use, up to the session
// limit.
func (o *inboundQoS2) adopt(packetIDs []uint16) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, n := range packetIDs {
		if o.used[n] != nil || len(o.used) >= o.b.limits.PacketIDs {
			continue
		}
		o.used[n] = &packetIDUse{packetID: n, count: o.next, done: true, matched: 1}
		o.next++
		if !o.retired {
			o.b.packetIDs.Add(1)
		}
	}
}

// retireInboundQoS2 subtracts a session's packet IDs from the node's total.
func (e *sessionEntry) retireInboundQoS2() {
	o := e.inbound
	if e.inbound = nil; o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.retired {
		o.retired = true
		o.b.packetIDs.Add(-int64(len(o.used)))
	}
}

// checkLimits returns an error if no further packet ID may be used. mu must be held.
func (o *inboundQoS2) checkLimits(h *Session) error {
	switch limits := &o.b.limits; {
	case len(o.used) >= limits.PacketIDs:
		return kernel.Errorf(kernel.CodeLimit, "session", h.s.id, "too many QoS 2 publishes awaiting PUBREL in this session (limit %d, mqtt.max_awaiting_pubrel)", len(o.used))
	case o.b.packetIDs.Load() >= int64(limits.AllPacketIDs):
		return kernel.Errorf(kernel.CodeLimit, "session", h.s.id, "too many QoS 2 publishes awaiting PUBREL on this node (limit %d, mqtt.max_awaiting_pubrel_total)", limits.AllPacketIDs)
	}
	return nil
}

func (o *inboundQoS2) doubted() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.uncertain
}

// hold sets the attachment that may publish; nil means none.
func (o *inboundQoS2) hold(h *Session) {
	o.mu.Lock()
	o.holder = h
	o.mu.Unlock()
}

// begin marks a packet ID as in use. For a duplicate u is nil, and the sink receives the
// original's outcome.
func (o *inboundQoS2) begin(h *Session, packetID uint16, to *sink, token uint64) (u *packetIDUse, matched int, err error) {
	o.mu.Lock()
	if o.holder != h {
		o.mu.Unlock()
		return nil, 0, kernel.Errorf(kernel.CodeFenced, "session", h.s.id, "the session was taken over by another connection")
	}
	u = o.used[packetID]
	if u == nil {
		if err := o.checkLimits(h); err != nil {
			o.mu.Unlock()
			return nil, 0, err
		}
		u = &packetIDUse{packetID: packetID, count: o.next, first: waiter{to, token}}
		o.next++
		o.used[packetID] = u
		if !o.retired {
			o.b.packetIDs.Add(1)
		}
		o.mu.Unlock()
		return u, 0, nil
	}
	if !u.done {
		u.duplicates = append(u.duplicates, waiter{to, token})
		o.mu.Unlock()
		return nil, 1, nil
	}
	matched, unknown := u.matched, u.unknown
	o.mu.Unlock()
	to.Completed(token, kernel.Result{Offset: -1, Err: unknown})
	to.Flush()
	return nil, matched, nil
}

// cancel frees the packet ID of a publish that was refused before any append.
func (o *inboundQoS2) cancel(u *packetIDUse) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.drop(u)
}

// drop frees a packet ID if u is still its current use. mu must be held.
func (o *inboundQoS2) drop(u *packetIDUse) {
	if o.used[u.packetID] == u {
		delete(o.used, u.packetID)
		if !o.retired {
			o.b.packetIDs.Add(-1)
		}
	}
}

// key returns the completion token of this use.
func (u *packetIDUse) key() uint64 { return u.count<<16 | uint64(u.packetID) }

// Completed implements kernel.Completion.
func (o *inboundQoS2) Completed(key uint64, res kernel.Result) {
	o.mu.Lock()
	u := o.used[uint16(key)]
	if u == nil || u.key() != key {
		o.mu.Unlock()
		return
	}
	u.done = true
	switch {
	case res.Err == nil:
	case kernel.CodeOf(res.Err) == kernel.CodeUnknown:
		o.uncertain, u.unknown = true, res.Err // the next connection finds out
	default:
		o.drop(u)
	}
	repeats := u.duplicates
	u.duplicates = nil
	o.mu.Unlock()
	o.notify(u.first, res)
	for _, a := range repeats {
		o.notify(a, res)
	}
}

// notify reports an outcome, which the next Flush sends.
func (o *inboundQoS2) notify(a waiter, res kernel.Result) {
	a.to.Completed(a.token, res)
	o.mu.Lock() // lock only now, or another goroutine's earlier Flush could replace this one's
	defer o.mu.Unlock()
	if !slices.Contains(o.toFlush, a.to) {
		o.toFlush = append(o.toFlush, a.to)
	}
}

// Flush implements kernel.Completion.
func (o *inboundQoS2) Flush() {
	o.mu.Lock()
	toFlush := o.toFlush
	o.toFlush = nil
	o.mu.Unlock()
	for _, to := range toFlush {
		to.Flush()
	}
}

// ToTopicQoS2 is ToTopic with exactly-once storage. Until Session.Release frees the
// packet ID, a repeat on any connection only gets the first publish's outcome. Errors
// include CodeFenced (session taken over) and CodeLimit (too many unreleased IDs).
func (p *Publisher) ToTopicQoS2(h *Session, packetID uint16, name string, r *kernel.Record, token uint64) (matched int, err error) {
	o := h.inbound
	o.publishMu.Lock()
	defer o.publishMu.Unlock()
	u, matched, err := o.begin(h, packetID, p.sink, token)
	if err != nil {
		return 0, err
	}
	if u == nil {
		p.sent++
		return matched, nil
	}
	p.qos2, p.use = o, u
	matched, err = p.ToTopic(name, r, u.key())
	p.qos2, p.use = nil, nil
	if err != nil {
		o.cancel(u)
		return 0, err
	}
	o.mu.Lock()
	u.matched = matched
	o.mu.Unlock()
	return matched, nil
}

// outcome returns the Completion for the current publish.
func (p *Publisher) outcome() kernel.Completion {
	if p.qos2 != nil {
		return p.qos2
	}
	return p.sink
}

// append appends the record of the publish under way to one leg.
func (p *Publisher) append(l *routeTarget, r *kernel.Record, done kernel.Completion, token uint64) error {
	if l.record != nil { // a delayed message is deduplicated when it is due
		return l.group.Append(l.set, l.record, done, token)
	}
	if l.rewrite != nil {
		if p.rewritten == nil {
			p.rewritten = new(kernel.Record)
		}
		r = l.rewrite.apply(p.rewritten, r)
		defer releaseRecord(r)
	}
	if p.qos2 == nil && !p.atomic && p.id == (kernel.DedupID{}) {
		if p.more {
			return l.group.AppendMore(l.set, r, done, token)
		}
		return l.group.Append(l.set, r, done, token)
	}
	return l.group.AppendIdempotent(l.set, r, p.idempotencyKey(l), done, token)
}

// idempotencyKey returns the current publish's key for a target. Only the last durable
// append carries the packet ID: a crash between two appends then makes the client's retry
// repeat the first instead of losing the second.
func (p *Publisher) idempotencyKey(l *routeTarget) kernel.IdempotencyKey {
	if p.qos2 == nil || p.qos2.name == "" || l.group != p.conn.b.durable || l.followed {
		return kernel.IdempotencyKey{ID: p.id, Atomic: p.qos2 != nil || p.atomic}
	}
	p.use.stored = true // only the publisher's goroutine reads it before completion
	return kernel.IdempotencyKey{Session: p.qos2.name, PacketID: p.use.packetID, Count: p.use.count, ID: p.id}
}

// Release frees packet IDs on PUBREL; it is idempotent. done is called exactly once,
// possibly within the call, and must not block. It reports the IDs that were not in use,
// after the release is durable. Errors: CodeFenced, CodeUnavailable, CodeUnknown.
func (h *Session) Release(packetIDs []uint16, done func(unknown []uint16, err error)) {
	o := h.inbound
	f := &pendingRelease{state: o, done: done}
	var stored []uint16
	o.mu.Lock()
	if o.holder != h {
		o.mu.Unlock()
		done(nil, kernel.Errorf(kernel.CodeFenced, "session", h.s.id, "the session was taken over by another connection"))
		return
	}
	for _, n := range packetIDs {
		u := o.used[n]
		if u == nil || !u.done {
			f.unknown = append(f.unknown, n)
			continue
		}
		f.uses = append(f.uses, u)
		if u.stored {
			stored = append(stored, n)
		}
	}
	name := o.name
	o.mu.Unlock()
	if len(stored) == 0 || name == "" {
		f.Completed(0, kernel.Result{})
		return
	}
	if err := h.conn.b.durable.ReleasePacketIDs(name, stored, f, 0); err != nil {
		done(nil, err)
	}
}

// pendingRelease is a Release in progress.
type pendingRelease struct {
	state   *inboundQoS2
	uses    []*packetIDUse
	unknown []uint16
	done    func([]uint16, error)
}

// Completed implements kernel.Completion.
func (f *pendingRelease) Completed(_ uint64, res kernel.Result) {
	if res.Err == nil {
		f.state.mu.Lock()
		for _, u := range f.uses {
			f.state.drop(u)
		}
		f.state.mu.Unlock()
	}
	f.done(f.unknown, res.Err)
}

// Flush implements kernel.Completion.
func (f *pendingRelease) Flush() {}

// dropOrphanedPacketIDs deletes packet IDs whose session was lost in a crash.
func (l *loader) dropOrphanedPacketIDs() error {
	for _, name := range l.b.durable.Sessions() { // the in-memory group starts empty
		tenant, client, _ := strings.Cut(name, "\x00")
		if t, ok := l.b.tenant(tenant); ok && t.sessions[client] != nil {
			continue
		}
		if err := l.b.durable.ForgetSession(l.ctx, name); err != nil {
			return err
		}
	}
	return nil
}
