package audit

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// queueBytes limits the entries of one event that wait for the output. Each event has its own
	// limit, so that a fleet's logins do not displace an administrator's changes.
	queueBytes = 4 << 20
	// reportDelay is how long dropped entries are collected before an entry reports their number.
	reportDelay = 10 * time.Second
)

// Reasons for which an entry is dropped.
const (
	rateLimited = iota
	queueFull
	writeFailed
	reasonCount
)

var reasonNames = [reasonCount]string{"rate_limit", "queue_full", "write_error"}

// Config configures a Log.
type Config struct {
	// Output receives one line in each call of Write, from one goroutine.
	Output io.Writer
	Events []Event // those that are recorded
	Node   string
	Logger zerolog.Logger       // for failures of Output
	Tasks  *background.Registry // may be nil
}

// Log is a node's audit log. It is safe for concurrent use. A nil Log records nothing.
type Log struct {
	cfg     Config
	enabled [eventCount]bool
	wake    chan struct{} // capacity 1
	closing chan struct{}
	done    chan struct{}
	failing bool // the last write failed; only run uses it

	mu     sync.Mutex
	queue  []queued
	events [eventCount]eventState
}

// queued is an encoded entry.
type queued struct {
	event Event
	line  []byte
}

// eventState holds the limits and counters of one event.
type eventState struct {
	limiter  limiter
	bytes    int // queued or being written
	written  uint64
	dropped  [reasonCount]uint64
	reported [reasonCount]uint64 // part of dropped
}

// Open starts a Log, which must be closed.
func Open(cfg Config) *Log {
	l := &Log{cfg: cfg, wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{})}
	for _, e := range cfg.Events {
		l.enabled[e] = true
	}
	go l.run()
	return l
}

// Records reports whether entries of an event are recorded.
func (l *Log) Records(e Event) bool { return l != nil && l.enabled[e] }

// Write records an entry and does not retain it. It never blocks. The entry is dropped and counted
// if the output is too far behind, or if it is one of a flood of denials or failed logins.
func (l *Log) Write(e Entry) {
	if !l.Records(e.Event) {
		return
	}
	now := time.Now()
	if l.admit(&e, now) {
		l.enqueue(queued{e.Event, e.encode(l.cfg.Node, now)})
	}
	wakeup.Signal(l.wake)
}

func (l *Log) admit(e *Entry, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.events[e.Event]
	if e.Event != LoginFailed && e.Event != Denial && !e.Failed {
		return !e.Repeats || !s.limiter.repeated(e, now)
	}
	if !s.limiter.admit(e, now) {
		s.dropped[rateLimited]++
		return false
	}
	return true
}

func (l *Log) enqueue(q queued) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.events[q.event]
	if s.bytes >= queueBytes {
		s.dropped[queueFull]++
		l.tasks().Report(queueTask, errQueueFull)
		return
	}
	s.bytes += len(q.line)
	l.queue = append(l.queue, q)
}

// run writes the queued entries until the Log is closed.
func (l *Log) run() {
	defer close(l.done)
	var report <-chan time.Time // nil while no drop is unreported
	for {
		select {
		case <-l.wake:
			l.flush()
		case <-report:
			report = nil
			l.reportDrops()
		case <-l.closing:
			l.flush()
			l.reportDrops()
			return
		}
		if report == nil && l.hasUnreportedDrops() {
			report = time.After(reportDelay)
		}
	}
}

func (l *Log) flush() {
	l.mu.Lock()
	batch := l.queue
	l.queue = nil
	l.mu.Unlock()

	for _, q := range batch {
		ok := l.output(q.line)
		l.mu.Lock()
		s := &l.events[q.event]
		s.bytes -= len(q.line)
		if ok {
			s.written++
		} else {
			s.dropped[writeFailed]++
		}
		l.mu.Unlock()
	}
}

// output writes a line and logs the first of a series of failures.
func (l *Log) output(line []byte) (ok bool) {
	_, err := l.cfg.Output.Write(line)
	if err != nil && !l.failing {
		l.cfg.Logger.Error().Err(err).Msg("failed to write the audit log; entries are dropped until a write succeeds")
	}
	l.tasks().Report(writeTask, err)
	l.failing = err != nil
	return err == nil
}

func (l *Log) snapshot() [eventCount]eventState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.events
}

func (l *Log) hasUnreportedDrops() bool {
	for _, s := range l.snapshot() {
		if s.dropped != s.reported {
			return true
		}
	}
	return false
}

// reportDrops writes an entry for each gap, so that the log itself shows where it is incomplete.
func (l *Log) reportDrops() {
	for event, s := range l.snapshot() {
		for reason, dropped := range s.dropped {
			if dropped == s.reported[reason] {
				continue
			}

			e := Entry{
				Event:   Event(event),
				Action:  "audit.dropped",
				Failed:  true,
				Reason:  reasonNames[reason],
				Details: map[string]any{"count": dropped - s.reported[reason]},
			}
			if !l.output(e.encode(l.cfg.Node, time.Now())) {
				return
			}

			l.mu.Lock()
			l.events[event].reported[reason] = dropped
			l.mu.Unlock()
		}
	}
}

// Close writes the queued entries. It returns ctx's error if ctx ends first. Call it once.
func (l *Log) Close(ctx context.Context) error {
	close(l.closing)
	select {
	case <-l.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

var (
	descWritten = prometheus.NewDesc("trivium_audit_entries_total", "Entries written to the audit log.", []string{"event"}, nil)
	descDropped = prometheus.NewDesc("trivium_audit_dropped_total",
		"Entries that the audit log lacks.", []string{"event", "reason"}, nil)
)

// Describe implements prometheus.Collector.
func (l *Log) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(l, out) }

// Collect implements prometheus.Collector.
func (l *Log) Collect(out chan<- prometheus.Metric) {
	for event, s := range l.snapshot() {
		if !l.enabled[event] {
			continue
		}
		out <- prometheus.MustNewConstMetric(descWritten, prometheus.CounterValue, float64(s.written), eventNames[event])
		for reason, n := range s.dropped {
			out <- prometheus.MustNewConstMetric(descDropped, prometheus.CounterValue,
				float64(n), eventNames[event], reasonNames[reason])
		}
	}
}

// The ways in which the audit log can lose entries, other than by its rate limit.
var (
	writeTask = background.Task{
		Name:   "audit",
		Title:  "The audit log cannot be written",
		Advice: "Check the disk or the reader of audit.output.",
	}
	queueTask = background.Task{
		Name:   "audit",
		Title:  "The audit log drops entries",
		Expiry: time.Minute,
		Advice: "Check the disk or the reader of audit.output.",
	}
	errQueueFull = errors.New("its output is too slow")
)

func (l *Log) tasks() *background.Reporter {
	return l.cfg.Tasks.Reporter(context.Background(), background.Object{})
}
