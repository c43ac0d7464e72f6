package main

import (
	"errors"
	"fmt"
	"time"
)

// wearInterval is the time between two messages of the wear scenario.
const wearInterval = 100 * time.Millisecond

// wearCase is one way to publish ten messages a second.
type wearCase struct {
	name               string
	messages           bool // false for an idle broker
	retain, subscriber bool
}

// diskWear measures the bytes that ten QoS 0 messages a second make the broker write to its disk.
func diskWear(o *options) (err error) {
	for _, c := range []wearCase{
		{name: "no messages", subscriber: true},
		{name: "retained", messages: true, retain: true},
		{name: "to a persistent session", messages: true, subscriber: true},
		{name: "retained and to a session", messages: true, retain: true, subscriber: true},
	} {
		err = errors.Join(err, withNode(o, func(n *node) error { return c.measure(n, o.wearTime) }))
	}
	return err
}

func (c wearCase) measure(n *node, length time.Duration) error {
	device, err := dialMQTT(n.MQTT, "device", true, true)
	if err != nil {
		return err
	}
	defer device.Close()

	var subscriber *mqttConn
	if c.subscriber {
		if subscriber, err = dialMQTT(n.MQTT, "dashboard", false, true); err != nil {
			return err
		}
		defer subscriber.Close()
		if err := subscriber.subscribe("sensors/#"); err != nil {
			return err
		}
	}

	const warmUp = 5 * time.Second
	if err := c.run(device, subscriber, warmUp); err != nil {
		return err
	}

	before := n.WrittenBytes()
	begin := time.Now()
	if err := c.run(device, subscriber, length); err != nil {
		return err
	}

	perSecond := float64(n.WrittenBytes()-before) / time.Since(begin).Seconds()
	report("wear: "+c.name, "%.1f KiB written a second, %.2f GB a day", perSecond/1024, perSecond*24*3600/1e9)
	return nil
}

// run publishes to 20 topics in turn. subscriber, which may be nil, must receive each message.
func (c wearCase) run(device, subscriber *mqttConn, length time.Duration) error {
	first := byte(0x30)
	if c.retain {
		first |= 1
	}

	tick := time.NewTicker(wearInterval)
	defer tick.Stop()
	for i := range int(length / wearInterval) {
		<-tick.C
		if !c.messages {
			continue
		}

		topic, payload := reading(i % 20)
		body := append(str(nil, topic), payload...)
		if _, err := device.Write(packet(nil, first, body)); err != nil {
			return err
		}
		if subscriber == nil {
			continue
		}

		if err := subscriber.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			return err
		}
		kind, got, err := subscriber.read()
		if err != nil {
			return err
		}
		if kind != 0x30 || string(got) != string(body) {
			return fmt.Errorf("got packet %x %q, want a QoS 0 publish to %s", kind, got, topic)
		}
	}
	return nil
}
