package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	jobQueue = "jobs"
	// jobWindow is how many jobs the AMQP and Kafka workers take at a time.
	jobWindow = 20
	// watchBurst is how many jobs are published every 100 ms with -watch.
	watchBurst = 50
)

// workers counts the jobs that the worker of each protocol has acknowledged.
type workers struct{ amqp, mqtt, kafka atomic.Int64 }

func (w *workers) total() int64 { return w.amqp.Load() + w.mqtt.Load() + w.kafka.Load() }

// compete lets an AMQP consumer, an MQTT subscriber and a Kafka share consumer work off
// one queue. With watch it keeps them busy until ctx is done.
func compete(ctx context.Context, b *broker, conn *amqp.Connection, count int, watch bool) error {
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(jobQueue, true, false, false, false, nil); err != nil {
		return err
	}
	var w workers
	if err := w.startAMQP(conn); err != nil {
		return fmt.Errorf("AMQP worker: %w", err)
	}
	subscriber, err := w.startMQTT(b.mqtt)
	if err != nil {
		return fmt.Errorf("MQTT worker: %w", err)
	}
	defer subscriber.Disconnect(100)
	consumer, err := w.startKafka(ctx, b.kafka)
	if err != nil {
		return fmt.Errorf("share consumer: %w", err)
	}
	defer consumer.Close()
	if err := await(ctx, "three consumers", func() bool {
		q, err := ch.QueueDeclarePassive(jobQueue, true, false, false, false, nil)
		return err == nil && q.Consumers == 3
	}); err != nil {
		return err
	}

	if err := publishJobs(ch, count); err != nil {
		return err
	}
	if err := await(ctx, "all jobs", func() bool { return w.total() >= int64(count) }); err != nil {
		return err
	}
	fmt.Printf("\n%d jobs in queue %s, each acknowledged by one of three competing consumers:\n", count, jobQueue)
	fmt.Printf("AMQP   %6d  basic.consume %s\n", w.amqp.Load(), jobQueue)
	fmt.Printf("MQTT   %6d  subscription $share/%[2]s/%[2]s\n", w.mqtt.Load(), jobQueue)
	fmt.Printf("Kafka  %6d  share group %[2]s on topic %[2]s\n", w.kafka.Load(), jobQueue)
	if w.total() != int64(count) {
		return fmt.Errorf("%d deliveries of %d jobs", w.total(), count)
	}
	if !watch {
		return nil
	}
	fmt.Printf("\nOpen http://%s (guest/guest) and select the queue %s. Press Ctrl-C to stop.\n", b.http, jobQueue)
	for tick := time.Tick(100 * time.Millisecond); ; {
		select {
		case <-tick:
		case <-ctx.Done():
			return nil
		}
		if err := publishJobs(ch, watchBurst); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

func publishJobs(ch *amqp.Channel, count int) error {
	for i := range count {
		if err := ch.Publish("", jobQueue, false, false, amqp.Publishing{Body: []byte("job " + strconv.Itoa(i))}); err != nil {
			return err
		}
	}
	return nil
}

// await polls until cond is true, for at most a minute.
func await(ctx context.Context, what string, cond func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for tick := time.Tick(10 * time.Millisecond); !cond(); {
		select {
		case <-tick:
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
	return nil
}

func (w *workers) startAMQP(conn *amqp.Connection) error {
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := ch.Qos(jobWindow, 0, false); err != nil {
		return err
	}
	deliveries, err := ch.Consume(jobQueue, "amqp-worker", false, false, false, false, nil)
	if err != nil {
		return err
	}
	go func() {
		for d := range deliveries {
			if d.Ack(false) == nil {
				w.amqp.Add(1)
			}
		}
	}()
	return nil
}

func (w *workers) startMQTT(addr string) (mqtt.Client, error) {
	c := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + addr).SetClientID("mqtt-worker"))
	t := c.Connect()
	if t.WaitTimeout(10*time.Second) && t.Error() == nil {
		t = c.Subscribe("$share/"+jobQueue+"/"+jobQueue, 1, func(mqtt.Client, mqtt.Message) { w.mqtt.Add(1) })
	}
	if !t.WaitTimeout(10 * time.Second) {
		return nil, errors.New("timed out")
	}
	return c, t.Error()
}

func (w *workers) startKafka(ctx context.Context, addr string) (*kgo.Client, error) {
	c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ClientID("kafka-worker"),
		kgo.ShareGroup(jobQueue), kgo.ConsumeTopics(jobQueue), kgo.ShareMaxRecords(jobWindow))
	if err != nil {
		return nil, err
	}
	go func() {
		for fetches := c.PollFetches(ctx); ctx.Err() == nil && !fetches.IsClientClosed(); fetches = c.PollFetches(ctx) {
			c.MarkAcks(kgo.AckAccept)
			w.kafka.Add(int64(fetches.NumRecords()))
		}
	}()
	return c, nil
}
