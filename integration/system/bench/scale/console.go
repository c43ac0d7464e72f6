package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// consoleRun is the length of one measurement. It is a multiple of most poll intervals.
const consoleRun = 10 * time.Second

// consoleRequests are the periodic requests of three visible console windows: the
// overview, the queue list sorted by depth, and a live tail of the busy queue.
var consoleRequests = []struct {
	path  string
	every time.Duration
}{
	{"health/checks/alarms", 10 * time.Second},
	{"vhosts?columns=name", 30 * time.Second},
	{"overview", 5 * time.Second},
	{"history", 5 * time.Second},
	{"nodes", 10 * time.Second},
	{"queues?page=1&page_size=5&sort=messages&sort_reverse=true&columns=name,vhost,messages,consumers", 15 * time.Second},
	{"queues?page=1&page_size=50&sort=messages_ready&sort_reverse=true", 5 * time.Second},
	{"logs/%2F/busy", 2 * time.Second},
	{"queues/%2F/busy", 5 * time.Second},
	{"logs/%2F/busy/messages?count=200", time.Second / 2}, // a tail that falls behind reads twice per second
}

// openConsole measures what the web console costs a broker with many queues. It replays
// the console's requests, because a browser on the same machine would take more CPU from
// the publisher than the broker's work does.
func openConsole(o *options) error {
	return withNode(o, func(n *node) error {
		conn, ch, err := openAMQP(n)
		if err != nil {
			return err
		}
		defer conn.Close()
		for i := range o.queues {
			name := fmt.Sprintf("idle-%05d", i)
			if err := declare(ch, name); err != nil {
				return err
			}
			if err := ch.Publish("", name, false, false, amqp.Publishing{
				DeliveryMode: amqp.Persistent,
				Body:         make([]byte, 100),
			}); err != nil {
				return err
			}
		}
		if err := declare(ch, "busy"); err != nil {
			return err
		}
		if _, err := fill(n, "busy", 100_000, 1); err != nil {
			return err
		}

		var share float64
		for _, r := range consoleRequests {
			const repeats = 20
			var size int64
			before := n.CPU()
			for range repeats {
				if size, err = fetch(n, r.path); err != nil {
					return err
				}
			}
			cpu := (n.CPU() - before) / repeats
			share += cpu.Seconds() / r.every.Seconds()
			report(fmt.Sprintf("console: %.34s", r.path), "%d bytes, %v of CPU, every %v", size, cpu, r.every)
		}
		report("console: CPU of all requests", "%.2f %% of one core", 100*share)

		var ratios []float64
		for round := range o.rounds {
			rates := map[bool]float64{}
			for _, open := range []bool{round%2 == 0, round%2 != 0} { // alternate the order to cancel drift
				if _, err := ch.QueuePurge("busy", false); err != nil {
					return err
				}
				if rates[open], err = publishRate(n, open); err != nil {
					return err
				}
			}
			report("console: publish, closed and open", "%.0f/s, %.0f/s", rates[false], rates[true])
			ratios = append(ratios, rates[true]/rates[false])
		}
		slices.Sort(ratios)
		if len(ratios) > 0 {
			median := (ratios[(len(ratios)-1)/2] + ratios[len(ratios)/2]) / 2
			report("console: open / closed", "median %.3f, range %.3f to %.3f", median, ratios[0], ratios[len(ratios)-1])
		}
		return nil
	})
}

// publishRate publishes for consoleRun, with or without the console's requests.
func publishRate(n *node, consoleOpen bool) (rate float64, err error) {
	const batch = 100_000
	ctx, fail := context.WithCancelCause(context.Background())
	var polls sync.WaitGroup
	defer polls.Wait()
	defer fail(nil)
	if consoleOpen {
		for _, r := range consoleRequests {
			polls.Go(func() {
				for ctx.Err() == nil {
					if _, err := fetch(n, r.path); err != nil {
						fail(err)
					}
					select {
					case <-time.After(r.every):
					case <-ctx.Done():
					}
				}
			})
		}
	}
	begin, published := time.Now(), 0
	for ; time.Since(begin) < consoleRun; published += batch {
		if _, err := fill(n, "busy", batch, 1); err != nil {
			return 0, err
		}
	}
	return float64(published) / time.Since(begin).Seconds(), context.Cause(ctx)
}

// fetch gets an API path as guest and returns the size of the response.
func fetch(n *node, path string) (int64, error) {
	body, err := n.api().Try(http.MethodGet, path, nil)
	return int64(len(body)), err
}
