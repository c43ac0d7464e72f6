package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/storage/segment"
)

const (
	historyTopics     = 10
	historyPartitions = 100 // per topic

	// Segments of the smallest size, in bytes, stand for those of the full size.
	smallSegment = 1 << 20
	// largeRecord is the most bytes of a record. The broker links such batches instead of copying them.
	largeRecord = segment.LargeBatch
	// openFiles is the limit that the nodes of a history run under.
	openFiles = 1024
)

// history is a node with 1,000 active partitions, each of which has a run in every segment.
type history struct {
	*node
	segmentBytes int
}

// newHistory starts a node with one data group and creates the topics. The caller removes it.
func newHistory(o *options, segmentBytes int) (*history, error) {
	n, err := newHistoryNode(o, 1, segmentBytes)
	if err != nil {
		return nil, err
	}
	h := &history{n, segmentBytes}
	if _, err = n.start(); err == nil {
		err = h.createTopics()
	}
	if err != nil {
		n.remove()
		return nil, err
	}
	return h, nil
}

// newHistoryNode returns a node that others can join.
func newHistoryNode(o *options, id, segmentBytes int) (*node, error) {
	peers, err := ports.Reserve()
	if err != nil {
		return nil, err
	}
	n, err := newNode(o)
	if err != nil {
		return nil, err
	}

	n.peers = peers
	n.Argv = append([]string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, openFiles)}, n.Argv...)
	n.AddArgs("--node-id", strconv.Itoa(id), "--cluster", peers, "--cluster-data-groups", "1",
		"--storage-flush-size", fmt.Sprintf("%dKiB", segmentBytes>>10))
	return n, nil
}

// measureFlushes reports the cost of publishing and flushing some more segments.
func (h *history) measureFlushes(segments int) error {
	before, _ := h.segments()
	cpu, begin := h.CPU(), time.Now()
	if err := h.grow(before + segments); err != nil {
		return err
	}

	after, _ := h.segments()
	each := func(d time.Duration) float64 { return 1000 * d.Seconds() / float64(after-before) }
	report("history: writing and flushing one more", "%.1f ms, %.1f ms of CPU, peak RSS %d MiB, load %s",
		each(time.Since(begin)), each(h.CPU()-cpu), h.peak()>>20, loadAverage())
	return nil
}

// segments returns the number of the node's segment files and their size with linked files.
func (n *node) segments() (count int, bytes int64) {
	names, _ := filepath.Glob(filepath.Join(n.Dir, "group-*", "segments", "*.seg*")) // the pattern is valid
	var previous []os.FileInfo                                                       // adjacent segments may link to the same file
	for _, name := range names {
		if filepath.Ext(name) == ".seg" {
			count++
		}
		info, err := os.Stat(name)
		if err != nil || slices.ContainsFunc(previous, func(other os.FileInfo) bool { return os.SameFile(info, other) }) {
			continue
		}
		bytes += info.Size()
		previous = append(previous[max(len(previous)-2*segment.MaxLinks, 0):], info)
	}
	return count, bytes
}

func historyTopicNames() (names []string) {
	for i := range historyTopics {
		names = append(names, fmt.Sprint("history-", i))
	}
	return names
}

// historyProducer returns a client that writes to the partitions that its records name.
func historyProducer(n *node) (*kgo.Client, error) {
	return kgo.NewClient(kgo.SeedBrokers(n.Kafka), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(kgo.NoCompression()))
}

func (h *history) createTopics() error {
	c, err := historyProducer(h.node)
	if err != nil {
		return err
	}
	defer c.Close()
	created, err := kadm.NewClient(c).CreateTopics(context.Background(), historyPartitions, -1, nil, historyTopicNames()...)
	return errors.Join(err, created.Error())
}

// grow writes to all partitions until the node has the given number of segments.
func (h *history) grow(segments int) error {
	c, err := historyProducer(h.node)
	if err != nil {
		return err
	}
	defer c.Close()

	topics := historyTopicNames()
	round := make([]*kgo.Record, historyTopics*historyPartitions)
	size := min(h.segmentBytes/len(round), largeRecord)
	payloads := make([]byte, size*len(round))
	_, _ = rand.Read(payloads) // never fails

	for have, _ := h.segments(); have < segments; have, _ = h.segments() {
		for range min((segments-have+1)/2, 200) * (h.segmentBytes / len(payloads)) {
			shift := mathrand.IntN(len(round)) // a partition that got the same bytes again would compress
			for i := range round {
				round[i] = &kgo.Record{
					Topic:     topics[i%historyTopics],
					Partition: int32(i / historyTopics),
					Value:     payloads[(i+shift)%len(round)*size:][:size],
				}
			}
			if err := c.ProduceSync(context.Background(), round...).FirstErr(); err != nil {
				return err
			}
		}
	}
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
	c, err := kgo.NewClient(kgo.SeedBrokers(n.Kafka),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	if err != nil {
		return err
	}
	defer c.Close()
	ends, err := kadm.NewClient(c).ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}

	begin, cpu, end := time.Now(), n.CPU(), ends[topic][0].Offset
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
	heap, err := n.liveHeap()
	report("history: reading one partition", "%d records in %.2f s, %.2f s of CPU; heap %d MiB, %d open files",
		end, time.Since(begin).Seconds(), (n.CPU() - cpu).Seconds(), heap>>20, n.files())
	return err
}
