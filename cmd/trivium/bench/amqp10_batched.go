package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// batchingSender is an AMQP 1.0 connection with one session and one sending link. It puts many transfers into one write.
type batchingSender struct {
	conn     net.Conn
	frames   *wire.FrameReader
	maxFrame int // bytes

	mu      sync.Mutex
	granted *sync.Cond
	// The numbers of the first transfers that the session's window and the link's credit do not allow.
	windowEnd, creditEnd uint32
	ended                bool
}

// amqp10Batched is amqp10Confirm with a client that batches its writes.
func amqp10Batched(ctx context.Context, o Options) (Result, error) {
	return confirmAMQP10(ctx, o, func() (amqp10Sender, error) { return dialBatchingSender(o) })
}

func dialBatchingSender(o Options) (*batchingSender, error) {
	conn, err := net.DialTimeout("tcp", o.Server, 5*time.Second)
	if err != nil {
		return nil, err
	}

	s := &batchingSender{conn: conn, frames: wire.NewFrameReader(conn, nil, 1<<20)}
	s.granted = sync.NewCond(&s.mu)
	err = errors.Join(conn.SetDeadline(time.Now().Add(10*time.Second)), s.handshake(o), conn.SetDeadline(time.Time{}))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("AMQP 1.0 handshake: %w", err), conn.Close())
	}
	return s, nil
}

// handshake logs in, and asks for the link. The link's credit arrives later.
func (s *batchingSender) handshake(o Options) error {
	login := "\x00" + cmp.Or(o.User, "guest") + "\x00" + cmp.Or(o.Password, "guest")
	init := wire.Composite(wire.KindSASLInit, wire.Symbol("PLAIN"), []byte(login))
	outcome, err := s.call(wire.AppendFrame([]byte(wire.HeaderSASL), wire.FrameSASL, 0, init), true, wire.KindSASLOutcome)
	if err != nil {
		return err
	}
	fields := outcome.List()
	if code, _ := fields.Next().Uint(); code != 0 {
		return fmt.Errorf("the login has failed with the SASL code %d", code)
	}

	var open wire.Open
	request := wire.AppendFrame([]byte(wire.HeaderAMQP), wire.FrameAMQP, 0, wire.Composite(wire.KindOpen, "trivium-bench"))
	answer, err := s.call(request, true, wire.KindOpen)
	if err = cmp.Or(err, open.Parse(answer)); err != nil {
		return err
	}
	s.maxFrame = int(min(open.MaxFrame, math.MaxInt32))

	var begin wire.BeginSession
	const window = uint32(math.MaxInt32)
	request = wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(wire.KindBegin, nil, uint32(0), window, window))
	answer, err = s.call(request, false, wire.KindBegin)
	if err = cmp.Or(err, begin.Parse(answer)); err != nil {
		return err
	}
	s.windowEnd = begin.IncomingWindow

	source, target := wire.Composite(wire.KindSource), wire.Composite(wire.KindTarget, "/queues/"+url.PathEscape(o.Name))
	attach := wire.Composite(wire.KindAttach, "bench", uint32(0), false, uint8(wire.SenderUnsettled), uint8(wire.ReceiverFirst),
		source, target, nil, false, uint32(0))
	_, err = s.conn.Write(wire.AppendFrame(nil, wire.FrameAMQP, 0, attach))
	return err
}

// call writes a request, and returns the fields of the next frame of a kind. hasHeader says that a protocol header
// precedes the answer.
func (s *batchingSender) call(request []byte, hasHeader bool, kind wire.Kind) (wire.Value, error) {
	_, err := s.conn.Write(request)
	if err == nil && hasHeader {
		_, err = s.frames.Header()
	}

	for err == nil {
		var fr wire.Frame
		fr, err = s.next()
		if err == nil && fr.Kind == kind {
			return fr.Fields, nil
		}
	}
	return nil, err
}

// next returns the next frame, or an error if that frame ends the link.
func (s *batchingSender) next() (wire.Frame, error) {
	fr, err := s.frames.Next()
	if err == nil && (fr.Kind == wire.KindDetach || fr.Kind == wire.KindEnd || fr.Kind == wire.KindClose) {
		err = fmt.Errorf("the broker has sent %v: %q", fr.Kind, []byte(fr.Fields))
	}
	return fr, err
}

// send implements amqp10Sender.
func (s *batchingSender) send(ctx context.Context, o Options, publisher uint32, w *window) error {
	header := wire.Header{Durable: true}
	message := wire.AppendDataHeader(header.Append(nil), o.Size)
	message = append(message, make([]byte, o.Size)...)
	if len(message)+wire.TransferOverhead > s.maxFrame {
		return fmt.Errorf("size %d does not fit into one frame of %d bytes", o.Size, s.maxFrame)
	}
	payload, payloads := message[len(message)-o.Size:], newPayloads(o.Payload)

	encode := func(b []byte, seq uint64) []byte {
		if !s.mayTransfer(uint32(seq), false) { // the broker grants more only once it has what is in b
			_ = writeIfAny(s.conn, b) // the next write reports a failure
			b = b[:0]
			s.mayTransfer(uint32(seq), true)
		}

		payloads.fill(payload)
		stamp(payload, publisher, seq, now())
		transfer := wire.Transfer{DeliveryID: wire.Optional{Value: uint32(seq)}}
		b, start := wire.BeginFrame(b, wire.FrameAMQP, 0)
		return wire.EndFrame(append(transfer.Append(b), message...), start)
	}
	return publish(ctx, o, w, s.conn, func() error { return s.readOutcomes(w) }, encode)
}

// mayTransfer reports whether the broker allows the transfer with a number. With wait, it first waits until that is so,
// or until the connection has ended.
func (s *batchingSender) mayTransfer(number uint32, wait bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	for {
		allowed := int32(s.windowEnd-number) > 0 && int32(s.creditEnd-number) > 0 // serial numbers wrap around
		if allowed || !wait || s.ended {
			return allowed
		}
		s.granted.Wait()
	}
}

// readOutcomes confirms the accepted messages in w, and notes the broker's credit. It always returns an error.
func (s *batchingSender) readOutcomes(w *window) error {
	defer s.update(func() { s.ended = true })

	for {
		fr, err := s.next()
		if err != nil {
			return err
		}

		switch fr.Kind {
		case wire.KindFlow:
			var flow wire.Flow
			if err := flow.Parse(fr.Fields); err != nil {
				return err
			}
			s.update(func() {
				s.windowEnd = flow.NextIncomingID.Value + flow.IncomingWindow
				if flow.Handle.Set {
					s.creditEnd = flow.DeliveryCount.Value + flow.LinkCredit.Value
				}
			})
		case wire.KindDisposition:
			var d wire.Disposition
			if err := d.Parse(fr.Fields); err != nil {
				return err
			}
			if outcome, _ := d.State.Kind(); outcome != wire.KindAccepted {
				return fmt.Errorf("got the outcome %v, want accepted", outcome)
			}
			for seq := uint64(d.First); seq <= uint64(d.Last); seq++ {
				w.confirm(seq, false)
			}
		}
	}
}

func (s *batchingSender) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.granted.Signal()
}

// Close implements amqp10Sender.
func (s *batchingSender) Close() error { return s.conn.Close() }
