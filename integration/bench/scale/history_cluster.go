package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/harness/s3server"
)

// historyCluster is the three replicas of a history, in the order of their IDs.
type historyCluster []*node

// withFollowers adds two nodes, and calls run once they have the history. They are removed after it.
func (h *history) withFollowers(o *options, run func(historyCluster) error) error {
	c, begin := historyCluster{h.node}, time.Now()
	for id := 2; id <= 3; id++ {
		n, err := newHistoryNode(o, id, h.segmentBytes)
		if err != nil {
			return err
		}
		defer n.remove()

		n.AddArgs("--join", h.peers)
		if _, err := n.start(); err != nil {
			return err
		}
		c = append(c, n)
	}

	if _, err := c.awaitLeader(); err != nil {
		return err
	}
	report("history: two new replicas", "%.1f s; the second used %.1f s of CPU, peak RSS %d MiB", time.Since(begin).Seconds(), c[2].CPU().Seconds(), c[2].peak()>>20)
	return run(c)
}

// awaitLeader waits until each node is a voter with all segments, and returns the index of the data
// group's leader.
func (c historyCluster) awaitLeader() (leader int, err error) {
	err = await("three complete replicas", func() bool {
		var status harness.Status
		body, err := c[0].api().Try("GET", "/api/cluster", nil)
		if err != nil || json.Unmarshal([]byte(body), &status) != nil {
			return false
		}

		complete := 0
		leader = -1
		for _, n := range status.Nodes {
			for _, r := range n.Replicas {
				if r.Group == harness.HomeGroup && r.Votes && r.FullyReplicated {
					complete++
				}
			}
		}
		for _, g := range status.Groups {
			atRest := g.Ready && len(g.Voters) == len(c) && len(g.Replicas) > 0 && g.Leader == g.Replicas[0]
			if id, err := strconv.Atoi(g.Leader); err == nil && g.Group == harness.HomeGroup && atRest {
				leader = id - 1
			}
		}
		return complete == len(c) && leader >= 0
	})
	return leader, err
}

// measureFailovers kills the leader three times. It reports how long a publish then takes, and the
// restart of that node.
func (c historyCluster) measureFailovers(title string) error {
	var failovers, starts, startCPU []float64
	var heap int64
	var files int
	for range 3 {
		leader, err := c.awaitLeader()
		if err != nil {
			return err
		}
		took, err := failOver(c[leader], c[(leader+1)%len(c)])
		if err != nil {
			return err
		}
		failovers = append(failovers, took.Seconds())

		if took, err = c[leader].start(); err != nil {
			return err
		}
		starts = append(starts, took.Seconds())
		startCPU = append(startCPU, c[leader].CPU().Seconds())
	}

	for _, n := range c {
		live, err := n.liveHeap()
		if err != nil {
			return err
		}
		heap, files = max(heap, live), max(files, n.files())
	}
	report("history: three nodes, "+title, "failover %.2f s; start %.2f s, %.2f s of CPU; heap %d MiB, %d open files, load %s",
		failovers, starts, startCPU, heap>>20, files, loadAverage())
	return nil
}

// failOver kills a leader, and returns the time until another node has confirmed a publish to the history.
func failOver(leader, survivor *node) (time.Duration, error) {
	conn, ch, err := openAMQP(survivor)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := ch.Confirm(false); err != nil {
		return 0, err
	}

	begin := time.Now()
	leader.stop(syscall.SIGKILL)
	confirm, err := ch.PublishWithDeferredConfirm("", historyTopicNames()[1], false, false, amqp.Publishing{DeliveryMode: amqp.Persistent})
	if err == nil && !confirm.Wait() {
		err = errors.New("the publish during the failover was not confirmed")
	}
	return time.Since(begin), err
}

// measureTiered moves the history to an object store, and measures failovers and a replay.
func (c historyCluster) measureTiered(o *options) error {
	dir, err := os.MkdirTemp(o.dir, "trivium-scale-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s3, err := s3server.Launch(dir)
	if err != nil {
		return err
	}
	defer s3.Stop()

	begin := time.Now()
	err = inParallel(len(c), len(c), func(i int) error {
		c[i].stop(syscall.SIGTERM)
		c[i].AddArgs(append(s3.Args(), "--tiered-storage-enabled", "--tiered-storage-local-retention", "0s")...)
		_, err := c[i].start()
		return err
	})
	if err != nil {
		return err
	}
	if err := c.awaitEviction(); err != nil {
		return err
	}
	report("history: moving it to the object store", "%.0f s; the first node used %.0f s of CPU, peak RSS %d MiB", time.Since(begin).Seconds(), c[0].CPU().Seconds(), c[0].peak()>>20)

	if err := c.measureFailovers("tiered"); err != nil {
		return err
	}
	leader, err := c.awaitLeader()
	if err != nil {
		return err
	}
	return readHistory(c[leader])
}

// awaitEviction waits until no node has a local segment, for as long as their number falls.
func (c historyCluster) awaitEviction() error {
	local := func() (sum int) {
		time.Sleep(5 * time.Second) // listing the files is slow
		for _, n := range c {
			count, _ := n.segments()
			sum += count
		}
		return sum
	}

	for left := local(); left > 0; {
		before := left
		err := await(fmt.Sprintf("the eviction of %d segments", left), func() bool {
			left = local()
			return left < before
		})
		if err != nil {
			return err
		}
	}
	return nil
}
