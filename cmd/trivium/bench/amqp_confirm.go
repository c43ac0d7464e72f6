package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// writeLimit bounds how many bytes a publisher hands to one write.
const writeLimit = 64 << 10

// amqpConfirm publishes persistent messages to a durable queue with confirms,
// then reads the queue empty to find lost and duplicate messages. Only the
// publishing is timed.
func amqpConfirm(ctx context.Context, o Options) (Result, error) { return fillAndDrain(ctx, o, false) }

// amqpBacklog fills a queue and then reads it empty, as amqpConfirm does, but times both phases.
func amqpBacklog(ctx context.Context, o Options) (Result, error) { return fillAndDrain(ctx, o, true) }

func fillAndDrain(ctx context.Context, o Options, timeDrain bool) (Result, error) {
	setup, err := dialAMQP(o.Server, o.User, o.Password)
	if err != nil {
		return Result{}, err
	}
	defer setup.close()

	if err := setup.declare(o.Name, o.QueueType, o.Priorities); err != nil {
		return Result{}, err
	}
	var h histogram
	publishers, err := dialAMQPPublishers(o, &h)
	if err != nil {
		return Result{}, err
	}
	defer publishers.close()

	cpu, start := startClock(o)
	err = publishers.run(ctx, o, []string{o.Name})
	elapsed, used, cerr := stopClock(o, cpu, start)
	if err = errors.Join(err, cerr); err != nil {
		return Result{}, err
	}

	// The queue is always drained, because only reading the messages shows whether a confirmed one was lost.
	res, confirmed := countWindows(publishers.windows)
	s := newReceivedSet(o.Publishers)
	if err := drainQueue(ctx, o, s, res.Published); err != nil {
		return res, err
	}

	if timeDrain {
		// The clock has kept running, so the result covers both phases, and the note gives the rate of each.
		filled := elapsed
		if elapsed, used, err = stopClock(o, cpu, start); err != nil {
			return res, err
		}
		n := float64(res.Confirmed)
		res.Note = fmt.Sprintf("published %.0f msg/s, consumed %.0f msg/s", n/filled.Seconds(), n/(elapsed-filled).Seconds())
	}

	res.Received, res.Duplicates, res.Lost = s.result(confirmed)
	res.Checked = true
	res.finish(res.Confirmed, o, elapsed, &h, used)
	return res, setup.remove(o.Name)
}

// amqpPublishers are the publishing connections of a run, with their windows.
type amqpPublishers struct {
	clients []*amqpClient
	windows []*window
}

// dialAMQPPublishers connects o.Publishers times in confirm mode. h receives the latencies of confirms.
func dialAMQPPublishers(o Options, h *histogram) (*amqpPublishers, error) {
	ps := &amqpPublishers{}
	for range o.Publishers {
		c, err := dialAMQP(o.Server, o.User, o.Password)
		if err == nil {
			ps.clients = append(ps.clients, c)
			err = c.confirms()
		}
		if err != nil {
			ps.close()
			return nil, err
		}
		ps.windows = append(ps.windows, newWindow(o.Outstanding, h))
	}
	return ps, nil
}

// run publishes to the queues in turn, and returns when everything is confirmed.
func (ps *amqpPublishers) run(ctx context.Context, o Options, queues []string) error {
	return parallel(ctx, len(ps.clients), func(ctx context.Context, i int) error {
		c := ps.clients[i]
		w := ps.windows[i]
		p := newPublication(queues, o, c.frameMax)
		return publish(ctx, o, w, c.conn, func() error { return c.readConfirms(w) },
			func(b []byte, seq uint64) []byte { return p.append(b, uint32(i), seq) })
	})
}

func (ps *amqpPublishers) close() {
	for _, c := range ps.clients {
		c.close()
	}
}

// countWindows sums the counts of all publishers.
func countWindows(windows []*window) (res Result, confirmed []uint64) {
	for _, w := range windows {
		p, c := w.counts()
		res.Published += p
		res.Confirmed += c
		confirmed = append(confirmed, c)
	}
	return res, confirmed
}

// publish runs one publisher: it fills the window and writes messages in as few
// writes as the window allows, while read feeds the window with confirms. It
// returns when the time or count is up and everything sent is confirmed.
func publish(
	ctx context.Context,
	o Options,
	w *window,
	conn net.Conn,
	read func() error,
	encode func([]byte, uint64) []byte,
) error {
	run, cancel := o.limitDuration(ctx)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { w.close(read()) })
	// Deferred calls run in reverse order. The connection closes first, which ends the read that Wait waits
	// for.
	defer wg.Wait()
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { w.close(ctx.Err()) })
	defer stop()

	var buf []byte
	err := o.paceWrites(run, func(n int) (int, error) {
		seq, took := w.take(n)
		if took == 0 {
			return 0, fmt.Errorf("publisher stopped: %w", w.closed)
		}

		buf = buf[:0]
		for i := range took {
			buf = encode(buf, seq+uint64(i))
		}
		_, err := conn.Write(buf)
		return took, err
	})
	if err != nil {
		return err
	}
	return w.drain()
}

// paceWrites calls write at the rate of one publisher, until ctx ends, its share of Options.Messages is sent, or write
// fails. write sends at least one and at most n messages, and returns how many.
func (o Options) paceWrites(ctx context.Context, write func(n int) (int, error)) error {
	pace, share := newPacer(o.Rate, o.Publishers), o.Messages/max(o.Publishers, 1)
	// One write holds about writeLimit bytes, counting 64 bytes of framing for each message.
	limit := max(writeLimit/(o.Size+64), 1)
	if o.Batch > 0 {
		limit = min(limit, o.Batch)
	}

	for sent := 0; share == 0 || sent < share; {
		n := limit
		if share > 0 {
			n = min(n, share-sent)
		}
		n = pace.wait(ctx, n)
		if n == 0 {
			break
		}

		for n > 0 {
			written, err := write(n)
			if err != nil {
				return err
			}
			n -= written
			sent += written
		}
	}
	return nil
}

// drainQueue consumes until count distinct messages have arrived or the queue has been
// idle for a few seconds.
func drainQueue(ctx context.Context, o Options, s *receivedSet, count uint64) error {
	if count == 0 {
		return nil
	}

	c, err := dialAMQP(o.Server, o.User, o.Password)
	if err != nil {
		return err
	}
	defer c.close()

	if err := c.consume(2000, o.Name); err != nil {
		return err
	}
	var stop completion
	stop.want.Store(count)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		err = c.readDeliveries(500, func(p []byte) (bool, error) {
			pub, seq, _, err := parse(p)
			if err != nil {
				return false, err
			}
			return !stop.arrived(s.receive(pub, seq)), nil
		})
	}()

	awaitReader(ctx, &stop, finished, c.close)
	<-finished
	if errors.Is(err, net.ErrClosed) {
		return ctx.Err()
	}
	return err
}

// startClock returns the broker's CPU time and the current time.
func startClock(o Options) (cpu time.Duration, start time.Time) {
	cpu, _ = cpuTime(o.PID)
	return cpu, time.Now()
}

// stopClock returns the wall time and broker CPU time since startClock.
func stopClock(o Options, cpu time.Duration, start time.Time) (elapsed, used time.Duration, err error) {
	elapsed = time.Since(start)
	after, err := cpuTime(o.PID)
	return elapsed, after - cpu, err
}
