package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// withCluster runs a scenario on three new nodes, which are removed after it.
func withCluster(o *options, run func(*options, []*node) error) error {
	nodes := make([]*node, 3)
	seeds := make([]string, len(nodes))
	for i := range nodes {
		n, err := newNode(o)
		if err != nil {
			return err
		}
		defer n.remove()
		nodes[i] = n
		if seeds[i], err = ports.Reserve(); err != nil {
			return err
		}
	}
	err := inParallel(len(nodes), len(nodes), func(i int) error {
		n := nodes[i]
		n.AddArgs("--node-id", strconv.Itoa(i+1), "--cluster", seeds[i], "--join", strings.Join(seeds, ","))
		_, err := n.start()
		return err
	})
	if err != nil {
		return err
	}
	return run(o, nodes)
}

// sessionsPerLeader creates devices through each of three nodes, and reports how many each leads.
func sessionsPerLeader(o *options) error { return withCluster(o, countLedSessions) }

func countLedSessions(o *options, nodes []*node) error {
	for _, n := range nodes {
		err := await("each node to lead one data group", func() bool {
			led, _ := n.metric("trivium_data_groups_led") // 0 after an error
			return led == 1
		})
		if err != nil {
			return err
		}
	}
	count := min(o.devices, 10_000)
	begin := time.Now()
	if err := inParallel(count, o.workers, func(i int) error { return createDevice(nodes[i%len(nodes)].MQTT, i) }); err != nil {
		return err
	}
	report("three nodes: create", "%d sessions, %.0f/s", count, float64(count)/time.Since(begin).Seconds())
	for i, n := range nodes {
		led, err := n.metric("trivium_mqtt_sessions")
		if err != nil {
			return err
		}
		report(fmt.Sprintf("three nodes: node %d leads", i+1), "%.0f sessions, %.1f %%", led, 100*led/float64(count))
	}
	return nil
}
