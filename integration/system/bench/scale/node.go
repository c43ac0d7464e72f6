package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// node is a broker process and its data directory.
type node struct {
	*harness.Broker
	options   *options
	dir       string // holds the data and the log
	peers     string // address of the cluster listener, if others join this node
	mosquitto bool
}

func newNode(o *options) (*node, error) {
	return newNodeOf(o, func(dir string) (*harness.Broker, error) {
		return harness.NewBroker(o.bin, filepath.Join(dir, "data"))
	})
}

// newNodeOf returns a node with the broker that create returns for its directory.
func newNodeOf(o *options, create func(dir string) (*harness.Broker, error)) (*node, error) {
	dir, err := os.MkdirTemp(o.dir, "trivium-scale-")
	if err != nil {
		return nil, err
	}
	b, err := create(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	b.Logs = filepath.Join(dir, "log")
	b.StartTimeout = 10 * time.Minute
	return &node{Broker: b, options: o, dir: dir}, nil
}

func (n *node) name() string {
	if n.mosquitto {
		return "mosquitto"
	}
	return "trivium"
}

// record reports one run to `make bench`.
func (n *node) record(row string, figures results.Figures) error {
	if n.mosquitto {
		return results.Record(row, results.Mosquitto, figures)
	}
	return results.Record(row, results.Trivium, figures)
}

// start starts the process and returns the time until it is ready.
func (n *node) start() (time.Duration, error) {
	begin := time.Now()
	err := n.Start()
	return time.Since(begin), err
}

// stop signals the process and waits for it to exit.
func (n *node) stop(sig syscall.Signal) {
	_ = n.Signal(sig)
	<-n.Ended()
}

// remove kills the process and removes its directory, unless the options keep it.
func (n *node) remove() {
	n.Kill()
	if n.options.keep {
		report("kept "+n.dir, "%q", n.Argv)
		return
	}
	_ = os.RemoveAll(n.dir)
}

// restarts measures the startup time after kill -9 and after a clean shutdown.
func (n *node) restarts(what string) error {
	n.stop(syscall.SIGKILL)
	took, err := n.start()
	if err != nil {
		return err
	}
	report(what+": start after kill -9", "%.2f s, %.2f s of CPU, RSS %d MiB", took.Seconds(), n.CPU().Seconds(), n.rss()>>20)
	n.stop(syscall.SIGTERM)
	if took, err = n.start(); err != nil {
		return err
	}
	report(what+": start after a clean stop", "%.2f s, %.2f s of CPU, RSS %d MiB", took.Seconds(), n.CPU().Seconds(), n.rss()>>20)
	return nil
}

// rss returns the resident memory of the process, in bytes.
func (n *node) rss() int64 {
	now, _, _ := n.Memory()
	return now
}

// files counts the open files of the process.
func (n *node) files() int {
	list, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
	return len(list)
}

// runQueueTime returns how long the threads of the process have waited for a core, together.
func (n *node) runQueueTime() (total time.Duration) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", n.PID())) // the pattern is valid
	for _, file := range files {
		var ran, waited time.Duration
		text, _ := os.ReadFile(file) // empty if the thread has ended
		_, _ = fmt.Sscan(string(text), &ran, &waited)
		total += waited
	}
	return total
}

// peak returns the peak resident memory since the last call, or since the start.
func (n *node) peak() int64 {
	_, peak, _ := n.Memory()
	n.ResetPeak()
	return peak
}

// phase reports the result of peak.
func (n *node) phase(what string) {
	report(what, "peak RSS %d MiB, %.1f s of CPU since the start", n.peak()>>20, n.CPU().Seconds())
}

// loadAverage returns the machine's load average over the last minute.
func loadAverage() string {
	raw, _ := os.ReadFile("/proc/loadavg")
	load, _, _ := strings.Cut(string(raw), " ")
	return load
}

// withNode runs a scenario on a new node, which is removed after it.
func withNode(o *options, run func(*node) error) error {
	n, err := newNode(o)
	if err != nil {
		return err
	}
	defer n.remove()
	if _, err := n.start(); err != nil {
		return err
	}
	return run(n)
}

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
