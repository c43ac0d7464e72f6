package amqp10

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

// onDisposition settles deliveries. IDs that the session does not hold are ignored, because their link may
// have been detached.
func (s *session) onDisposition(fields wire.Value) error {
	var d wire.Disposition
	if err := d.Parse(fields); err != nil {
		return err
	}
	if !d.IsReceiver { // the server settles publishes itself
		return nil
	}
	outcome, terminal, err := outcomeOf(&d)
	if err != nil || !terminal {
		return err
	}

	out := s.c.out
	out.Lock()
	defer out.UnlockAndWake(len(out.Buf))

	first := s.delivered - int64(uint32(s.delivered)-d.First) // IDs are serial numbers (RFC 1982)
	s.unsettled.settle(first, first+int64(d.Last-d.First), func(d delivery) bool {
		s.settle(d, outcome)
		return true
	})

	if !d.Settled && s.writable() {
		d.IsReceiver, d.Settled = false, true
		out.Buf = d.AppendFrame(out.Buf, s.channel)
	}
	return nil
}

// outcomeOf maps a delivery state (section 3.4). Settling without an outcome releases the message.
func outcomeOf(d *wire.Disposition) (outcome kernel.Outcome, terminal bool, err error) {
	switch kind, fields := d.State.Kind(); kind {
	case wire.KindAccepted:
		return kernel.Accept, true, nil
	case wire.KindRejected:
		return kernel.Reject, true, nil
	case wire.KindReleased:
		return kernel.PutBack, true, nil
	case wire.KindTransactionState:
		return 0, false, sessionError{errNoTransactions}
	case wire.KindModified:
		var m wire.Modified
		err := m.Parse(fields)
		switch {
		case m.Undeliverable:
			return kernel.Reject, true, err
		case m.Failed:
			return kernel.Fail, true, err
		}
		return kernel.PutBack, true, err
	}
	return kernel.PutBack, d.Settled, nil
}

// settle adds a delivery to its consumer's run of outcomes. The reader calls it with the Outbox locked.
func (s *session) settle(d delivery, outcome kernel.Outcome) {
	s.settled++

	l := d.link
	continuesRun := l.hasRun && l.run.Outcome == outcome && l.run.Partition == d.id.Partition && l.run.Last+1 == d.id.Offset
	if continuesRun {
		l.run.Last++
	} else {
		l.flushSettled()
		l.run, l.hasRun = kernel.Ack{Outcome: outcome, Partition: d.id.Partition, First: d.id.Offset, Last: d.id.Offset}, true
	}

	l.held--
	l.unflushed++
	if l.held == flow.MaxUnsettled/2 {
		l.resume()
	}
	if !l.listed {
		l.listed = true
		s.c.settling = append(s.c.settling, l)
	}
}

// flushSettled passes the run of outcomes to the kernel. The caller holds the lock of the Outbox.
func (l *consumer) flushSettled() {
	if l.hasRun {
		l.hasRun, l.unflushed = false, 0
		l.member.Settle(l.run.Outcome, l.run.Partition, l.run.First, l.run.Last)
	}
}
