package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// amqpLive publishes persistent messages with confirms to durable queues, while consumers
// receive and acknowledge them. The run ends when everything has been received. Latency is
// from the publish to the delivery.
func amqpLive(ctx context.Context, o Options) (Result, error) {
	setup, err := dialAMQP(o.Server, o.User, o.Password)
	if err != nil {
		return Result{}, err
	}
	defer setup.close()

	queues := make([]string, max(o.Queues, 1))
	for i := range queues {
		queues[i] = fmt.Sprintf("%s-%d", o.Name, i)
		if err := setup.declare(queues[i], o.QueueType, o.Priorities); err != nil {
			return Result{}, err
		}
	}

	res, err := publishAndConsume(ctx, o, queues)
	for _, queue := range queues {
		if err == nil {
			err = setup.remove(queue)
		}
	}
	return res, err
}

func publishAndConsume(ctx context.Context, o Options, queues []string) (Result, error) {
	consuming, publishing := o, o
	consuming.Server = cmp.Or(o.ConsumeServer, o.Server)
	publishing.Server = cmp.Or(o.PublishServer, o.Server)

	consumers, err := dialAMQPConsumers(consuming, queues)
	if err != nil {
		return Result{}, err
	}
	defer consumers.close()
	var confirms, deliveries histogram
	publishers, err := dialAMQPPublishers(publishing, &confirms)
	if err != nil {
		return Result{}, err
	}
	defer publishers.close()

	received := newReceivedSet(o.Publishers)
	var stop completion
	var readErr error
	finished := make(chan struct{})
	cpu, start := startClock(o)
	go func() {
		defer close(finished)
		readErr = consumers.run(ctx, o, received, &deliveries, &stop)
	}()
	err = publishers.run(ctx, o, queues)
	res, confirmed := countWindows(publishers.windows)
	stop.want.Store(max(res.Confirmed, 1))
	if err != nil || received.total() >= res.Confirmed {
		consumers.close()
	}
	awaitReader(ctx, &stop, finished, consumers.close)
	<-finished
	elapsed, used, clockErr := stopClock(o, cpu, start)
	res.Received, res.Duplicates, res.Lost = received.result(confirmed)
	res.Checked = true
	res.Note = fmt.Sprintf("confirms: p50 %.2f  p99 %.2f ms", confirms.quantile(0.50), confirms.quantile(0.99))
	res.finish(min(res.Received, res.Confirmed), o, elapsed, &deliveries, used)
	return res, errors.Join(err, readErr, clockErr)
}

// amqpConsumers are the consuming connections of a run.
type amqpConsumers []*amqpClient

// dialAMQPConsumers spreads the queues over o.Consumers connections. If there are more connections than queues, several
// connections consume from the same queue.
func dialAMQPConsumers(o Options, queues []string) (cs amqpConsumers, err error) {
	n := max(o.Consumers, 1)
	for i := range n {
		var own []string
		for j := i; j < max(len(queues), n); j += n {
			own = append(own, queues[j%len(queues)])
		}

		c, err := dialAMQP(o.Server, o.User, o.Password)
		if err == nil {
			cs = append(cs, c)
			err = c.consume(o.Prefetch, own...)
		}
		if err != nil {
			cs.close()
			return nil, err
		}
	}
	return cs, nil
}

// run receives until stop reports that all messages have arrived, or close is called.
func (cs amqpConsumers) run(ctx context.Context, o Options, received *receivedSet, latency *histogram, stop *completion) error {
	return parallel(ctx, len(cs), func(_ context.Context, i int) error {
		defer cs.close() // ends the other readers
		err := cs[i].readDeliveries(max(o.Prefetch/4, 1), func(p []byte) (bool, error) {
			publisher, seq, sent, err := parse(p)
			if err != nil {
				return false, err
			}
			latency.add(time.Duration(now() - sent))
			return !stop.arrived(received.receive(publisher, seq)), nil
		})
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		return err
	})
}

func (cs amqpConsumers) close() {
	for _, c := range cs {
		c.close()
	}
}
