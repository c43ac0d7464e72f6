package demo

import (
	"context"
	"errors"
	"sync/atomic"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/cmd/trivium/pubsub"
)

const (
	// workerCount is the number of consumers of jobQueue, one for each protocol.
	workerCount = 3
	// jobFilter is the MQTT subscription that consumes from jobQueue.
	jobFilter = "$share/" + jobQueue + "/" + jobQueue
	// jobWindow is how many jobs the AMQP and Kafka workers take at a time.
	jobWindow = 100
	// failureInterval makes the AMQP and Kafka workers reject one of every failureInterval jobs during --watch.
	failureInterval = 25
)

// workers is the state of the consumers of jobQueue.
type workers struct {
	// amqp, mqtt and kafka count the jobs that each worker has got.
	amqp, mqtt, kafka atomic.Int64
	// jobs holds the jobs that the demo's second part expects. The workers stop checking them once --watch sets live.
	jobs *checklist
	live atomic.Bool
}

// work does a job for the worker whose counter is done, and reports whether the job has succeeded.
func (w *workers) work(done *atomic.Int64, payload []byte) (succeeded bool, err error) {
	n := done.Add(1)
	if w.live.Load() {
		return n%failureInterval != 0, nil
	}
	return true, w.jobs.check(payload)
}

func (d *demo) startWorkers(ctx context.Context) {
	d.start(ctx, "the AMQP worker", func() error { return d.broker.withChannel(ctx, "amqp-worker", d.workOverAMQP) })
	d.start(ctx, "the MQTT worker", func() error { return d.workOverMQTT(ctx) })
	d.start(ctx, "the Kafka worker", func() error { return d.workOverKafka(ctx) })
}

func (d *demo) workOverAMQP(ch *amqp.Channel) error {
	if err := ch.Qos(jobWindow, 0, false); err != nil {
		return err
	}
	deliveries, err := ch.Consume(jobQueue, "amqp-worker", false, false, false, false, nil)
	if err != nil {
		return err
	}

	for delivery := range deliveries {
		succeeded, err := d.workers.work(&d.workers.amqp, delivery.Body)
		switch {
		case err != nil:
		case succeeded:
			err = delivery.Ack(false)
		default:
			err = delivery.Reject(false)
		}
		if err != nil {
			return err
		}
	}
	return errors.New("the broker has closed the channel")
}

// workOverMQTT acknowledges every job, because MQTT clients seldom have a way to reject one.
func (d *demo) workOverMQTT(ctx context.Context) error {
	source := &pubsub.Source{Name: jobFilter, QoS: 1, Subscribed: func() {}}
	return pubsub.Subscribe(ctx, d.broker.client(pubsub.MQTT, "mqtt-worker"), source, func(m *pubsub.Message) error {
		_, err := d.workers.work(&d.workers.mqtt, m.Payload)
		return err
	})
}

// workOverKafka is a share consumer (KIP-932).
func (d *demo) workOverKafka(ctx context.Context) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(d.broker.addresses[pubsub.Kafka]),
		kgo.ClientID("kafka-worker"),
		kgo.ShareGroup(jobQueue),
		kgo.ConsumeTopics(jobQueue),
		kgo.ShareMaxRecords(jobWindow),
		kgo.ShareMaxRecordsStrict(),
	)
	if err != nil {
		return err
	}
	defer client.Close()

	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}

		for record := range fetches.RecordsAll() {
			succeeded, err := d.workers.work(&d.workers.kafka, record.Value)
			switch {
			case err != nil:
				return err
			case succeeded:
				record.Ack(kgo.AckAccept)
			default:
				record.Ack(kgo.AckReject)
			}
		}
	}
}
