package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/packetid"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// This file stores each QoS 2 publish exactly once (MQTT 5.0, section 4.3.3).
//
// A client resends a PUBLISH with the same packet ID until it gets PUBREC, possibly to another node, and then
// frees the ID with PUBREL. One publish can make several appends in several data groups, and a failure can leave
// only some of them stored. The appends of one publish to one data group are numbered, and are called its parts.
// For a durable session, the data group logs the packet ID and the part together with the record, and drops an
// append whose part it already has.
//
// For example, packet 7 goes to one queue in data group A and one in data group B. A stores its part, and then the
// client's node crashes. The client attaches on another node, which learns from A that part 0 of packet 7 is stored.
// The resend therefore appends only to B. The client's PUBREL then deletes packet 7 from both data groups.
//
// The invariants are:
//
//  1. The session's record lists a data group before that data group logs a packet ID of the session (see
//     addGroup). The next attachment can therefore find every logged ID, and fence the earlier attachment.
//  2. An append has the same part in the first publish and in a resend, as long as the routing is the same.
//  3. An attachment forgets a packet ID only when no data group can hold it: after a first attempt that stored
//     nothing, or after a durable release. Otherwise the next message with that ID would be dropped as a repeat.
//  4. A packet ID has one digest until it is released; see qos2_reuse.go.
//
// The file also reserves and completes the packet IDs of outbound deliveries that have no consumer.

// addGroupWait bounds the first use of a data group, during which the publisher waits.
const addGroupWait = 5 * time.Second

// qos2 is the QoS 2 state of one attachment.
type qos2 struct {
	mu      sync.Mutex
	groups  []kernel.Location            // the data groups that are fenced with the attachment's epoch
	copies  map[kernel.Location][]uint32 // see store.Replica.SessionCopies
	inbound packetid.Table[inboundID]    // the client's packet IDs that are in use

	// One goroutine at a time sends updates to the data groups, in rounds; see sendUpdates.
	rounds uint64           // the number of rounds so far
	queued []packetIDUpdate // the updates for the next round
	idle   chan struct{}    // closed when that goroutine ends; nil while there is no such goroutine
}

// inboundID is a packet ID of the client, from its PUBLISH until its PUBREL. It implements publish.QoS2.
type inboundID struct {
	session    *Session
	packetID   uint16
	digest     uint64            // see Digest; 0 if the ID was stored without one
	state      inboundState      // guarded by qos2.mu
	isResend   bool              // an earlier attempt may have stored some of the appends
	matched    int               // the result of Publisher.Send, which a duplicate gets too
	groups     []targetGroup     // the data groups that may hold the packet ID
	done       kernel.Completion // gets the outcome of the publish and of its duplicates
	duplicates []uint64          // the tokens of duplicates that wait for the outcome; guarded by qos2.mu
}

// inboundState says what the next PUBLISH with a packet ID does.
type inboundState uint8

const (
	inboundIncomplete inboundState = iota // appends may be missing, so the PUBLISH makes them
	inboundInFlight                       // the appends are under way, so the PUBLISH waits for their outcome
	inboundStored                         // nothing is left to store, so the PUBLISH is acknowledged at once
)

// targetGroup is a data group to which the publish of one packet ID appends.
type targetGroup struct {
	location    kernel.Location
	storedParts uint64 // bit n is set if part n was already stored when the session was attached
	nextPart    uint8  // the part of the current attempt's next append
}

// packetIDUpdate is a change of the packet IDs that the data groups hold.
type packetIDUpdate struct {
	release  []*inboundID          // inbound IDs that the client has freed
	reserve  []*sessionpb.Delivery // outbound IDs that retained messages take
	complete []*sessionpb.Delivery // outbound IDs whose deliveries have ended
	done     func(error)           // may be nil
}

// restorePacketIDs rebuilds the inbound packet IDs at an attach. An ID counts as stored only if the previous
// attachment reported it so. An ID that only a data group reports may lack appends in other data groups.
func (s *Session) restorePacketIDs(res *sessionpb.AttachResponse) {
	q := &s.qos2
	find := func(id uint32) *inboundID {
		return cmp.Or(q.inbound.Get(uint16(id)), &inboundID{session: s, packetID: uint16(id), isResend: true, matched: 1})
	}
	for i, id := range res.PacketIds {
		inbound := find(id)
		if i < len(res.PacketDigests) {
			inbound.digest = res.PacketDigests[i]
		}
		inbound.state = inboundStored
		s.addInbound(inbound)
	}

	for _, group := range res.Groups {
		q.groups = append(q.groups, group.Group.Kernel())
		q.noteCopies(group.Group.Kernel(), group.Copies)
		for id, parts := range group.PacketIds {
			inbound := find(id)
			inbound.digest = cmp.Or(inbound.digest, group.PacketDigests[id])
			inbound.groups = append(inbound.groups, targetGroup{location: group.Group.Kernel(), storedParts: parts})
			s.addInbound(inbound)
		}
	}
}

// addInbound marks a packet ID as in use, and counts it against the node's limit. It is idempotent.
// The caller holds qos2.mu.
func (s *Session) addInbound(inbound *inboundID) {
	q := &s.qos2
	if q.inbound.Get(inbound.packetID) == nil {
		q.inbound.Add(inbound.packetID, inbound)
		s.service.packetIDs.Add(1)
	}
}

// removeInbound undoes addInbound. It leaves a later publish with the same packet ID alone. The caller holds
// qos2.mu.
func (s *Session) removeInbound(inbound *inboundID) {
	if s.qos2.inbound.Get(inbound.packetID) == inbound {
		s.qos2.inbound.Delete(inbound.packetID)
		s.service.packetIDs.Add(-1)
	}
}

// stopQoS2 returns a channel that is closed when the queued updates are done, and the packet IDs
// of the completed publishes, which the next attachment need not repeat. digests has one element for each of these
// IDs, or none if the cluster cannot store them.
func (s *Session) stopQoS2() (updated <-chan struct{}, stored []uint32, digests []uint64) {
	q := &s.qos2
	q.mu.Lock()
	defer q.mu.Unlock()

	for id, inbound := range q.inbound.All {
		if inbound.state == inboundStored {
			stored = append(stored, uint32(id))
			digests = append(digests, inbound.digest)
		}
		s.removeInbound(inbound)
	}
	if !s.service.storesDigests() {
		digests = nil
	}

	if q.idle == nil {
		q.idle = make(chan struct{})
		close(q.idle)
	}
	return q.idle, stored, digests
}

// storesDigests reports whether the cluster version has the formats for the digests of packet IDs.
func (s *Service) storesDigests() bool { return s.cfg.View.State().Version() >= version.V3 }

// hasGroup reports whether addGroup has succeeded for a data group.
func (s *Session) hasGroup(location kernel.Location) bool {
	s.qos2.mu.Lock()
	defer s.qos2.mu.Unlock()
	return slices.Contains(s.qos2.groups, location)
}

// addGroup has the session's manager list a data group in the session's record, and fence that data group with
// the attachment's epoch. Only the first call for a data group waits.
func (s *Session) addGroup(ctx context.Context, location kernel.Location) error {
	if s.hasGroup(location) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, addGroupWait)
	defer cancel()

	req := &sessionpb.AddGroupRequest{Holder: s.holder, Group: sessionpb.NewLocation(location)}
	_, err := callManager(ctx, s, sessionpb.ManagerClient.AddGroup, req)
	if kernel.UnavailableOrUnknown(err) {
		return kernel.NewError(kernel.CodeUnavailable, "%v", err) // nothing depends on the group yet
	}

	q := &s.qos2
	q.mu.Lock()
	defer q.mu.Unlock()

	if err == nil && !slices.Contains(q.groups, location) {
		q.groups = append(q.groups, location)
	}
	return err
}

// PublishQoS2 publishes a record through p, and stores it exactly once. Until Release frees the packet ID, a
// resend on any connection stores only the appends that earlier attempts have not stored. A publish with another
// Digest is no resend: it waits for the release of the ID, and is then stored. The outcome goes to done
// instead of the publisher's Completion. All calls must pass the same done.
//
// After CodeUnknown or CodeFenced a data group may hold the packet ID, so the client must reconnect and resend.
// After any other failure no data group holds the ID. Errors include CodeLimit (too many unreleased IDs).
func (s *Session) PublishQoS2(
	p *publish.Publisher,
	packetID uint16,
	topic string,
	r *kernel.Record,
	opt publish.Options,
	done kernel.Completion,
	token uint64,
) (matched int, err error) {
	q := &s.qos2
	digest := Digest(topic, opt.Delay, r)
	q.mu.Lock()
	inbound, err := s.inboundFor(packetID, digest)
	if errors.Is(err, errPacketIDInUse) {
		q.mu.Unlock()
		opt.Burst.End()
		if err := s.releaseForReuse(p, packetID); err != nil {
			return 0, err
		}
		q.mu.Lock()
		inbound, err = s.inboundFor(packetID, digest)
	}
	if err != nil {
		q.mu.Unlock()
		return 0, err
	}

	state, matched := inbound.state, inbound.matched
	switch state {
	case inboundIncomplete:
		inbound.state = inboundInFlight
		inbound.done = done

		// Every attempt numbers its parts from 0, so that a data group recognizes the parts that it has.
		for i := range inbound.groups {
			inbound.groups[i].nextPart = 0
		}
	case inboundInFlight:
		inbound.duplicates = append(inbound.duplicates, token)
	}
	q.mu.Unlock()

	if state == inboundIncomplete {
		opt.QoS2 = inbound
		isResend := inbound.isResend
		matched, err = p.Send(topic, r, opt, token)
		if err == nil { // inbound.Completed reports the outcome
			q.mu.Lock()
			inbound.matched = matched
			q.mu.Unlock()
			return matched, nil
		}

		// A resend can be refused although the first attempt was allowed, and may be stored in part. No later
		// resend could succeed, and an error would make the client resend for ever, so the publish counts as complete.
		code := kernel.CodeOf(err)
		if isResend && (code == kernel.CodeAccessRefused || code == kernel.CodeTooLarge) {
			err = nil
		}
		if _, err := inbound.finish(err); err != nil {
			return 0, err
		}
	}

	// Nothing was appended. A duplicate of a publish in flight gets its answer from inbound.Completed.
	if state != inboundInFlight {
		done.Completed(token, kernel.Result{Offset: -1})
		done.Flush()
	}
	return matched, nil
}

// inboundFor returns the state of a packet ID, and creates that state if the ID was free. It returns
// errPacketIDInUse if the ID belongs to a message with another digest. The caller holds qos2.mu.
func (s *Session) inboundFor(packetID uint16, digest uint64) (*inboundID, error) {
	inbound, client := s.qos2.inbound.Get(packetID), s.clientID
	switch limits := &s.service.cfg.Limits; {
	case s.detached.Load():
		return nil, errTakenOver(client)
	case inbound != nil && inbound.holdsOther(digest):
		return nil, errPacketIDInUse
	case inbound != nil:
		return inbound, nil
	case s.qos2.inbound.Len() >= limits.PacketIDs:
		return nil, kernel.Errorf(kernel.CodeLimit, "session", client,
			"too many QoS 2 publishes awaiting PUBREL in this session (limit %d, mqtt.max_awaiting_pubrel)", limits.PacketIDs)
	case s.service.packetIDs.Load() >= int64(limits.AllPacketIDs):
		return nil, kernel.Errorf(kernel.CodeLimit, "session", client,
			"too many QoS 2 publishes awaiting PUBREL on this node (limit %d, mqtt.max_awaiting_pubrel_total)",
			limits.AllPacketIDs)
	}

	inbound = &inboundID{session: s, packetID: packetID, digest: digest, matched: 1}
	s.addInbound(inbound)
	return inbound, nil
}

// inboxPart is the kernel.IdempotencyKey.Part of an append to an inbox topic. The part is fixed because a
// resend may gain or lose that append, which must not renumber the other parts.
const inboxPart = 63

// Key implements publish.QoS2. It returns the zero key if the session is not durable or the data group is in
// memory, because no packet ID is logged then.
func (inbound *inboundID) Key(
	location kernel.Location,
	inbox bool,
	burst *kernel.Burst,
) (key kernel.IdempotencyKey, skip bool, err error) {
	s := inbound.session
	if !s.durable || location.IsProcess() {
		return key, false, nil
	}
	if !s.hasGroup(location) {
		burst.End()
		if err := s.addGroup(s.service.ctx, location); err != nil {
			return key, false, err
		}
	}

	i := slices.IndexFunc(inbound.groups, func(group targetGroup) bool { return group.location == location })
	if i < 0 {
		i = len(inbound.groups)
		inbound.groups = append(inbound.groups, targetGroup{location: location})
	}
	group := &inbound.groups[i]
	key = kernel.IdempotencyKey{Session: s.logName, PacketID: inbound.packetID, Part: group.nextPart, Epoch: s.epoch}
	if inbound.digest != 0 && s.service.storesDigests() {
		key.Digest = inbound.digest
	}

	switch {
	case inbox:
		key.Part = inboxPart
	case group.nextPart == inboxPart:
		key.Part = inboxPart + 1 // the 64 parts are used up, so this append is not checked for duplicates
	default:
		group.nextPart++
	}

	// The data group would drop a stored part by itself. But if the first attempt has filled a queue, that
	// queue would refuse the resend, so the append is not even made.
	isStored := group.storedParts>>key.Part&1 != 0
	return key, isStored, nil
}

// Repeat implements publish.QoS2.
func (inbound *inboundID) Repeat() bool { return inbound.isResend }

// Durable implements publish.QoS2.
func (inbound *inboundID) Durable() bool { return inbound.session.durable }

// finish records the outcome of a publish. It returns the waiting duplicates and the error for
// the client.
func (inbound *inboundID) finish(err error) ([]uint64, error) {
	inbound.session.qos2.mu.Lock()
	defer inbound.session.qos2.mu.Unlock()

	duplicates := inbound.duplicates
	inbound.duplicates = nil
	switch code := kernel.CodeOf(err); {
	case err == nil:
		inbound.state = inboundStored
	case code == kernel.CodeUnknown || code == kernel.CodeFenced:
		inbound.state = inboundIncomplete
		inbound.isResend = true
	case inbound.isResend:
		// This attempt stored nothing, but an earlier attempt may have, so the client must not see a refusal.
		inbound.state = inboundIncomplete
		err = kernel.NewError(kernel.CodeUnknown, "failed to complete a resent QoS 2 publish: %v", err)
	default:
		// The first attempt stored nothing, so the packet ID is free again.
		inbound.session.removeInbound(inbound)
	}
	return duplicates, err
}

// Completed implements kernel.Completion.
func (inbound *inboundID) Completed(token uint64, res kernel.Result) {
	var duplicates []uint64
	duplicates, res.Err = inbound.finish(res.Err)
	inbound.done.Completed(token, res)
	for _, token := range duplicates {
		inbound.done.Completed(token, res)
	}
}

// Flush implements kernel.Completion.
func (inbound *inboundID) Flush() { inbound.done.Flush() }

// Release frees packet IDs on PUBREL, and is idempotent. Release calls done exactly once, after the release is
// durable and possibly before returning. done must not block, and gets the IDs that were not in use. After an
// error the client must reconnect.
func (s *Session) Release(packetIDs []uint16, done func(unknown []uint16, err error)) {
	var unknown []uint16
	var logged []*inboundID
	q := &s.qos2

	q.mu.Lock()
	for _, id := range packetIDs {
		switch inbound := q.inbound.Get(id); {
		case inbound == nil || inbound.state == inboundInFlight:
			unknown = append(unknown, id)
		case len(inbound.groups) == 0:
			s.removeInbound(inbound)
		default:
			// The ID stays in use until the data groups have released it; see sendUpdates.
			inbound.state = inboundStored
			logged = append(logged, inbound)
		}
	}
	q.mu.Unlock()

	if len(logged) == 0 && !s.detached.Load() {
		done(unknown, nil)
		return
	}
	s.enqueue(packetIDUpdate{release: logged, done: func(err error) { done(unknown, err) }})
}

// ReservePacketID durably reserves an outbound packet ID for a retained message, which belongs to
// no share group, and then calls done. Until CompleteQoS2, an attach resumes the ID as a received Delivery.
func (s *Session) ReservePacketID(id kernel.QoS2ID, done func(error)) {
	s.enqueue(packetIDUpdate{reserve: []*sessionpb.Delivery{{PacketId: uint32(id.PacketID), Count: id.Count}}, done: done})
}

// CompleteQoS2 ends an outbound delivery that has no consumer. An unsettled record is rejected,
// because the client may have received it. If that fails, the delivery is resumed later.
func (s *Session) CompleteQoS2(id kernel.QoS2ID) {
	if m := s.inbox.joined(); m != nil {
		m.CompleteQoS2(id) // the delivery may belong to a removed subscription
	}
	s.enqueue(packetIDUpdate{complete: []*sessionpb.Delivery{{PacketId: uint32(id.PacketID), Count: id.Count}}})
}

// enqueue adds an update to the next round, and starts sendUpdates unless that is running. The update fails if the
// session is detached.
func (s *Session) enqueue(update packetIDUpdate) {
	q := &s.qos2
	q.mu.Lock()
	detached := s.detached.Load()
	if !detached {
		q.queued = append(q.queued, update)
		if q.idle == nil {
			q.idle = make(chan struct{})
			go s.sendUpdates()
		}
	}
	q.mu.Unlock()

	if detached && update.done != nil {
		update.done(errTakenOver(s.clientID))
	}
}

// sendUpdates sends the queued updates in rounds, with one call to each data group.
func (s *Session) sendUpdates() {
	q := &s.qos2
	for {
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

		for _, update := range round {
			q.mu.Lock()
			for i := 0; i < len(update.release) && err == nil; i++ {
				s.removeInbound(update.release[i])
			}
			q.mu.Unlock()
			if update.done != nil {
				update.done(err)
			}
		}
	}
}

// sendRound sends the updates of one round to the data groups. again is true if the round must be repeated,
// because a split has copied the session's packet IDs to a data group that the round did not reach.
func (s *Session) sendRound(round []packetIDUpdate) (again bool, _ error) {
	// A retained message belongs to no share group, so the session's own data group holds its packet ID.
	home := s.location()
	if slices.ContainsFunc(round, func(update packetIDUpdate) bool { return update.reserve != nil }) {
		if err := s.addGroup(s.service.ctx, home); err != nil {
			return false, err
		}
	}

	var groups []kernel.Location
	requests := make(map[kernel.Location]*sessionpb.PacketIDRequest)
	requestFor := func(location kernel.Location) *sessionpb.PacketIDRequest {
		if requests[location] == nil {
			groups = append(groups, location)
			requests[location] = &sessionpb.PacketIDRequest{
				Session:  []byte(s.logName),
				Epoch:    s.epoch,
				Sequence: s.qos2.rounds,
			}
		}
		return requests[location]
	}

	s.qos2.mu.Lock()
	s.qos2.rounds++
	for _, update := range round {
		for _, inbound := range update.release {
			// A repeated PUBREL must not free the ID again after PUBCOMP has let the client reuse it.
			for i := 0; i < len(inbound.groups) && s.qos2.inbound.Get(inbound.packetID) == inbound; i++ {
				s.qos2.withCopies(inbound.groups[i].location, func(location kernel.Location) {
					requestFor(location).Release = append(requestFor(location).Release, uint32(inbound.packetID))
				})
			}
		}

		if update.reserve != nil {
			requestFor(home).Reserve = append(requestFor(home).Reserve, update.reserve...)
		}

		// The update does not say which data group holds a completed delivery, so every data group gets the ID.
		for i := 0; i < len(s.qos2.groups) && update.complete != nil; i++ {
			s.qos2.withCopies(s.qos2.groups[i], func(location kernel.Location) {
				requestFor(location).Complete = append(requestFor(location).Complete, update.complete...)
			})
		}
	}
	s.qos2.mu.Unlock()

	err := forEach(groups, func(_ int, location kernel.Location) error {
		state, err := s.service.packetIDsAt(location).Update(s.service.ctx, requests[location])
		s.qos2.mu.Lock()
		defer s.qos2.mu.Unlock()
		again = s.qos2.noteCopies(location, state.GetCopies()) || again
		return unlessGone(err)
	})
	return again, err
}
