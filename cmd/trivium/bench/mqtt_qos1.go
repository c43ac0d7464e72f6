package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// mqttQoS1 publishes at QoS 1 to one topic that a durable QoS 1 subscription
// reads. The run ends when everything has been received; latency is from send
// to PUBACK.
func mqttQoS1(ctx context.Context, o Options) (Result, error) {
	o.Outstanding = min(o.Outstanding, packetIDs-1)
	id := "bench-sub-" + o.Name
	if err := clearSession(o, id); err != nil {
		return Result{}, err
	}

	sub, err := dialMQTT(o, o.Server, id, false)
	if err != nil {
		return Result{}, err
	}
	defer sub.close()

	if err := sub.subscribe(o.Name, 1); err != nil {
		return Result{}, err
	}
	s := newReceivedSet(o.Publishers)
	res, err := publishMQTT(ctx, o, o.Server, s, nil, func(stop *completion) error {
		return sub.readPublishes(func(p []byte) (bool, error) {
			pub, seq, _, err := parse(p)
			if err != nil {
				return false, err
			}
			return !stop.arrived(s.receive(pub, seq)), nil
		})
	}, sub.close)
	sub.close()
	return res, errors.Join(err, clearSession(o, id))
}

// clearSession discards a persistent session.
func clearSession(o Options, id string) error {
	c, err := dialMQTT(o, o.Server, id, true)
	if err != nil {
		return err
	}
	_, err = c.conn.Write([]byte{0xE0, 0})
	c.close()
	return err
}

// completion tells the subscriber when all messages have arrived. want is set once the
// publishers have finished.
type completion struct {
	want atomic.Uint64 // 0 = not known yet
	// last is the time of the latest arrival, as returned by now.
	last atomic.Int64
}

// arrived records the time of an arrival, and reports whether total covers all expected messages.
func (c *completion) arrived(total uint64) bool {
	c.last.Store(now())
	want := c.want.Load()
	return want > 0 && total >= want
}

// publishMQTT runs the publishers and one subscriber, and measures until the subscriber
// has all messages. latency, if not nil, replaces the PUBACK latency. hangUp closes the
// subscriber's connection.
func publishMQTT(
	ctx context.Context,
	o Options,
	target string,
	s *receivedSet,
	latency *histogram,
	read func(*completion) error,
	hangUp func(),
) (Result, error) {
	var h histogram
	windows := make([]*window, o.Publishers)
	clients := make([]*mqttClient, o.Publishers)
	for i := range windows {
		var err error
		windows[i] = newWindow(o.Outstanding, &h)
		if clients[i], err = dialMQTT(o, target, fmt.Sprintf("bench-pub-%d", i), true); err != nil {
			return Result{}, err
		}
		defer clients[i].close()
	}

	var stop completion
	var readErr error
	var reading sync.WaitGroup
	finished := make(chan struct{})
	cpu, start := startClock(o)
	reading.Go(func() { defer close(finished); readErr = read(&stop) })
	err := parallel(ctx, o.Publishers, func(ctx context.Context, i int) error {
		p := newMQTTPublication(o)
		return publish(ctx, o, windows[i], clients[i].conn, func() error { return clients[i].readPubacks(windows[i]) },
			func(b []byte, seq uint64) []byte { return p.append(b, uint32(i), seq) })
	})
	res, confirmed := countWindows(windows)
	// The reader takes 0 to mean that the publishers are still running.
	stop.want.Store(max(res.Confirmed, 1))
	// The reader may have got its last message before it knew the total, and would then wait for another.
	if err != nil || s.total() >= res.Confirmed {
		hangUp()
	}

	awaitReader(ctx, &stop, finished, hangUp)
	reading.Wait()
	elapsed, used, cerr := stopClock(o, cpu, start)
	// hangUp causes this error, so it is no failure.
	if errors.Is(readErr, net.ErrClosed) {
		readErr = nil
	}

	res.Received, res.Duplicates, res.Lost = s.result(confirmed)
	res.Checked = true
	if latency == nil {
		latency = &h
	}
	res.finish(min(res.Received, res.Confirmed), o, elapsed, latency, used)
	return res, errors.Join(err, readErr, cerr)
}

// awaitReader waits for the reader, and hangs up when nothing has arrived for
// five seconds.
func awaitReader(ctx context.Context, stop *completion, finished <-chan struct{}, hangUp func()) {
	stop.last.Store(now())
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()

	for {
		select {
		case <-finished:
			return
		case <-ctx.Done():
			hangUp()
			return
		case <-tick.C:
			if now()-stop.last.Load() > int64(5*time.Second) {
				hangUp()
				return
			}
		}
	}
}
