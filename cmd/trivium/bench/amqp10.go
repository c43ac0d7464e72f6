package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"

	amqp10 "github.com/Azure/go-amqp"
)

// amqp10Confirm publishes durable messages to a queue with Azure's client for AMQP 1.0, and then reads the queue back
// as amqpConfirm does. Unlike the clients of the other scenarios, Azure's client does not batch its writes, so it can
// saturate before the broker does.
func amqp10Confirm(ctx context.Context, o Options) (Result, error) {
	return confirmAMQP10(ctx, o, func() (amqp10Sender, error) { return dialAzureSender(ctx, o) })
}

// amqp10Sender is a connection with a link to the queue of a run.
type amqp10Sender interface {
	// send publishes until the time or count is up and everything is accepted.
	send(ctx context.Context, o Options, publisher uint32, w *window) error
	Close() error
}

func confirmAMQP10(ctx context.Context, o Options, dial func() (amqp10Sender, error)) (Result, error) {
	setup, err := dialAMQP(o.Server, o.User, o.Password)
	if err != nil {
		return Result{}, err
	}
	defer setup.close()
	if err := setup.declare(o.Name, o.QueueType, 0); err != nil {
		return Result{}, err
	}

	var h histogram
	var senders []amqp10Sender
	var windows []*window
	for range o.Publishers {
		sender, err := dial()
		if err != nil {
			return Result{}, err
		}
		defer sender.Close()
		senders, windows = append(senders, sender), append(windows, newWindow(o.Outstanding, &h))
	}

	cpu, start := startClock(o)
	err = parallel(ctx, o.Publishers, func(ctx context.Context, i int) error {
		return senders[i].send(ctx, o, uint32(i), windows[i])
	})
	elapsed, used, clockErr := stopClock(o, cpu, start)
	if err := errors.Join(err, clockErr); err != nil {
		return Result{}, err
	}

	res, confirmed := countWindows(windows)
	received := newReceivedSet(o.Publishers)
	if err := drainQueue(ctx, o, received, res.Published); err != nil {
		return res, err
	}
	res.Received, res.Duplicates, res.Lost = received.result(confirmed)
	res.Checked = true
	res.finish(res.Confirmed, o, elapsed, &h, used)
	return res, setup.remove(o.Name)
}

// azureSender is an amqp10Sender on Azure's library.
type azureSender struct {
	*amqp10.Conn
	link *amqp10.Sender
}

func dialAzureSender(ctx context.Context, o Options) (*azureSender, error) {
	login := amqp10.SASLTypePlain(cmp.Or(o.User, "guest"), cmp.Or(o.Password, "guest"))
	conn, err := amqp10.Dial(ctx, "amqp://"+o.Server, &amqp10.ConnOptions{SASLType: login})
	if err != nil {
		return nil, err
	}

	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	sender, err := session.NewSender(ctx, "/queues/"+url.PathEscape(o.Name), nil)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &azureSender{conn, sender}, nil
}

// send implements amqp10Sender.
func (s *azureSender) send(ctx context.Context, o Options, publisher uint32, w *window) error {
	receipts := make(chan amqp10.SendReceipt, max(o.Outstanding, 1))
	defer close(receipts)
	go func() { w.close(awaitOutcomes(ctx, receipts, w)) }()

	run, cancel := o.limitDuration(ctx)
	defer cancel()
	pace, share := newPacer(o.Rate, o.Publishers), o.Messages/max(o.Publishers, 1)
	m := &amqp10.Message{Header: &amqp10.MessageHeader{Durable: true, Priority: 4}, Data: [][]byte{make([]byte, o.Size)}}
	payloads := newPayloads(o.Payload)

	for sent := 0; (share == 0 || sent < share) && pace.wait(run, 1) > 0; sent++ {
		seq, took := w.take(1)
		if took == 0 {
			return fmt.Errorf("publisher stopped: %w", w.closed)
		}

		payloads.fill(m.Data[0])
		stamp(m.Data[0], publisher, seq, now())
		receipt, err := s.link.SendWithReceipt(ctx, m, nil)
		if err != nil {
			return err
		}
		receipts <- receipt
	}
	return w.drain()
}

// awaitOutcomes confirms the messages of a window in order. It always returns an error.
func awaitOutcomes(ctx context.Context, receipts <-chan amqp10.SendReceipt, w *window) error {
	var seq uint64
	for receipt := range receipts {
		state, err := receipt.Wait(ctx)
		if err != nil {
			return err
		}
		if _, ok := state.(*amqp10.StateAccepted); !ok {
			return fmt.Errorf("got the outcome %v, want accepted", state)
		}
		w.confirm(seq, false)
		seq++
	}
	return errors.New("the publisher has ended")
}
