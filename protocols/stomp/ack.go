package stomp

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// idSeparator separates the parts of a message ID. As in RabbitMQ, they are the subscription's tag, the session and the
// number of the delivery. The session makes an ack fail that a client sends after it has reconnected.
const idSeparator = "@@"

// delivery is a message that awaits its ack.
type delivery struct {
	number    uint64 // counts the MESSAGE frames of the connection
	offset    int64
	partition int32
	taken     bool // by an ack
}

// settlement holds the outcomes of deliveries that acks have taken from one subscription.
type settlement struct {
	acks       []kernel.Ack
	deliveries int
}

func (s *subscription) appendMessageID(b []byte, number uint64) []byte {
	for _, part := range []string{s.tag, idSeparator, s.conn.session, idSeparator} {
		b = append(b, part...)
	}
	return strconv.AppendUint(b, number, 10)
}

// deliveryOf returns the subscription and the number of the delivery that an ACK or NACK frame names.
func (c *conn) deliveryOf(f *wire.Frame) (s *subscription, number uint64, err error) {
	header := "message-id"
	if c.version == "1.2" {
		header = "id"
	}
	id, ok := f.Lookup(header)
	if !ok {
		return nil, 0, badRequest("Missing header", "%s needs the header %s.\n", f.Command, header)
	}

	rest, digits := cutLast(id, idSeparator)
	tag, session := cutLast(rest, idSeparator)
	number, err = strconv.ParseUint(digits, 10, 64)
	s = c.subscriptions[tag]
	if err != nil || s == nil || session != c.session {
		return nil, 0, badRequest("Subscription not found", "No open subscription has received the message %.100q.\n", id)
	}
	return s, number, nil
}

// cutLast cuts text around the last separator. after is empty if there is none.
func cutLast(text, separator string) (before, after string) {
	if i := strings.LastIndex(text, separator); i >= 0 {
		return text[:i], text[i+len(separator):]
	}
	return text, ""
}

func outcomeOf(f *wire.Frame) kernel.Outcome {
	switch {
	case f.Command == "ACK":
		return kernel.Accept
	case f.Bool("requeue", true):
		return kernel.Nack
	}
	return kernel.Reject
}

// onAck handles ACK and NACK. As in AMQP, only an ack in a transaction waits for the disk, so the receipt is sent at once.
func (c *conn) onAck(f *wire.Frame) error {
	if f.Has("transaction") {
		return c.addToTransaction(f, (*transaction).addAck)
	}

	s, number, err := c.deliveryOf(f)
	if err != nil {
		return err
	}
	taken := settlement{acks: c.ackBuffer[:0]}
	if err := s.take(number, outcomeOf(f), &taken); err != nil {
		return err
	}

	for _, ack := range taken.acks {
		s.consumer.SettleAck(ack)
	}
	c.sendReceipt(f)
	s.release(&taken)
	return nil
}

// take adds a delivery to a settlement, and in the mode ackCumulative all earlier ones of the subscription too. They count
// against the prefetch until release is called.
//
// Removing each entry from s.unsettled at once would cost time in proportion to the prefetch. Entries are therefore only
// marked, and removed together when they outnumber the others.
func (s *subscription) take(number uint64, outcome kernel.Outcome, into *settlement) error {
	s.conn.Out.Lock()
	defer s.conn.Out.Unlock()

	last, found := slices.BinarySearchFunc(s.unsettled, number, func(d delivery, n uint64) int { return cmp.Compare(d.number, n) })
	if !found || s.unsettled[last].taken {
		return kernel.NewError(kernel.CodePrecondition, "unknown delivery tag %d", number)
	}
	first := last
	for s.mode == ackCumulative && first > 0 && !s.unsettled[first-1].taken {
		first--
	}

	for i := first; i <= last; i++ {
		d := &s.unsettled[i]
		d.taken = true
		s.open--
		s.taken++
		into.add(kernel.Ack{Outcome: outcome, Partition: d.partition, First: d.offset, Last: d.offset})
	}

	if len(s.unsettled) > 2*s.open {
		s.unsettled = slices.DeleteFunc(s.unsettled, func(d delivery) bool { return d.taken })
	}
	return nil
}

// add appends the ack of one delivery, and joins it to the previous one if it can.
func (t *settlement) add(ack kernel.Ack) {
	t.deliveries++
	if last := len(t.acks) - 1; last >= 0 && t.acks[last].IsContinuedBy(&ack) {
		t.acks[last].Last = ack.Last
		return
	}
	t.acks = append(t.acks, ack)
}

// commit applies a settlement and waits until it is durable. The acks of a deleted queue need no commit.
func (s *subscription) commit(taken *settlement) error {
	err := s.consumer.Commit(s.conn.Context, taken.acks)
	wasDeleted := s.isStopped() && !s.unsubscribed
	if err != nil && !wasDeleted {
		return err
	}
	s.release(taken)
	return nil
}

// release frees the prefetch of a settlement that has been passed to the kernel.
func (s *subscription) release(taken *settlement) {
	s.conn.Out.Lock()
	s.taken -= taken.deliveries
	s.window.Refill()
	s.conn.Out.Unlock()

	s.leaveIfDone()
}
