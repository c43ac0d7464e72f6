package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// These scenarios measure what the sessions of some devices cost the other clients. Each runs against
// both brokers. Their sizes follow from -devices.

func withBoth(o *options, run func(f *fleet) error) error {
	each := func(n *node) error { return run(&fleet{options: o, n: n, results: map[string]phaseResult{}}) }
	if err := withNode(o, each); err != nil {
		return err
	}
	return withMosquitto(o, each)
}

// send publishes n messages of one byte from a clean session.
func (f *fleet) send(n int, topic func(i int) string) error {
	c, err := dialMQTT(f.n.MQTT, "backend", true, false)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.publish(n, false, func(i int) (string, []byte) { return topic(i), []byte{1} })
	return err
}

// overlappingFilters lets a device ask for 4,096 filters that all match its own messages, and measures
// how long the next message to another persistent session takes.
func overlappingFilters(o *options) error {
	const levels, messages = 12, 3000
	filters := []string{"own"}
	for range levels {
		var longer []string
		for _, filter := range filters {
			longer = append(longer, filter+"/a", filter+"/+")
		}
		filters = longer
	}
	return withBoth(o, func(f *fleet) error {
		bystander, err := dialMQTT(f.n.MQTT, "bystander", false, true)
		if err != nil {
			return err
		}
		defer bystander.Close()
		granted := 0
		err = cmp.Or(bystander.subscribe("other"), visit(f.n.MQTT, 0, 0, func(c *mqttConn) (err error) {
			granted, err = c.trySubscribe(filters...)
			return err
		}))
		if err != nil {
			return err
		}
		return f.measure("publish", func() error {
			if err := f.send(messages, func(int) string { return filters[0] }); err != nil {
				return err
			}
			begin := time.Now()
			err := cmp.Or(f.send(1, func(int) string { return "other" }), bystander.expect("other", []byte{1}))
			report(f.n.name()+": a bystander waits", "%.3f s; %d of %d filters granted",
				time.Since(begin).Seconds(), granted, len(filters))
			return err
		})
	})
}

// discardedBacklogs ends 200 sessions with a clean start. Each has as many messages as there are devices.
func discardedBacklogs(o *options) error {
	const sessions = 200
	return withBoth(o, func(f *fleet) error {
		err := inParallel(sessions, f.workers, func(i int) error {
			return visit(f.n.MQTT, i, 0, func(c *mqttConn) error { return c.subscribe("all") })
		})
		messages := f.devices
		if f.n.mosquitto { // it takes memory for each message of each session
			messages = min(messages, 10_000)
		}
		if err := cmp.Or(err, f.send(messages, func(int) string { return "all" })); err != nil {
			return err
		}
		time.Sleep(3 * time.Second) // the lists are stored
		return f.measure(fmt.Sprintf("discard %d", messages), func() error {
			return inParallel(sessions, f.workers, func(i int) error {
				c, err := dialMQTT(f.n.MQTT, deviceID(i), true, true)
				if err != nil {
					return err
				}
				return c.disconnect()
			})
		})
	})
}

// unusualFilter returns a filter that has nothing in common with others.
func unusualFilter(random *rand.Rand) string {
	levels := make([]string, 1+random.IntN(6))
	for i := range levels {
		levels[i] = strings.Map(func(rune) rune { return 'a' + random.Int32N(26) }, "......")
		if i > 0 && random.IntN(6) == 0 {
			levels[i] = "+"
		}
	}
	if random.IntN(3) == 0 {
		levels = append(levels, "#")
	}
	return strings.Join(levels, "/")
}

// unwantedTelemetry publishes messages without subscribers, before and after 1,800 unusual filters.
func unwantedTelemetry(o *options) error {
	return withBoth(o, func(f *fleet) error {
		publish := func() error {
			return f.send(10*f.devices, func(i int) string { return "dev/" + strconv.Itoa(i%1000) + "/telemetry" })
		}
		if err := cmp.Or(inParallel(100, f.workers, func(i int) error {
			return createDevice(f.n.MQTT, i)
		}), f.measure("before", publish)); err != nil {
			return err
		}
		random := rand.New(rand.NewPCG(1, 2))
		filters := make([]string, 1800)
		for i := range filters {
			filters[i] = unusualFilter(random)
		}
		lots := slices.Collect(slices.Chunk(filters, 10))
		err := inParallel(len(lots), 4, func(i int) error {
			return visit(f.n.MQTT, 100+i, 0, func(c *mqttConn) error { return c.subscribe(lots[i]...) })
		})
		return cmp.Or(err, f.measure("after", publish))
	})
}

// persistentRate sends QoS 1 messages to a connected persistent session.
func persistentRate(o *options) error {
	return withBoth(o, func(f *fleet) error {
		c, err := dialMQTT(f.n.MQTT, "reader", false, false)
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.subscribe("data", "cfg/#"); err != nil {
			return err
		}
		messages := 10 * f.devices
		return f.measure(fmt.Sprintf("deliver %d", messages), func() error {
			drained := make(chan error, 1)
			go func() { drained <- c.drain(messages) }()
			if err := f.send(messages, func(int) string { return "data" }); err != nil {
				return err
			}
			return <-drained
		})
	})
}
