package store

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// SessionState is a session's QoS 2 state in one data group.
type SessionState struct {
	PacketIDs  map[uint16]fsm.InboundID // the inbound packet IDs in use
	Deliveries []kernel.QoS2Delivery
}

// FenceSession makes epoch the only one that may change a session's QoS 2 state, and returns that state. If the state
// was last fenced with an epoch below since, it belongs to an earlier session of that name and is deleted. FenceSession
// is idempotent, and returns CodeFenced if a later epoch came first.
func (rep *Replica) FenceSession(ctx context.Context, session string, epoch, since uint64) (s SessionState, err error) {
	if _, err := rep.do(ctx, fsm.FenceCommand(session, epoch, since)); err != nil {
		return s, err
	}
	s.Deliveries = rep.QoS2Deliveries(session)
	s.PacketIDs = rep.fsm.PacketIDs(session)
	return s, nil
}

// UpdateSession commits u. It returns CodeFenced unless epoch is the session's.
func (rep *Replica) UpdateSession(ctx context.Context, session string, epoch uint64, u SessionUpdate) error {
	_, err := rep.do(ctx, fsm.UpdateCommand(session, epoch, u))
	return err
}

// ForgetSession deletes a session's QoS 2 state and rejects its bound records, unless it was
// fenced with a later epoch. A missing session is not an error.
func (rep *Replica) ForgetSession(ctx context.Context, session string, epoch uint64) error {
	_, err := rep.do(ctx, fsm.ForgetCommand(session, epoch))
	return err
}

// Sessions lists the sessions that have QoS 2 state, in order.
func (rep *Replica) Sessions() []string {
	return slices.DeleteFunc(rep.fsm.Sessions(), fsm.IsAbandonedName)
}

// QoS2Deliveries returns a session's outbound deliveries in order. It does not wait for
// in-flight changes.
func (rep *Replica) QoS2Deliveries(session string) []kernel.QoS2Delivery {
	return rep.fsm.QoS2Deliveries(session)
}

// post adds a command that reports to a completion.
func (e *pendingEntry) post(body []byte, done kernel.Completion, token uint64) {
	e.commands = append(e.commands, body)
	e.proposal.commands = append(e.proposal.commands, nil) // keeps the indexes of commands and answers equal
	if done != nil {
		e.number(done, token, nil)
		e.proposal.pend = append(e.proposal.pend, pending{done: done, token: token, batch: noBatch, needsKV: true})
	}
}

// keySectionSize is an upper bound on the encoded idempotency key.
func keySectionSize(k *kernel.IdempotencyKey) (n int) {
	if k.Session != "" {
		n = 1 + 3 + len(k.Session) + 3 + 1 + binary.MaxVarintLen64 + 8
	}
	if k.ID != (kernel.DedupID{}) {
		n += entry.IDSize
	}
	return n
}
