package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	historyTopics     = 10
	historyPartitions = 100 // per topic
	// historySteps is the number of times that the node is measured while its history grows.
	historySteps = 4
)

// longHistory measures what a node costs as its active partitions gain segments. Every partition has
// a run in every segment. The segments are small by default, so that 16 GiB of disk hold
// as many as a terabyte needs.
func longHistory(o *options) error {
	n, err := newNode(o)
	if err != nil {
		return err
	}
	defer n.remove()
	n.AddArgs("--storage-flush-size", fmt.Sprintf("%dKiB", o.segmentKiB))
	if _, err := n.start(); err != nil {
		return err
	}

	report("history: segments", "%d KiB each, 1,000 partitions, load %s", o.segmentKiB, loadAverage())
	for step := 0; step <= historySteps; step++ {
		if err := growHistory(n, o.segments*step/historySteps, o.segmentKiB<<10); err != nil {
			return err
		}
		if err := measureHistory(n); err != nil {
			return err
		}
	}
	return readHistory(n)
}

// segments returns the number of the node's segment files and their size without linked files.
func (n *node) segments() (count int, bytes int64) {
	names, _ := filepath.Glob(filepath.Join(n.Dir, "group-*", "segments", "*.seg")) // the pattern is valid
	for _, name := range names {
		if info, err := os.Stat(name); err == nil {
			bytes += info.Size()
		}
	}
	return len(names), bytes
}

func historyTopicNames() (names []string) {
	for i := range historyTopics {
		names = append(names, fmt.Sprint("history-", i))
	}
	return names
}

// growHistory writes to all partitions until the node has the given number of segments. With none, it
// creates the topics.
func growHistory(n *node, segments, segmentBytes int) error {
	ctx, topics := context.Background(), historyTopicNames()
	c, err := kgo.NewClient(kgo.SeedBrokers(n.Kafka), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer c.Close()
	if segments == 0 {
		created, err := kadm.NewClient(c).CreateTopics(ctx, historyPartitions, -1, nil, topics...)
		return errors.Join(err, created.Error())
	}

	round := make([]*kgo.Record, historyTopics*historyPartitions)
	size := min(segmentBytes/len(round), 8<<10)
	noise := make([]byte, size*len(round))
	_, _ = rand.Read(noise) // never fails

	first, _ := n.segments()
	have, cpu, begin := first, n.CPU(), time.Now()
	for ; have < segments; have, _ = n.segments() {
		for range min(segments-have, 200) * max(segmentBytes/len(noise), 1) {
			for i := range round {
				round[i] = &kgo.Record{Topic: topics[i%historyTopics], Partition: int32(i / historyTopics), Value: noise[i*size:][:size]}
			}
			if err := c.ProduceSync(ctx, round...).FirstErr(); err != nil {
				return err
			}
		}
	}

	added := float64(max(have-first, 1))
	report(fmt.Sprintf("history: writing up to %d segments", have), "%.1f ms and %.1f ms of CPU each, peak RSS %d MiB",
		time.Since(begin).Seconds()*1000/added, (n.CPU()-cpu).Seconds()*1000/added, n.peak()>>20)
	return nil
}

// measureHistory restarts the node after kill -9, and reports its start time and what it costs when idle.
func measureHistory(n *node) error {
	const idle = 5 * time.Second
	n.stop(syscall.SIGKILL)
	took, err := n.start()
	if err != nil {
		return err
	}

	startCPU := n.CPU()
	time.Sleep(idle)
	idleCPU := n.CPU() - startCPU
	heap, err := n.liveHeap()
	if err != nil {
		return err
	}

	count, _ := n.segments()
	report(fmt.Sprintf("history: %d segments", count), "start %.2f s, %.2f s of CPU; heap %d MiB, %d open files, idle CPU %.1f %%",
		took.Seconds(), startCPU.Seconds(), heap>>20, n.files(), 100*idleCPU.Seconds()/idle.Seconds())
	return nil
}

var heapAlloc = regexp.MustCompile(`# HeapAlloc = (\d+)`)

// liveHeap returns the size of the heap after a garbage collection, in bytes.
func (n *node) liveHeap() (int64, error) {
	profile, err := n.api().Try("GET", "/debug/pprof/heap?gc=1&debug=1", nil)
	if err != nil {
		return 0, err
	}
	match := heapAlloc.FindStringSubmatch(profile)
	if match == nil {
		return 0, errors.New("the heap profile has no HeapAlloc")
	}
	return strconv.ParseInt(match[1], 10, 64)
}

// readHistory reads one partition through all segments, and checks that no offset is missing.
func readHistory(n *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	topic := historyTopicNames()[0]
	c, err := kgo.NewClient(kgo.SeedBrokers(n.Kafka), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	if err != nil {
		return err
	}
	defer c.Close()
	ends, err := kadm.NewClient(c).ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}

	begin, end := time.Now(), ends[topic][0].Offset
	for next := int64(0); next < end; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			return fmt.Errorf("at offset %d: %w", next, err)
		}
		for _, r := range fetches.Records() {
			if r.Offset != next {
				return fmt.Errorf("got offset %d, want %d", r.Offset, next)
			}
			next++
		}
	}
	report("history: reading one partition", "%d records in %.2f s, %d open files", end, time.Since(begin).Seconds(), n.files())
	return nil
}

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

// reading returns a JSON document of about 87 bytes, from one of 200 devices.
func reading(i int) (topic string, payload []byte) {
	device := fmt.Sprintf("pump-%03d", i%200)
	return "sensors/" + device + "/state", fmt.Appendf(nil, `{"device":%q,"ts":%d,"temperature":%.1f,"humidity":%d,"status":"ok"}`,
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
		if err := errors.Join(declare(ch, "readings"), ch.QueueBind("readings", "sensors.#", "amq.topic", false, nil), ch.Confirm(false)); err != nil {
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

		if _, err := n.api().Try("POST", "/api/backup", map[string]any{"directory": filepath.Join(n.dir, "backup")}); err != nil { // it flushes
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
