package stomp

import (
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// transaction holds SEND, ACK and NACK frames until COMMIT. The guarantees are those of AMQP 0-9-1: the receipt of the
// commit means that all of them are durable, and a commit that fails may have taken effect in part. Acks are applied only
// after all messages are stored, so a failure can duplicate work but not lose it.
//
// An open transaction is charged to its tenant's account. From COMMIT on it is a flow.Publish, so that it waits in the
// gate during an alarm while the connection goes on. Each call of Try continues where the last one has stopped. The reader
// owns all fields.
type transaction struct {
	conn     *conn
	messages []message     // not yet passed to the kernel
	acks     []*wire.Frame // ACK and NACK frames
	bytes    int           // the memory of all its frames
	refused  bool          // one of its frames was refused, so it must not commit

	// COMMIT sets these.
	commit      *wire.Frame
	settlements map[*subscription]*settlement // the deliveries of acks, until they are applied
	checked     bool                          // the destinations of messages have been checked
}

// findTransaction returns the open transaction that a frame names.
func (c *conn) findTransaction(f *wire.Frame) (*transaction, error) {
	id, ok := f.Lookup("transaction")
	if !ok {
		return nil, errNoTransactionHeader(f)
	}
	tx := c.transactions[id]
	if tx == nil {
		return nil, badRequest("Bad transaction", "Invalid transaction identifier: %.100q\n", id)
	}
	return tx, nil
}

func errNoTransactionHeader(f *wire.Frame) error {
	return badRequest("Missing transaction", "%s needs the header transaction.\n", f.Command)
}

// removeTransaction ends an open transaction.
func (c *conn) removeTransaction(id string) {
	c.Account().Add(account.Transactions, -int64(c.transactions[id].bytes))
	delete(c.transactions, id)
}

func (c *conn) onBegin(f *wire.Frame) error {
	id, ok := f.Lookup("transaction")
	if !ok {
		return errNoTransactionHeader(f)
	}
	if c.transactions[id] != nil {
		return badRequest("Bad transaction", "The transaction %.100q has already begun.\n", id)
	}

	tx := &transaction{conn: c}
	if err := tx.charge(f); err != nil {
		return err
	}
	c.transactions[strings.Clone(id)] = tx
	c.sendReceipt(f)
	return nil
}

func (tx *transaction) charge(f *wire.Frame) error {
	if err := tx.conn.Account().Charge(account.Transactions, int64(f.Memory())); err != nil {
		return err
	}
	tx.bytes += f.Memory()
	return nil
}

// addToTransaction passes a copy of f to add, with the transaction that f names. As in RabbitMQ, the receipt of f waits
// for the commit.
func (c *conn) addToTransaction(f *wire.Frame, add func(*transaction, *wire.Frame) error) error {
	c.In.Burst.End()
	tx, err := c.findTransaction(f)
	if err != nil {
		return err
	}
	if err := tx.charge(f); err != nil {
		return err
	}

	err = add(tx, f.Clone())
	tx.refused = tx.refused || err != nil
	return err
}

// addSend validates a SEND frame now, so that a wrong header cannot stop the commit halfway.
func (tx *transaction) addSend(f *wire.Frame) error {
	m, err := tx.conn.newMessage(f)
	if err != nil {
		return err
	}
	tx.messages = append(tx.messages, m)

	defer tx.conn.builder.trim()
	return m.build()
}

func (tx *transaction) addAck(f *wire.Frame) error {
	tx.acks = append(tx.acks, f)
	return nil
}

func (c *conn) onAbort(f *wire.Frame) error {
	if _, err := c.findTransaction(f); err != nil {
		return err
	}
	c.removeTransaction(f.Get("transaction"))
	c.sendReceipt(f)
	return nil
}

func (c *conn) onCommit(f *wire.Frame) error {
	tx, err := c.findTransaction(f)
	if err != nil {
		return err
	}
	c.removeTransaction(f.Get("transaction"))
	if tx.refused {
		return badRequest("Bad transaction", "The transaction is aborted, because one of its frames was refused.\n")
	}

	tx.commit = f.Clone()
	tx.bytes += f.Memory()
	if err := tx.takeDeliveries(); err != nil {
		return fatal(err)
	}

	// Acks may be what ends an alarm, so a transaction without messages does not wait for that. Only its receipts wait,
	// if there are held publishes that they must follow.
	if len(tx.messages) == 0 {
		if err := tx.applyAcks(); err != nil {
			return err
		}
		if !c.Gate.Holding() && !c.receipts.isFull() {
			tx.sendReceipts()
			return nil
		}
	}

	if !tx.Confirmed() {
		c.Gate.NoteUnconfirmed()
	}
	return c.Gate.Hold(tx, nil)
}

// takeDeliveries finds the deliveries of the acks. It precedes the first publish, so that a transaction with a wrong ack
// publishes nothing.
func (tx *transaction) takeDeliveries() error {
	tx.settlements = make(map[*subscription]*settlement)
	for _, f := range tx.acks {
		s, number, err := tx.conn.deliveryOf(f)
		if err != nil {
			return err
		}

		if tx.settlements[s] == nil {
			tx.settlements[s] = new(settlement)
		}
		if err := s.take(number, outcomeOf(f), tx.settlements[s]); err != nil {
			return err
		}
	}
	return nil
}

// Size implements flow.Publish.
func (tx *transaction) Size() int { return tx.bytes }

// Confirmed implements flow.Publish.
func (tx *transaction) Confirmed() bool { return tx.commit.Has("receipt") }

// Try implements flow.Publish. Any failure ends the connection, which requeues the deliveries of the acks.
func (tx *transaction) Try() (time.Duration, error) {
	pause, err := tx.advance()
	if err == nil || mustRetry(pause, err) {
		return pause, err
	}
	return 0, tx.conn.report(tx.commit, fatal(err))
}

func (tx *transaction) advance() (time.Duration, error) {
	c := tx.conn
	if err := tx.checkDestinations(); err != nil {
		if pause, blocked := flow.RetryAfter(err); mustRetry(pause, blocked) {
			return pause, blocked
		}
		return 0, err
	}

	for ; len(tx.messages) > 0; tx.messages = tx.messages[1:] {
		if pause, err := tx.messages[0].publish(nil); pause > 0 || err != nil {
			return pause, err
		}
	}

	if mustWait := len(tx.settlements) > 0 || c.receipts.isFull(); mustWait && !c.awaitOutcomes() {
		return flow.DiskPause, nil
	}
	if len(tx.settlements) > 0 {
		if err := c.receipts.failure(); err != nil {
			return 0, err
		}
		if err := tx.applyAcks(); err != nil {
			return 0, err
		}
	}
	tx.sendReceipts()
	return 0, nil
}

// checkDestinations looks for a missing exchange or permission before anything is published.
func (tx *transaction) checkDestinations() error {
	if tx.checked || len(tx.messages) < 2 {
		return nil
	}

	var list []kernel.Destination
	for _, m := range tx.messages {
		if len(list) == 0 || list[len(list)-1] != m.to.Destination {
			list = append(list, m.to.Destination)
		}
	}
	err := tx.conn.Client.CheckDestinations(list)
	tx.checked = err == nil
	return err
}

// applyAcks applies the acks, and waits until they are durable.
func (tx *transaction) applyAcks() error {
	for s, taken := range tx.settlements {
		if err := s.commit(taken); err != nil {
			return err
		}
	}
	clear(tx.settlements)
	return nil
}

func (tx *transaction) sendReceipts() {
	for _, f := range tx.acks {
		tx.conn.receipts.sendInOrder(f)
	}
	tx.conn.receipts.sendInOrder(tx.commit)
}
