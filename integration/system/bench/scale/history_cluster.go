package main

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore/s3"
	"github.com/trivium-mq/trivium/storage/tier"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// historyCluster is the three replicas of a history, in the order of their IDs.
type historyCluster []*node

// longHistory measures what as many segments cost as a terabyte has, on disk and in an object store. The
// segments are small, and all but the samples are written directly.
func longHistory(o *options) error {
	report("history", "%d small segments that are written directly, 1,000 partitions, at most %d open files",
		o.segments, openFiles)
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
	if err := h.startProfile(title + "-idle")(); err != nil {
		return err
	}
	profiled := h.startProfile(title + "-flushes")
	return errors.Join(h.measureFlushes(40), profiled())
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
	var failovers, starts, startCPU, startWaits []float64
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
		startWaits = append(startWaits, c[leader].runQueueTime().Seconds())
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
	report("history: three nodes, "+title,
		"failover %.2f s; start %.2f s, %.2f s of CPU, %.2f s without a core; heap %d MiB, %d open files, idle CPU %.1f %%, load %s",
		failovers, starts, startCPU, startWaits, heap>>20, files, 100*idleCPU.Seconds()/idle.Seconds(), loadAverage())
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
	confirm, err := ch.PublishWithDeferredConfirm("", historyTopicNames()[1], false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent})
	if err == nil && !confirm.Wait() {
		err = errors.New("the publish during the failover was not confirmed")
	}
	return time.Since(begin), err
}

// measureTiered uploads and evicts the segments directly.
func (c historyCluster) measureTiered(o *options) error {
	dir, err := os.MkdirTemp(o.dir, "trivium-scale-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	server, err := s3server.Launch(dir)
	if err != nil {
		return err
	}
	defer server.Stop()

	store, err := s3.New(s3.Config{Bucket: s3server.Bucket, Endpoint: server.Endpoint})
	if err != nil {
		return err
	}
	identity, err := datadir.LoadIdentity(vfs.OS(), c[0].Dir, "1", false)
	if err != nil {
		return err
	}
	bucket := tier.NewBucket(tier.Config{Store: store, Cluster: identity.Cluster})
	defer bucket.Close()
	key := bucket.NewManager(harness.HomeGroup, nil).Key

	for _, n := range c {
		n.AddArgs(append(server.Args(), "--tiered-storage-enabled")...)
	}
	if err := c.edit(func(dir string, m *log.Manifest) error { return evictSegments(dir, m, store, key) }); err != nil {
		return err
	}
	return c.measure("tiered")
}
