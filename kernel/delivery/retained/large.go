package retained

import (
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained/retainedpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

const (
	// largeIdleTime is how long a node keeps a large message that no subscriber has asked for again.
	largeIdleTime = 10 * time.Second
	// minReadRate is the bytes per second with which a read from another node may not time out.
	minReadRate = 256 << 10
	// largeShare is the part of Limits.Memory that the large messages may take in addition.
	largeShare = 2
)

var errStillReading = kernel.NewError(kernel.CodeUnavailable, "a large retained message is still being read")

// largeKey identifies one version of a retained message.
type largeKey struct {
	home        kernel.Location // a version is a log index of this data group
	scope, name string
	version     uint64
}

// largeRead is one read of a large message. Its outcome is set when done is closed, and does not change afterwards.
type largeRead struct {
	key  largeKey
	size int64
	idle *time.Timer // removes the read from largeReads

	done   chan struct{}
	record kernel.Record
	exists bool
	err    error
}

func (r *largeRead) isDone() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// largeReads lets the subscribers of a node share the reads of large messages. Without it, a firmware image would come
// from the leader once for each device. It is safe for concurrent use.
type largeReads struct {
	limit int64 // bytes; running reads and the newest one are kept even beyond it

	mu    sync.Mutex
	reads []*largeRead // the least recently used first
	bytes int64
}

// get returns the read of a message. If there is none, it starts one that calls fill on another goroutine.
func (l *largeReads) get(key largeKey, size int64, fill func(*largeRead)) *largeRead {
	l.mu.Lock()
	defer l.mu.Unlock()

	if i := slices.IndexFunc(l.reads, func(r *largeRead) bool { return r.key == key }); i >= 0 {
		r := l.reads[i]
		r.idle.Reset(largeIdleTime)
		l.reads = append(slices.Delete(l.reads, i, i+1), r)
		return r
	}

	for _, old := range slices.Clone(l.reads) {
		if l.bytes+size > l.limit && old.isDone() { // a running read has its memory anyway, and would be repeated
			l.removeLocked(old)
		}
	}

	r := &largeRead{key: key, size: size, done: make(chan struct{})}
	r.idle = time.AfterFunc(largeIdleTime, func() { l.remove(r) })
	l.reads = append(l.reads, r)
	l.bytes += size

	go func() {
		defer close(r.done)
		fill(r)
		if !r.exists {
			l.remove(r)
		}
	}()
	return r
}

func (l *largeReads) remove(r *largeRead) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(r)
}

func (l *largeReads) removeLocked(r *largeRead) {
	if i := slices.Index(l.reads, r); i >= 0 {
		r.idle.Stop()
		l.reads = slices.Delete(l.reads, i, i+1)
		l.bytes -= r.size
	}
}

// readLarge returns the record of a message that a page has just listed without it. Callers share the record, and must
// not change it. ok is false if the message has been replaced, deleted or has expired meanwhile. After readTimeout,
// readLarge fails with CodeUnavailable, but the read goes on for the next call.
func (s *Service) readLarge(t *metacache.Tenant, m *retainedpb.Message) (r kernel.Record, ok bool, err error) {
	key := largeKey{home: t.Home(), scope: Scope(t), name: string(m.Name), version: m.Version}
	read := s.large.get(key, m.Size, func(read *largeRead) {
		read.record, read.exists, read.err = s.readVersion(t, m)
	})

	timeout := time.NewTimer(readTimeout)
	defer timeout.Stop()
	select {
	case <-read.done:
		return read.record, read.exists, read.err
	case <-timeout.C:
		return r, false, errStillReading
	}
}

// readVersion asks the leader for the record of a listed message. It ends at the latest when the service closes.
func (s *Service) readVersion(t *metacache.Tenant, m *retainedpb.Message) (r kernel.Record, ok bool, err error) {
	req := &retainedpb.GetRequest{Scope: []byte(Scope(t)), Name: m.Name, Version: m.Version}
	timeout := readTimeout + time.Duration(m.Size)*time.Second/minReadRate
	res, err := s.home(t).Get(s.ctx, req, rpc.WithTimeout(timeout))
	return res.GetRecord().Kernel(), res.GetRecord() != nil, unavailable(err)
}
