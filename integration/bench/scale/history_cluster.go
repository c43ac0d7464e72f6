package main

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/storage/log"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/harness/s3server"
)

// historyCluster is the three replicas of a history, in the order of their IDs.
type historyCluster []*node

// longHistory measures what as many segments cost as a terabyte has, on disk and in an object store. The
// segments are small, and all but the samples are written directly.
func longHistory(o *options) error {
	report("history", "%d small segments that are written directly, 1,000 partitions, at most %d open files", o.segments, openFiles)
	h, err := newHistory(o, smallSegment)
	if err != nil {
		return err
	}
	defer h.remove()

	c := historyCluster{h.node}
	for id := 2; id <= 3; id++ {
		n, err := newHistoryNode(o, id, smallSegment)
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
	if err := c.measure("empty"); err != nil {
		return err
	}

	if err := c.edit(func(dir string, m *log.Manifest) error { return writeSegments(dir, m, o.segments) }); err != nil {
		return err
	}
	if err := c.measure("local"); err != nil {
		return err
	}
	leader, err := c.awaitLeader()
	if err != nil {
		return err
	}
	return errors.Join(readHistory(c[leader]), c.measureTiered(o))
}

// measure reports the cost of failovers, restarts and flushes.
func (c historyCluster) measure(title string) error {
	if err := c.measureFailovers(title); err != nil {
		return err
	}
	leader, err := c.awaitLeader()
	if err != nil {
		return err
	}
	h := history{c[leader], smallSegment}
	return h.measureFlushes(40)
}

// edit stops the nodes, gives all of them the first one's segments after a change, and starts them.
func (c historyCluster) edit(change func(dir string, m *log.Manifest) error) error {
	var dirs []string
	for _, n := range slices.Backward(c) {
		n.stop(syscall.SIGTERM)
		dirs = slices.Insert(dirs, 0, n.Dir)
	}
	if err := editReplicas(dirs, change); err != nil {
		return err
	}

	return inParallel(len(c), len(c), func(i int) error {
		_, err := c[i].start()
		return err
	})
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

	const idle = 5 * time.Second
	leader, err := c.awaitLeader()
	if err != nil {
		return err
	}
	before := c[leader].CPU()
	time.Sleep(idle)
	idleCPU := c[leader].CPU() - before

	for _, n := range c {
		live, err := n.liveHeap()
		if err != nil {
			return err
		}
		heap, files = max(heap, live), max(files, n.files())
	}
	report("history: three nodes, "+title, "failover %.2f s; start %.2f s, %.2f s of CPU; heap %d MiB, %d open files, idle CPU %.1f %%, load %s",
		failovers, starts, startCPU, heap>>20, files, 100*idleCPU.Seconds()/idle.Seconds(), loadAverage())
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

// measureTiered evicts the segments directly. The bucket stays empty, because nothing reads them.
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

	for _, n := range c {
		n.AddArgs(append(s3.Args(), "--tiered-storage-enabled")...)
	}
	if err := c.edit(evictSegments); err != nil {
		return err
	}
	return c.measure("tiered")
}
