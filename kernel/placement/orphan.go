package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// A record bound to a session may have reached the client, so it is rejected rather than
// redelivered when the session ends (MQTT-4.8.2-5). Until that is logged it stays bound
// under a reserved name, so that no crash or new leader delivers it.

// abandonedName returns the reserved session name for deliveries abandoned in a log
// entry. Real session names start with a tenant.
func abandonedName(session string, index uint64) string {
	return fmt.Sprintf("\x00%d\x00%s", index, session)
}

func isAbandonedName(name string) bool { return strings.HasPrefix(name, "\x00") }

// parentOf returns the original session of an abandonedName.
func parentOf(name string) string {
	_, session, _ := strings.Cut(name[1:], "\x00")
	return session
}

// abandon moves an ended delivery that still has a record to its abandonedName.
func (m *fsm) abandon(session string, p *qos2Delivery) {
	g, part := m.groups[p.group], m.parts[p.part]
	if p.taken || g == nil || part == nil {
		return
	}
	m.unbind(p)
	o := &qos2Delivery{QoS2ID: p.QoS2ID, group: p.group, part: p.part, offset: p.offset}
	name := abandonedName(session, m.index)
	m.packetIDs.of(name).pin(o)
	m.notifyBound(name, o)
}

// unbindAbandoned ends an abandoned delivery.
func (m *fsm) unbindAbandoned(name string, packetID uint16) {
	l := m.packetIDs[name]
	m.unbind(l.pins[packetID])
	delete(l.pins, packetID)
	if len(l.pins) == 0 {
		delete(m.packetIDs, name)
	}
}

// abandonedDelivery is a shard's state for a delivery whose session ended.
type abandonedDelivery struct {
	name     string
	id       kernel.QoS2ID
	rejected bool // the rejection is logged and the unbind is in flight
}

// onAbandoned handles a newly abandoned delivery.
func (s *shard) onAbandoned(sh *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	if sh.abandoned == nil {
		sh.abandoned = make(map[kernel.RecordID]*abandonedDelivery)
	}
	sh.abandoned[at] = o
	if s.term == 0 || sh.gone {
		return
	}
	served := sh.group != nil
	if s.updateEnforcement(sh); served {
		s.rejectAbandoned(sh, at, o)
	}
	s.queue(sh)
}

// rejectAbandoned acquires an abandoned record and rejects it.
func (s *shard) rejectAbandoned(sh *shareGroup, at kernel.RecordID, o *abandonedDelivery) {
	w := sh.window(at.Partition)
	if w == nil || w.Settled(at.Offset) {
		s.endOrphan(o)
		return
	}
	to := s.sessionHolder(sh, "") // the holder for abandoned records
	if from, ok := sh.sessionHolders[parentOf(o.name)]; !ok || !sh.group.Pass(from, to, at.Partition, at.Offset) {
		sh.group.Reacquire(to, at.Partition, at.Offset)
	}
	// This fails only if the client has already rejected the record.
	_, _ = sh.group.Settle(at.Partition, sharegroup.Ack{
		Consumer: to, First: at.Offset, Last: at.Offset, Outcome: sharegroup.Reject,
	}, s.clock.mono())
	s.closeSessionHolder(sh, "", false)
}

func (s *shard) endOrphan(o *abandonedDelivery) {
	if !o.rejected {
		o.rejected = true
		s.qos2Ops = appendPinRun(s.qos2Ops, o.name, 1, appendPinOp(nil, opComplete, o.id))
	}
}

// endSettledAbandoned unbinds a window's settled abandoned records.
func (s *shard) endSettledAbandoned(sh *shareGroup, w *window) {
	if len(sh.abandoned) == 0 || s.term == 0 {
		return
	}
	for _, at := range sortedIDs(sh.abandoned) {
		if at.Partition == w.part.index && w.Settled(at.Offset) {
			s.endOrphan(sh.abandoned[at])
		}
	}
}

// rejectAllAbandoned runs at the start of a term.
func (s *shard) rejectAllAbandoned(sh *shareGroup) {
	for _, at := range sortedIDs(sh.abandoned) {
		o := sh.abandoned[at]
		o.rejected = false
		s.rejectAbandoned(sh, at, o)
	}
}

// sortedIDs returns the keys in order, so that simulations are deterministic.
func sortedIDs[T any](of map[kernel.RecordID]T) []kernel.RecordID {
	places := make([]kernel.RecordID, 0, len(of))
	for p := range of {
		places = append(places, p)
	}
	slices.SortFunc(places, func(a, b kernel.RecordID) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	return places
}
