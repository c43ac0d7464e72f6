package main

import (
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"path/filepath"

	amqp "github.com/rabbitmq/amqp091-go"
)

// reading returns a JSON document of about 87 bytes, from one of 200 devices.
func reading(i int) (topic string, payload []byte) {
	device := fmt.Sprintf("pump-%03d", i%200)
	return "sensors/" + device + "/state", fmt.Appendf(nil,
		`{"device":%q,"ts":%d,"temperature":%.1f,"humidity":%d,"status":"ok"}`,
		device, 1798400000000+50*int64(i), 21+2*mathrand.NormFloat64(), 40+mathrand.IntN(21))
}

// singleReadings measures the disk space of small messages that are published one at a time, each
// after the confirm of the one before.
func singleReadings(o *options) error {
	return errors.Join(measureReadings(o, "MQTT"), measureReadings(o, "AMQP"))
}

func measureReadings(o *options, protocol string) error {
	const count = 10_000
	return withNode(o, func(n *node) error {
		conn, ch, err := openAMQP(n)
		if err != nil {
			return err
		}
		defer conn.Close()
		if err := errors.Join(declare(ch, "readings"),
			ch.QueueBind("readings", "sensors.#", "amq.topic", false, nil), ch.Confirm(false)); err != nil {
			return err
		}
		device, err := dialMQTT(n.MQTT, "device", true, false)
		if err != nil {
			return err
		}
		defer device.Close()

		for i := 0; i < count && err == nil; i++ {
			if protocol == "MQTT" {
				_, err = device.publish(1, false, func(int) (string, []byte) { return reading(i) })
			} else {
				err = publishReading(ch, i)
			}
		}
		if err != nil {
			return err
		}

		if _, err := n.api().Try("POST", "/api/backup", map[string]any{"directory": filepath.Join(n.dir, "backup")}); err != nil {
			// it flushes
			return err
		}
		_, bytes := n.segments()
		report("history: single readings over "+protocol, "%.1f bytes each in segments", float64(bytes)/count)
		return nil
	})
}

func publishReading(ch *amqp.Channel, i int) error {
	_, payload := reading(i)
	confirm, err := ch.PublishWithDeferredConfirm("amq.topic", fmt.Sprintf("sensors.pump-%03d.state", i%200), false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, ContentType: "application/json", Body: payload})
	if err == nil && !confirm.Wait() {
		return errors.New("a reading was not confirmed")
	}
	return err
}
