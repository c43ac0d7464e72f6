package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// maxPacket is the size of the largest MQTT packet.
const maxPacket = 1 << 28

// mqttLive publishes while subscribers with clean sessions receive. Each subscriber gets every message, or with
// Options.Shared a part of them. The rate counts deliveries, and the latency is from the publish to the delivery.
func mqttLive(ctx context.Context, o Options) (Result, error) {
	o.Consumers = max(o.Consumers, 1)
	o.Outstanding = min(o.Outstanding, packetIDs-1)
	filter, copies := o.Name+"/#", o.Consumers
	if o.Shared {
		filter, copies = "$share/bench/"+filter, 1
	}

	var clients []*mqttClient
	closeAll := func() {
		for _, c := range clients {
			c.close()
		}
	}
	defer closeAll()
	for i := range o.Consumers + o.Publishers {
		c, err := dialMQTT(o, o.Server, fmt.Sprintf("bench-live-%d", i), true)
		if err != nil {
			return Result{}, err
		}
		clients = append(clients, c)
	}

	subscribers, publishers := clients[:o.Consumers], clients[o.Consumers:]
	for _, c := range subscribers {
		if err := c.subscribe(filter, byte(o.QoS)); err != nil {
			return Result{}, err
		}
	}
	if limit := publishers[0].receiveMaximum; o.QoS > 0 && o.Outstanding > limit {
		return Result{}, fmt.Errorf("outstanding (%d) exceeds the broker's Receive Maximum of %d", o.Outstanding, limit)
	}

	w := newDeliveryWindow(o.Publishers, copies, o.Outstanding)
	var readers sync.WaitGroup
	for i, c := range subscribers {
		readers.Go(func() { w.close(c.receiveLive(w, i%copies)) })
	}
	for i, c := range publishers {
		readers.Go(func() { w.close(c.readLiveAcks(w, i)) })
	}

	finished := make(chan struct{})
	readers.Go(func() { awaitReader(ctx, &w.progress, finished, func() { w.close(cmp.Or(ctx.Err(), errStalled)) }) })
	cpu, start := startClock(o)
	err := parallel(ctx, o.Publishers, func(ctx context.Context, i int) error { return publishers[i].publishLive(ctx, o, w, i) })
	elapsed, used, clockErr := stopClock(o, cpu, start)
	close(finished)
	closeAll()
	readers.Wait()

	res := w.result()
	if errors.Is(err, errStalled) && res.Lost > 0 { // the result shows the cause
		err = nil
	}
	res.finish(res.Received-res.Duplicates, o, elapsed, &w.latency, used)
	return res, errors.Join(err, clockErr)
}

var errStalled = errors.New("nothing has arrived for five seconds")

// publishLive runs one publisher until its time or count is up, and all its messages have arrived.
func (c *mqttClient) publishLive(ctx context.Context, o Options, w *deliveryWindow, publisher int) error {
	run, cancel := o.limitDuration(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { w.close(ctx.Err()) })()

	topics := make([][]byte, max(o.Topics, 1))
	for i := range topics {
		topics[i] = []byte(o.Name + "/" + strconv.Itoa(publisher) + "/" + strconv.Itoa(i))
	}
	frame := wire.Frame{Version: c.version, QoS: byte(o.QoS), Payload: make([]byte, o.Size)}
	payloads := newPayloads(o.Payload)

	var buf []byte
	err := o.paceWrites(run, func(n int) (int, error) {
		first, n, err := w.take(publisher, n, o.QoS > 0)
		if err != nil {
			return 0, err
		}

		buf = buf[:0]
		sent := now()
		for seq := first; seq < first+uint64(n); seq++ {
			frame.ID = uint16(seq%packetIDs + 1)
			frame.Topic = topics[seq%uint64(len(topics))]
			payloads.fill(frame.Payload)
			stamp(frame.Payload, uint32(publisher), seq, sent)
			buf, _, _ = frame.Append(buf)
		}
		_, err = c.conn.Write(buf)
		return n, err
	})
	return cmp.Or(err, w.drain(publisher))
}

// readLiveAcks answers the PUBRECs of a publisher, and reports its finished publishes to w. It always returns an error.
func (c *mqttClient) readLiveAcks(w *deliveryWindow, publisher int) error {
	finished := 0
	handle := func(first byte, body, answers []byte) ([]byte, error) {
		id, code, err := wire.ParseAck(first>>4, c.version, body)
		switch {
		case err != nil:
			return nil, err
		case code >= wire.UnspecifiedError:
			return nil, fmt.Errorf("the broker has refused a publish with the reason code 0x%02x", byte(code))
		case first>>4 == wire.Pubrec:
			return wire.AppendAck(answers, wire.Pubrel, c.version, id, wire.Success), nil
		}
		finished++
		return answers, nil
	}

	return c.serve(handle, func() {
		w.acknowledged(publisher, finished)
		finished = 0
	})
}

// receiveLive acknowledges the deliveries of a subscriber, and reports them to w as those of a copy. It always returns
// an error.
func (c *mqttClient) receiveLive(w *deliveryWindow, copyNumber int) error {
	var m wire.Message
	var arrivals []arrival
	handle := func(first byte, body, answers []byte) ([]byte, error) {
		if first>>4 == wire.Pubrel {
			id, _, err := wire.ParseAck(wire.Pubrel, c.version, body)
			return wire.AppendAck(answers, wire.Pubcomp, c.version, id, wire.Success), err
		}

		if err := m.Parse(c.version, first, body); err != nil {
			return nil, err
		}
		publisher, seq, sent, err := parse(m.Payload)
		arrivals = append(arrivals, arrival{publisher, seq, sent})
		switch m.QoS {
		case 1:
			answers = wire.AppendAck(answers, wire.Puback, c.version, m.ID, wire.Success)
		case 2:
			answers = wire.AppendAck(answers, wire.Pubrec, c.version, m.ID, wire.Success)
		}
		return answers, err
	}

	return c.serve(handle, func() {
		w.delivered(copyNumber, arrivals)
		arrivals = arrivals[:0]
	})
}

// serve reads packets until an error occurs. handle appends the answer to a packet, if it has one. After the packets of
// each read, serve writes their answers and calls done.
func (c *mqttClient) serve(handle func(first byte, body, answers []byte) ([]byte, error), done func()) error {
	packets := wire.NewReader(c.r, maxPacket)
	var answers []byte
	for {
		first, body, ok, err := packets.Take()
		switch {
		case err != nil:
		case ok && first>>4 == wire.Disconnect:
			err = fmt.Errorf("the broker has sent DISCONNECT: %q", body)
		case ok:
			answers, err = handle(first, body, answers)
		default:
			err = writeIfAny(c.conn, answers)
			answers = answers[:0]
			done()
			if err == nil {
				_, err = packets.Fill()
			}
		}
		if err != nil {
			return err
		}
	}
}

func writeIfAny(conn net.Conn, b []byte) (err error) {
	if len(b) > 0 {
		_, err = conn.Write(b)
	}
	return err
}
