// Package demo implements `trivium demo`. It starts a broker inside the process, shows Trivium's three uses with
// the ordinary client library of each protocol, and checks the results.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"
)

// The objects of the demo.
const (
	readingQueue    = "readings"   // gets what the sensors publish
	orderExchange   = "orders"     // routes to jobQueue
	orderLog        = "orders.log" // the exchange log of orderExchange
	jobQueue        = "jobs"
	deadLetterQueue = "jobs.dead"
)

// Options are the flags of the command.
type Options struct {
	// Count is the number of messages in each part. It must be positive.
	Count int
	// Watch keeps the broker and some clients running after the last part.
	Watch bool
}

// demo is one run against one broker.
type demo struct {
	Options
	out    io.Writer
	broker *broker
	// clients are the goroutines that run until the demo ends. The first failure of a client ends the demo.
	clients *errgroup.Group
	workers workers
}

// Run shows the demo on out, and returns an error if a result is wrong. With Options.Watch it returns nil
// once ctx is done. It deletes the broker's data in any case.
func Run(ctx context.Context, out io.Writer, options Options) error {
	b, err := startBroker(ctx, out, options.Watch)
	if err != nil {
		return fmt.Errorf("start the broker: %w", err)
	}

	running, stop := context.WithCancel(ctx)
	defer stop()
	clients, running := errgroup.WithContext(running)
	d := &demo{
		Options: options,
		out:     out,
		broker:  b,
		clients: clients,
	}

	err = d.show(running)
	stop()
	if cause := clients.Wait(); cause != nil {
		err = cause
	} else if err != nil && ctx.Err() != nil {
		err = errors.New("the demo was interrupted")
	}
	return errors.Join(err, b.close())
}

// show runs the parts in order.
func (d *demo) show(ctx context.Context) error {
	if err := d.broker.declare(ctx); err != nil {
		return fmt.Errorf("declare the queues: %w", err)
	}

	for i, part := range []struct {
		title string
		run   func(context.Context) error
	}{
		{"Publish over MQTT, consume over AMQP", d.bridge},
		{"Workers of all three protocols share one queue", d.share},
		{"Replay over Kafka what was already acknowledged", d.replay},
	} {
		fmt.Fprintf(d.out, "\n%d. %s\n", i+1, part.title)
		if err := part.run(ctx); err != nil {
			return err
		}
	}

	if d.Watch {
		return d.watch(ctx)
	}
	fmt.Fprintln(d.out, "\nAll results are as expected. To explore such an installation in the web console, run the demo with --watch.")
	return nil
}

// start runs a client until the demo ends.
func (d *demo) start(ctx context.Context, name string, client func() error) {
	d.clients.Go(func() error {
		if err := client(); err != nil && ctx.Err() == nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
}

// report prints the result of a step that has handled Count messages.
func (d *demo) report(protocol, what string, began time.Time, example string) {
	fmt.Fprintf(d.out, "   %-5s %6d %s in %v\n", protocol, d.Count, what, time.Since(began).Round(time.Millisecond))
	fmt.Fprintf(d.out, "                %s\n", example)
}
