package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// backendQueue receives the messages of the backend's publisher.
const backendQueue = "orders"

// probe collects the durations and failures of one kind of request.
type probe struct {
	name     string
	times    []time.Duration
	failures int
	first    error
}

func (p *probe) add(took time.Duration, err error) {
	if err != nil {
		p.failures++
		p.first = cmp.Or(p.first, err)
		return
	}
	p.times = append(p.times, took)
}

// repeat calls request twice a second until ctx ends.
func (p *probe) repeat(ctx context.Context, request func() error) {
	for {
		begin := time.Now()
		err := request()
		p.add(time.Since(begin), err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(500 * time.Millisecond):
		}
	}
}

func (p *probe) report() {
	text := "none succeeded"
	if n := len(p.times); n > 0 {
		slices.Sort(p.times)
		ms := func(i int) float64 { return p.times[i].Seconds() * 1000 }
		text = fmt.Sprintf("p50 %.1f ms, p99 %.1f ms, max %.1f ms of %d", ms(n/2), ms(n*99/100), ms(n-1), n)
	}
	if p.failures > 0 {
		text += fmt.Sprintf("; %d FAILED: %v", p.failures, p.first)
	}
	report("    "+p.name, "%s", text)
}

// startBackend runs the clients that a fleet must not disturb. The function that it returns stops
// them and returns their figures.
func startBackend(n *node) (stop func() []*probe) {
	ctx, cancel := context.WithCancel(context.Background())
	confirms := &probe{name: "AMQP confirm at 1,000 msg/s"}
	declares := &probe{name: "connect, declare and delete a queue"}
	metrics := &probe{name: "/metrics"}
	pages := &probe{name: "page of 100 sessions"}
	overviews := &probe{name: "overview"}
	var running sync.WaitGroup
	running.Go(func() {
		if err := publishSteadily(ctx, n, confirms); err != nil {
			confirms.add(0, err)
		}
	})
	running.Go(func() { declares.repeat(ctx, func() error { return declareAndDelete(n) }) })
	for p, path := range map[*probe]string{metrics: "/metrics", pages: sessionPagePath, overviews: "/api/overview"} {
		running.Go(func() {
			p.repeat(ctx, func() error {
				_, err := n.api().Try(http.MethodGet, path, nil)
				return err
			})
		})
	}
	return func() []*probe {
		cancel()
		running.Wait()
		return []*probe{confirms, declares, metrics, pages, overviews}
	}
}

// declareAndDelete connects, declares a new queue and deletes it.
func declareAndDelete(n *node) error {
	conn, ch, err := openAMQP(n)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := declare(ch, "probe"); err != nil {
		return err
	}
	_, err = ch.QueueDelete("probe", false, false, false)
	return err
}

// publishSteadily publishes a message each millisecond until ctx ends. A confirm's time counts from
// when its message was due, so a stall counts for all messages that it delays.
func publishSteadily(ctx context.Context, n *node, p *probe) error {
	conn, ch, err := openAMQP(n)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := errors.Join(declare(ch, backendQueue), ch.Confirm(false)); err != nil {
		return err
	}
	confirms := ch.NotifyPublish(make(chan amqp.Confirmation, 1000))
	begin := time.Now()
	due := func(tag uint64) time.Time { return begin.Add(time.Duration(tag) * time.Millisecond) }
	total := make(chan uint64, 1)
	go func() {
		var sent uint64
		for ctx.Err() == nil {
			time.Sleep(time.Until(due(sent + 1)))
			if ch.Publish("", backendQueue, false, false, amqp.Publishing{
				DeliveryMode: amqp.Persistent,
				Body:         make([]byte, 100),
			}) != nil {
				break // confirms is closed too
			}
			sent++
		}
		total <- sent
	}()
	for confirmed, sent := uint64(0), uint64(math.MaxUint64); confirmed < sent; {
		select {
		case sent = <-total:
		case c, ok := <-confirms:
			if !ok {
				return errors.New("the channel was closed")
			}
			confirmed++
			if c.Ack {
				p.add(time.Since(due(c.DeliveryTag)), nil)
			} else {
				p.add(0, errors.New("nack"))
			}
		}
	}
	return nil
}
