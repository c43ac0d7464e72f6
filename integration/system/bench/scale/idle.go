package main

import (
	"errors"
	"fmt"
	"time"
)

// idleConnections measures the memory of idle MQTT connections, and then what a clean or
// persistent subscription adds to each.
func idleConnections(o *options) error {
	for _, clean := range []bool{true, false} {
		run := func(n *node) error { return idleOn(n, o.idle, clean) }
		if err := errors.Join(withNode(o, run), withMosquitto(o, run)); err != nil {
			return err
		}
	}
	return nil
}

func idleOn(n *node, count int, clean bool) error {
	kind := n.name() + ", idle, persistent: "
	if clean {
		kind = n.name() + ", idle, clean: "
	}
	before := n.rss()
	measure := func(what string) {
		time.Sleep(6 * time.Second) // connections release their buffers and the heap is trimmed
		rss := n.rss()
		report(kind+what, "RSS %d MiB, %.1f KiB per connection", rss>>20, float64(rss-before)/1024/float64(count))
	}
	conns := make([]*mqttConn, 0, count)
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	for i := range count {
		c, err := dialMQTT(n.MQTT, fmt.Sprintf("idle-%05d", i), clean, true)
		if err != nil {
			return fmt.Errorf("connection %d: %w", i, err)
		}
		conns = append(conns, c)
	}
	measure("connected")
	for i, c := range conns {
		if err := c.subscribe(fmt.Sprintf("idle/%d/+", i)); err != nil {
			return err
		}
	}
	measure("subscribed")
	cpu := n.CPU()
	time.Sleep(5 * time.Second)
	report(kind+"CPU in 5 s", "%d ms", (n.CPU() - cpu).Milliseconds())
	return nil
}
