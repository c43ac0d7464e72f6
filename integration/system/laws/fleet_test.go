package laws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The steps of a plan send a few messages at a time, so they seldom fill a window or a buffer. A fleet does the opposite.
// Its installation is simple and never changes, and its clients send hundreds of messages through small limits at once.
//
// Devices publish over MQTT. The receivers are MQTT subscribers, and consumers of the other protocols that have a queue
// each. In a cluster, each leader is moved away and back meanwhile. Nothing fails, so the laws are simple: every receiver
// gets each message with QoS 1 or 2, unchanged and in order, and no client gets an error. Before that, a backend sends
// commands to single devices; see fleet_commands_test.go.

// The MQTT topics of a fleet.
const (
	readingTopics = "fleet/reading/" // one for each device
	stateTopics   = "fleet/state/"   // each has a retained message
)

// A fleet is what a seed has drawn for such a run.
type fleet struct {
	seed      uint64
	nodes     int
	limits    limits
	options   []string // flags that turn features on
	retainer  device   // publishes before any receiver connects
	devices   []device
	receivers []receiver
	binary    string // of the nodes; empty selects the default

	backend    device // sends the commands
	addressees []addressee
}

func drawFleet(seed uint64) fleet {
	random := rand.New(rand.NewPCG(seed, fleetStream))
	f := fleet{seed: seed, nodes: nodesOf(seed), limits: drawLimits(random, slices.Concat(flowLimits, refusingLimits))}
	for _, option := range []string{"--mqtt-queue-qos0", "--mqtt-allow-duplicate-messages", "--mqtt-close-on-denial"} {
		if random.IntN(3) == 0 {
			f.options = append(f.options, option)
		}
	}

	states := oneOf(random, 1, 30, 200)
	f.retainer = drawRetainer(random, states)
	for i := range 3 {
		f.devices = append(f.devices, drawDevice(random, fmt.Sprint("device", i), states, f.limits))
	}

	protocols := []protocol{mqtt3, mqtt3, mqtt3, mqtt3, mqtt5, mqtt5, mqtt5, mqtt5, amqp091, amqp10, kafka}
	for i, p := range protocols {
		f.receivers = append(f.receivers, drawReceiver(random, fmt.Sprint("receiver", i), p, f.limits))
	}

	f.backend, f.addressees = drawCommands(random)
	return f
}

func (f fleet) String() string {
	lines := []string{fmt.Sprintf("%d node(s) with %s", f.nodes, strings.Join(append(f.limits.args(), f.options...), " "))}
	for _, d := range f.publishers() {
		lines = append(lines, d.String())
	}
	for _, r := range f.receivers {
		lines = append(lines, fmt.Sprintf("%+v", r))
	}
	lines = append(lines, f.backend.String())
	for _, a := range f.addressees {
		lines = append(lines, a.String())
	}
	return strings.Join(lines, "\n")
}

func (f fleet) publishers() []device { return append([]device{f.retainer}, f.devices...) }

// A fleetRun runs a fleet on one broker.
type fleetRun struct {
	fleet
	ctx      context.Context // ends at the first error
	cancel   context.CancelFunc
	network  *network
	cluster  *harness.Cluster
	readings map[string]reading // by ID

	subscribed        sync.WaitGroup // the receivers that have not subscribed yet
	publishing        chan struct{}  // closed when the devices begin
	unfinishedDevices atomic.Int64   // the move of the leaders counts as one, so that paused receivers have a backlog during it
	handled           atomic.Int64   // messages that a device has sent, or that were new to a receiver
}

// run returns the first violation, or nil. A crash of a node also fails t.
func (f fleet) run(t *testing.T) *violation {
	r := &fleetRun{fleet: f, network: newNetwork(t, f.seed, f.limits), readings: map[string]reading{}, publishing: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(r.network.context(t.Context()))
	defer r.cancel()

	for _, d := range f.publishers() {
		for _, m := range d.readings {
			r.readings[m.id()] = m
		}
	}

	r.cluster = r.network.startCluster(t, f.nodes, f.binary, f.options)
	_, channel := r.at(0).DialAMQP(t)
	for _, receiver := range f.receivers {
		if receiver.source == byQueue {
			harness.Declare(t, channel, receiver.name, "fleet.reading.*")
		}
	}

	if err := r.sendCommands(); err != nil {
		r.check(f.backend.name, err)
		return r.network.violation.Load()
	}

	r.check(f.retainer.name, f.retainer.publish(r))
	r.runClients()
	return r.network.violation.Load()
}

func (r *fleetRun) runClients() {
	var clients sync.WaitGroup
	for _, receiver := range r.receivers {
		r.subscribed.Add(1)
		clients.Go(func() { r.check(receiver.name, receiver.receive(r)) })
	}

	r.subscribed.Wait()
	r.unfinishedDevices.Store(int64(len(r.devices)) + 1)
	close(r.publishing)
	clients.Go(func() {
		defer r.unfinishedDevices.Add(-1)
		if r.nodes > 1 {
			r.check("the operator", moveLeadersAwayAndBack(r.cluster, r.cluster.Nodes[0]))
		}
	})
	for _, d := range r.devices {
		clients.Go(func() {
			defer r.unfinishedDevices.Add(-1)
			r.check(d.name, d.publish(r))
		})
	}
	clients.Wait()
}

// check ends the run if a client has failed.
func (r *fleetRun) check(client string, err error) {
	if err == nil {
		return
	}

	found, _ := errors.AsType[*violation](err)
	found = cmp.Or(found, broken(progress, "a client gets an error", "%v", err))
	_ = r.network.report(broken(found.law, found.kind, "%s: %s", client, found.detail))
	r.cancel()
}

func (r *fleetRun) at(node int) harness.Addresses { return r.cluster.Nodes[node%r.nodes].Addresses }

func (r *fleetRun) newSockets(p profile) *sockets {
	s := newSockets(r.ctx)
	s.profile = p
	return s
}

// stallDetector returns a function that reports whether no client has got anything done for as long as a law may be false.
func (r *fleetRun) stallDetector() func() bool {
	handled, changed := r.handled.Load(), time.Now()
	return func() bool {
		if now := r.handled.Load(); now != handled {
			handled, changed = now, time.Now()
		}
		return time.Since(changed) > *patience
	}
}

// testFleet runs the fleet of a seed, and reports whether the laws hold.
func testFleet(t *testing.T, seed uint64) bool {
	return t.Run("fleet", func(t *testing.T) {
		f := drawFleet(seed)
		if found := f.run(t); found != nil {
			t.Errorf("%v\nTEST_SEED=%d repeats this fleet:\n\n%v", found, seed, f)
		}
	})
}
