package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// backlogAcrossFailover fills a queue on three nodes, kills its leader, and drains it.
func backlogAcrossFailover(o *options) error { return withCluster(o, failOverBacklog) }

func failOverBacklog(o *options, nodes []*node) error {
	conn, ch, err := openAMQP(nodes[0])
	if err != nil {
		return err
	}
	if err := errors.Join(declare(ch, "backlog"), conn.Close()); err != nil {
		return err
	}
	rate, err := fill(nodes[0], "backlog", o.messages, 1)
	if err != nil {
		return err
	}
	report("history: filling a queue on three nodes", "%d messages, %.0f/s", o.messages, rate)
	for i, n := range nodes {
		n.phase(fmt.Sprintf("history: node %d, filling", i+1))
	}

	leader, _ := queueState(nodes[0], "backlog")
	if leader == 0 {
		return errors.New("the queue has no leader")
	}
	survivor, begin, messages := nodes[leader%len(nodes)], time.Now(), 0
	nodes[leader-1].stop(syscall.SIGKILL)
	err = await("a new leader", func() bool {
		var next int
		next, messages = queueState(survivor, "backlog")
		return next != 0 && next != leader && messages > 0
	})
	if err != nil {
		return err
	}
	if messages != o.messages {
		return fmt.Errorf("the queue has %d messages after the failover, want %d", messages, o.messages)
	}
	report("history: failover", "%.2f s", time.Since(begin).Seconds())

	if rate, err = drainQueue(survivor, "backlog", o.messages); err != nil {
		return err
	}
	report("history: draining", "%.0f/s", rate)
	for i, n := range nodes {
		if i+1 != leader {
			n.phase(fmt.Sprintf("history: node %d, draining", i+1))
		}
	}
	return nil
}

// queueState returns the number of a queue's leader, from 1, and its depth. Both are 0 after an error.
func queueState(n *node, queue string) (leader, messages int) {
	var state struct {
		Leader   string `json:"leader"`
		Messages int    `json:"messages"`
	}
	body, err := n.api().Try("GET", "/api/queues/%2F/"+queue, nil)
	if err != nil || json.Unmarshal([]byte(body), &state) != nil {
		return 0, 0
	}
	leader, _ = strconv.Atoi(strings.TrimPrefix(state.Leader, "trivium@")) // 0 while there is none
	return leader, state.Messages
}
