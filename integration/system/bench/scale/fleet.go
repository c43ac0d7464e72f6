package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// fleetPhases lists the phases in run order. The first always runs.
const fleetPhases = "create,queue,idle,restart,reconnect,expire"

// fleet is a run of the phases of a device fleet against one broker. Device N has a persistent
// session with the filters dev/N/cmd and dev/N/cfg/#.
type fleet struct {
	*options
	n       *node
	backend bool // run startBackend during each phase
	results map[string]phaseResult
}

// phaseResult is what a broker used in a phase.
type phaseResult struct {
	took, cpu time.Duration
	rss, peak int64
}

// fleetBesideMosquitto measures both brokers without other load, and compares them.
func fleetBesideMosquitto(o *options) error {
	ours := &fleet{options: o}
	theirs := &fleet{options: o}
	if err := withNode(o, ours.run); err != nil {
		return err
	}
	if err := withMosquitto(o, theirs.run); err != nil {
		return err
	}
	for phase := range strings.SplitSeq(fleetPhases, ",") {
		a, b := ours.results[phase], theirs.results[phase]
		if a.rss == 0 || b.rss == 0 {
			continue
		}
		text := fmt.Sprintf("RSS %.2f, peak RSS %.2f", float64(a.rss)/float64(b.rss), float64(a.peak)/float64(b.peak))
		if b.cpu >= 100*time.Millisecond { // the kernel counts in steps of 10 ms
			text += fmt.Sprintf(", CPU %.1f", a.cpu.Seconds()/b.cpu.Seconds())
		}
		report("trivium / mosquitto: "+phase, "%s", text)
	}
	return nil
}

// fleetBesideBackend measures what the fleet does to other clients. The broker's CPU time includes
// their requests.
func fleetBesideBackend(o *options) error {
	return withNode(o, (&fleet{options: o, backend: true}).run)
}

func (f *fleet) selected(phase string) bool {
	return slices.Contains(strings.Split(f.phases, ","), phase)
}

func (f *fleet) run(n *node) error {
	f.n = n
	f.results = map[string]phaseResult{}
	for _, phase := range []struct {
		name string
		run  func() error
	}{
		{"create", func() error { return f.measure("create", f.create) }},
		{"queue", func() error { return f.measure("queue", f.queue) }},
		{"idle", f.idle},
		{"restart", f.restart},
		{"reconnect", func() error { return f.measure("reconnect", f.reconnect) }},
		{"expire", f.expire},
	} {
		if phase.name != "create" && !f.selected(phase.name) {
			continue
		}
		if err := phase.run(); err != nil {
			return fmt.Errorf("%s: %s: %w", n.name(), phase.name, err)
		}

		r := f.results[phase.name]
		figures := results.Figures{
			results.Elapsed:    r.took.Seconds(),
			results.CPUTime:    r.cpu.Seconds(),
			results.PeakMemory: float64(r.peak >> 20),
		}
		if err := n.record(phase.name, figures); err != nil {
			return err
		}
	}
	return nil
}

// measure runs a phase and reports its cost.
func (f *fleet) measure(phase string, run func() error) error {
	profiled := f.n.startProfile(phase)
	stopBackend := func() []*probe { return nil }
	if f.backend {
		stopBackend = startBackend(f.n)
	}
	f.n.peak()
	begin := time.Now()
	cpu := f.n.CPU()
	err := run()
	f.record(phase, time.Since(begin), f.n.CPU()-cpu)
	for _, p := range stopBackend() {
		p.report()
	}
	return cmp.Or(err, profiled())
}

func (f *fleet) record(phase string, took, cpu time.Duration) {
	r := phaseResult{took: took, cpu: cpu, rss: f.n.rss(), peak: f.n.peak()}
	f.results[phase] = r
	report(f.n.name()+": "+phase,
		"%.1f s, CPU %.2f s (%.1f %% of a core), RSS %d MiB (%d anonymous), peak %d MiB, load average %s",
		took.Seconds(), cpu.Seconds(), 100*cpu.Seconds()/took.Seconds(),
		r.rss>>20, f.n.AnonymousMemory()>>20, r.peak>>20, loadAverage())
}

// inParallel calls fn for 0 to count-1 on several goroutines, until a call fails.
func inParallel(count, workers int, fn func(i int) error) error {
	var next atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, workers)
	for w := range workers {
		running.Go(func() {
			for i := int(next.Add(1) - 1); i < count; i = int(next.Add(1) - 1) {
				if err := fn(i); err != nil {
					errs[w] = fmt.Errorf("client %d: %w", i, err)
					next.Store(int64(count))
				}
			}
		})
	}
	running.Wait()
	return cmp.Or(errs...)
}

func deviceID(i int) string     { return "dev-" + strconv.Itoa(i) }
func commandTopic(i int) string { return "dev/" + strconv.Itoa(i) + "/cmd" }
func command(i int) []byte      { return fmt.Appendf(nil, "%0100d", i) }

// visit connects a device, calls fn and disconnects. expiry is as in login.
func visit(addr string, device int, expiry time.Duration, fn func(*mqttConn) error) error {
	c, err := dial(addr, login{client: deviceID(device), source: sourceAddress(device), expiry: expiry, buffer: 256})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := cmp.Or(c.SetDeadline(time.Now().Add(2*time.Minute)), fn(c)); err != nil {
		return err
	}
	return c.disconnect()
}

func (f *fleet) create() error {
	return inParallel(f.devices, f.workers, func(i int) error {
		config := "dev/" + strconv.Itoa(i) + "/cfg/#"
		return visit(f.n.MQTT, i, 0, func(c *mqttConn) error { return c.subscribe(commandTopic(i), config) })
	})
}

// queue publishes one message of 100 bytes to each device.
func (f *fleet) queue() error {
	c, err := dialMQTT(f.n.MQTT, "backend", true, false)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.publish(f.devices, false, func(i int) (string, []byte) { return commandTopic(i), command(i) }); err != nil {
		return err
	}
	return c.disconnect()
}

func (f *fleet) idle() error {
	time.Sleep(f.idleTime / 2) // work that was written behind ends
	return f.measure("idle", func() error {
		time.Sleep(f.idleTime)
		return nil
	})
}

// restart kills the broker. The phase lasts until the new process has counted all sessions.
func (f *fleet) restart() error {
	if f.n.mosquitto {
		if err := f.n.saveMosquitto(); err != nil {
			return err
		}
	}
	f.n.stop(syscall.SIGKILL)
	begin := time.Now()
	ready, err := f.n.start()
	if err != nil {
		return err
	}
	profiled := f.n.startProfile("restart")
	if !f.n.mosquitto {
		if err := f.n.awaitSessions(f.devices); err != nil {
			return err
		}
	}
	f.record("restart", time.Since(begin), f.n.CPU())
	report("    ready after kill -9", "%.2f s", ready.Seconds())
	return profiled()
}

// reconnect checks that each device finds its session and its message.
func (f *fleet) reconnect() error {
	return inParallel(f.devices, f.workers, func(i int) error {
		return visit(f.n.MQTT, i, 0, func(c *mqttConn) error {
			if !c.sessionPresent {
				return errors.New("the session is lost")
			}
			if !f.selected("queue") {
				return nil
			}
			return c.expect(commandTopic(i), command(i))
		})
	})
}

// expire connects each device once more, to make all sessions expire in the same second. The phase
// begins just before that.
func (f *fleet) expire() error {
	if f.n.mosquitto {
		return nil // it keeps expiring sessions in a sorted list, which takes quadratic time to build
	}
	pass := cmp.Or(f.results["reconnect"].took, f.results["create"].took)
	at := time.Now().Add(pass*5/4 + 3*time.Second)
	err := inParallel(f.devices, f.workers, func(i int) error {
		return visit(f.n.MQTT, i, max(time.Until(at), time.Second), func(*mqttConn) error { return nil })
	})
	if err != nil {
		return err
	}
	if late := time.Since(at); late > 0 {
		report("trivium: expire", "the sessions began to expire %.1f s before the phase", late.Seconds())
	}
	time.Sleep(time.Until(at) - time.Second)
	return f.measure("expire", func() error {
		err := f.n.awaitSessions(0)
		time.Sleep(2 * time.Second) // the cleanup may follow the count
		return err
	})
}
