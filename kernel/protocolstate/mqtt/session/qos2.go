package session

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// addGroupWait bounds the first use of a data group, during which the publisher waits.
const addGroupWait = 5 * time.Second

// qos2 is an attachment's QoS 2 state. An inbound packet ID is in use from PUBLISH until PUBREL.
// For a durable session each target group logs it with the record and drops repeats.
type qos2 struct {
	mu     sync.Mutex
	groups []kernel.Location            // fenced with the attachment's epoch
	copies map[kernel.Location][]uint32 // see store.Replica.SessionCopies
	used   map[uint16]*use
	rounds uint64 // of updates so far
	// queued holds the updates for the next round. idle is nil unless a goroutine sends them,
	// and is closed when it ends.
	queued []update
	idle   chan struct{}
}

// use is one inbound packet ID. It implements publish.QoS2.
type use struct {
	h          *Session
	packetID   uint16
	state      useState // guarded by qos2.mu, like duplicates
	repeat     bool     // some of its appends may have been stored before the current publish
	matched    int
	groups     []useGroup // those that may hold the ID
	done       kernel.Completion
	duplicates []uint64 // tokens of repeats that wait for the outcome
}

type useState uint8

const (
	usePartial useState = iota // a resend must complete it
	useInFlight
	useStored
)

type useGroup struct {
	location kernel.Location
	stored   uint64 // a bit for each part that the attach found
	parts    uint8  // appends of the current publish so far
}

// update is a change of packet IDs in data groups. done may be nil.
type update struct {
	release           []*use
	reserve, complete []*sessionpb.Delivery
	done              func(error)
}

func (s *Session) restorePacketIDs(res *sessionpb.AttachResponse) {
	q := &s.qos2
	find := func(id uint32) *use {
		return cmp.Or(q.used[uint16(id)], &use{h: s, packetID: uint16(id), repeat: true, matched: 1})
	}
	for _, id := range res.PacketIds {
		u := find(id)
		u.state = useStored
		s.putUse(u)
	}

	for _, g := range res.Groups {
		q.groups = append(q.groups, g.Group.Kernel())
		q.noteCopies(g.Group.Kernel(), g.Copies)
		for id, parts := range g.PacketIds {
			u := find(id)
			u.groups = append(u.groups, useGroup{location: g.Group.Kernel(), stored: parts})
			s.putUse(u)
		}
	}
}

// putUse and dropUse are idempotent. The caller holds qos2.mu.
func (s *Session) putUse(u *use) {
	q := &s.qos2
	if q.used == nil {
		q.used = make(map[uint16]*use)
	}
	if q.used[u.packetID] == nil {
		q.used[u.packetID] = u
		s.s.packetIDs.Add(1)
	}
}

func (s *Session) dropUse(u *use) {
	if s.qos2.used[u.packetID] == u {
		delete(s.qos2.used, u.packetID)
		s.s.packetIDs.Add(-1)
	}
}

// stopQoS2 returns a channel that is closed when the queued updates are done, and the packet IDs
// of the completed publishes, which the next attachment need not repeat.
func (s *Session) stopQoS2() (updated <-chan struct{}, stored []uint32) {
	q := &s.qos2
	q.mu.Lock()
	defer q.mu.Unlock()

	for id, u := range q.used {
		if u.state == useStored {
			stored = append(stored, uint32(id))
		}
		s.dropUse(u)
	}

	if q.idle == nil {
		q.idle = make(chan struct{})
		close(q.idle)
	}
	return q.idle, stored
}

// addGroup prepares a data group for the session's QoS 2 state.
func (s *Session) addGroup(ctx context.Context, l kernel.Location) error {
	q := &s.qos2
	q.mu.Lock()
	known := slices.Contains(q.groups, l)
	q.mu.Unlock()

	if known {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, addGroupWait)
	defer cancel()

	_, err := callManager(ctx, s, sessionpb.ManagerClient.AddGroup, &sessionpb.AddGroupRequest{Holder: s.holder, Group: sessionpb.NewLocation(l)})
	if kernel.UnavailableOrUnknown(err) {
		return kernel.NewError(kernel.CodeUnavailable, "%v", err) // nothing depends on the group yet
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	if err == nil && !slices.Contains(q.groups, l) {
		q.groups = append(q.groups, l)
	}
	return err
}

// PublishQoS2 is p.Send with exactly-once storage. Until Release frees the packet ID, a repeat on
// any connection stores only what the earlier ones have not. done gets the outcome instead of the
// publisher's Completion, and must be the same in all calls.
//
// After CodeUnknown or CodeFenced a data group may hold the ID, so the client must reconnect and
// resend. After any other failure none does. Errors include CodeLimit (too many unreleased IDs).
func (s *Session) PublishQoS2(p *publish.Publisher, packetID uint16, topic string, r *kernel.Record, opt publish.Options, done kernel.Completion, token uint64) (matched int, err error) {
	q := &s.qos2
	q.mu.Lock()
	u, err := s.findUse(packetID)
	if err != nil {
		q.mu.Unlock()
		return 0, err
	}

	state, matched := u.state, u.matched
	switch state {
	case usePartial:
		u.state, u.done = useInFlight, done
		for i := range u.groups {
			u.groups[i].parts = 0
		}
	case useInFlight:
		u.duplicates = append(u.duplicates, token)
	}
	q.mu.Unlock()

	if state == usePartial {
		opt.QoS2 = u
		repeat := u.repeat
		if matched, err = p.Send(topic, r, opt, token); err == nil {
			q.mu.Lock()
			u.matched = matched
			q.mu.Unlock()
			return matched, nil
		}

		if code := kernel.CodeOf(err); repeat && (code == kernel.CodeAccessRefused || code == kernel.CodeTooLarge) {
			err = nil // it was allowed at the time, and no resend could succeed
		}
		if _, err = u.finish(err); err != nil {
			return 0, err
		}
	}

	if state != useInFlight {
		done.Completed(token, kernel.Result{Offset: -1})
		done.Flush()
	}
	return matched, nil
}

// findUse returns the use of a packet ID, which is new if the ID was free. The caller holds
// qos2.mu.
func (s *Session) findUse(packetID uint16) (*use, error) {
	u, client := s.qos2.used[packetID], s.clientID
	switch l := &s.s.cfg.Limits; {
	case s.detached.Load():
		return nil, errTakenOver(client)
	case u != nil:
		return u, nil
	case len(s.qos2.used) >= l.PacketIDs:
		return nil, kernel.Errorf(kernel.CodeLimit, "session", client, "too many QoS 2 publishes awaiting PUBREL in this session (limit %d, mqtt.max_awaiting_pubrel)", l.PacketIDs)
	case s.s.packetIDs.Load() >= int64(l.AllPacketIDs):
		return nil, kernel.Errorf(kernel.CodeLimit, "session", client, "too many QoS 2 publishes awaiting PUBREL on this node (limit %d, mqtt.max_awaiting_pubrel_total)", l.AllPacketIDs)
	}

	u = &use{h: s, packetID: packetID, matched: 1}
	s.putUse(u)
	return u, nil
}

// inboxPart is the kernel.IdempotencyKey.Part of an append to an inbox topic.
const inboxPart = 63

// Key implements publish.QoS2. In-memory groups do not log packet IDs.
func (u *use) Key(l kernel.Location, inbox bool) (key kernel.IdempotencyKey, skip bool, err error) {
	s := u.h
	if !s.durable || l.IsProcess() {
		return key, false, nil
	}
	if err := s.addGroup(s.s.ctx, l); err != nil {
		return key, false, err
	}

	i := slices.IndexFunc(u.groups, func(g useGroup) bool { return g.location == l })
	if i < 0 {
		i, u.groups = len(u.groups), append(u.groups, useGroup{location: l})
	}
	g := &u.groups[i]
	key = kernel.IdempotencyKey{Session: s.logName, PacketID: u.packetID, Part: g.parts, Epoch: s.epoch}

	switch {
	case inbox:
		key.Part = inboxPart
	case g.parts == inboxPart:
		key.Part = inboxPart + 1 // not checked for duplicates
	default:
		g.parts++
	}

	// A part that is stored is skipped, because a queue that it has filled would refuse the repeat.
	return key, g.stored>>key.Part&1 != 0, nil
}

// Repeat implements publish.QoS2.
func (u *use) Repeat() bool { return u.repeat }

// finish records the outcome of a publish. It returns the waiting duplicates and the error for
// the client.
func (u *use) finish(err error) ([]uint64, error) {
	u.h.qos2.mu.Lock()
	defer u.h.qos2.mu.Unlock()

	duplicates := u.duplicates
	u.duplicates = nil
	switch code := kernel.CodeOf(err); {
	case err == nil:
		u.state = useStored
	case code == kernel.CodeUnknown || code == kernel.CodeFenced:
		u.state, u.repeat = usePartial, true
	case u.repeat:
		u.state = usePartial
		err = kernel.NewError(kernel.CodeUnknown, "failed to complete a resent QoS 2 publish: %v", err)
	default:
		u.h.dropUse(u)
	}
	return duplicates, err
}

// Completed implements kernel.Completion.
func (u *use) Completed(token uint64, res kernel.Result) {
	var duplicates []uint64
	duplicates, res.Err = u.finish(res.Err)
	u.done.Completed(token, res)
	for _, token := range duplicates {
		u.done.Completed(token, res)
	}
}

// Flush implements kernel.Completion.
func (u *use) Flush() { u.done.Flush() }

// Release frees packet IDs on PUBREL; it is idempotent. done is called exactly once, possibly
// within the call, and must not block. It reports the IDs that were not in use, after the release
// is durable. After an error the client must reconnect.
func (s *Session) Release(packetIDs []uint16, done func(unknown []uint16, err error)) {
	var unknown []uint16
	var logged []*use
	q := &s.qos2

	q.mu.Lock()
	for _, id := range packetIDs {
		switch u := q.used[id]; {
		case u == nil || u.state == useInFlight:
			unknown = append(unknown, id)
		case len(u.groups) == 0:
			s.dropUse(u)
		default:
			u.state, logged = useStored, append(logged, u)
		}
	}
	q.mu.Unlock()

	if len(logged) == 0 && !s.detached.Load() {
		done(unknown, nil)
		return
	}
	s.enqueue(update{release: logged, done: func(err error) { done(unknown, err) }})
}

// ReservePacketID durably reserves an outbound packet ID for a retained message, which belongs to
// no share group, and then calls done. Until CompleteQoS2 it is resumed as a received Delivery.
func (s *Session) ReservePacketID(id kernel.QoS2ID, done func(error)) {
	s.enqueue(update{reserve: []*sessionpb.Delivery{{PacketId: uint32(id.PacketID), Count: id.Count}}, done: done})
}

// CompleteQoS2 ends an outbound delivery that has no consumer. An unsettled record is rejected,
// because the client may have received it. If that fails, the delivery is resumed later.
func (s *Session) CompleteQoS2(id kernel.QoS2ID) {
	if m := s.inbox.joined(); m != nil {
		m.CompleteQoS2(id) // it may belong to a removed subscription
	}
	s.enqueue(update{complete: []*sessionpb.Delivery{{PacketId: uint32(id.PacketID), Count: id.Count}}})
}

func (s *Session) enqueue(u update) {
	q := &s.qos2
	q.mu.Lock()
	detached := s.detached.Load()
	if !detached {
		q.queued = append(q.queued, u)
		if q.idle == nil {
			q.idle = make(chan struct{})
			go s.sendUpdates()
		}
	}
	q.mu.Unlock()

	if detached && u.done != nil {
		u.done(errTakenOver(s.clientID))
	}
}

// sendUpdates sends the queued updates in rounds, with one call to each data group.
func (s *Session) sendUpdates() {
	for q := &s.qos2; ; {
		q.mu.Lock()
		round := q.queued
		q.queued = nil
		if len(round) == 0 {
			close(q.idle)
			q.idle = nil
			q.mu.Unlock()
			return
		}
		q.mu.Unlock()

		again, err := s.sendRound(round)
		for again && err == nil {
			again, err = s.sendRound(round)
		}

		for _, u := range round {
			q.mu.Lock()
			for i := 0; i < len(u.release) && err == nil; i++ {
				s.dropUse(u.release[i])
			}
			q.mu.Unlock()
			if u.done != nil {
				u.done(err)
			}
		}
	}
}

// sendRound reports whether the round must be repeated, because a split has made a copy that it missed.
func (s *Session) sendRound(round []update) (again bool, _ error) {
	home := s.location()
	if slices.ContainsFunc(round, func(u update) bool { return u.reserve != nil }) {
		if err := s.addGroup(s.s.ctx, home); err != nil {
			return false, err
		}
	}

	var groups []kernel.Location
	requests := make(map[kernel.Location]*sessionpb.PacketIDRequest)
	at := func(l kernel.Location) *sessionpb.PacketIDRequest {
		if requests[l] == nil {
			groups, requests[l] = append(groups, l), &sessionpb.PacketIDRequest{Session: []byte(s.logName), Epoch: s.epoch, Sequence: s.qos2.rounds}
		}
		return requests[l]
	}

	s.qos2.mu.Lock()
	s.qos2.rounds++
	for _, u := range round {
		for _, use := range u.release {
			// A repeated PUBREL must not free the ID again after PUBCOMP has let the client reuse it.
			for i := 0; i < len(use.groups) && s.qos2.used[use.packetID] == use; i++ {
				s.qos2.withCopies(use.groups[i].location, func(l kernel.Location) {
					at(l).Release = append(at(l).Release, uint32(use.packetID))
				})
			}
		}

		if u.reserve != nil {
			at(home).Reserve = append(at(home).Reserve, u.reserve...)
		}
		for i := 0; i < len(s.qos2.groups) && u.complete != nil; i++ {
			s.qos2.withCopies(s.qos2.groups[i], func(l kernel.Location) { at(l).Complete = append(at(l).Complete, u.complete...) })
		}
	}
	s.qos2.mu.Unlock()

	err := forEach(groups, func(_ int, l kernel.Location) error {
		state, err := s.s.packetIDsAt(l).Update(s.s.ctx, requests[l])
		s.qos2.mu.Lock()
		defer s.qos2.mu.Unlock()
		again = s.qos2.noteCopies(l, state.GetCopies()) || again
		return unlessGone(err)
	})
	return again, err
}
