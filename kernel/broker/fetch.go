package broker

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// LogRead is a multi-partition fetch request and its result.
type LogRead struct {
	Parts []LogPart
	// MaxBytes limits the total size. The first batch is returned even if it is larger.
	MaxBytes int
	// MinBytes is the size that ends the wait early. An error or a full partition also
	// ends it.
	MinBytes int
	Wait     time.Duration
	// Admit reserves memory before a read and returns the bytes granted. It is called with
	// 0 before waiting. Nil means unlimited.
	Admit func(bytes int) int

	// Epoch is the leader epoch stamped on the batches.
	Epoch int32
	// Data is the caller's buffer, to which complete batches are appended in chunk order.
	Data []byte
}

// LogPart is a partition of a LogRead.
type LogPart struct {
	Topic    kernel.TopicID
	Index    int32
	Offset   int64 // start offset; on return, the next offset
	MaxBytes int

	Start, End int64    // log bounds; -1 on error
	Chunks     [][2]int // ranges in Data
	Bytes      int      // total size of Chunks
	Records    int      // records in Chunks
	Err        error    // CodeNotFound, CodeAccessRefused, and those of Partition.Read
}

// logReader runs a LogRead.
type logReader struct {
	r     *LogRead
	parts []logSource // nil where a part has failed
	total int         // bytes read
}

// logSource is a partition's log: of a connection, or of a replica.
type logSource interface {
	Bounds() (start, end int64)
	Read(offset int64, maxBytes int, dst []byte) ([]byte, error)
	SkipCorrupt(offset int64) (next int64)
	Watch(offset int64, ready chan<- struct{}) (cancel func())
}

// ReadLogs fetches from the partitions that the user may read. It returns when MinBytes
// is reached, Wait elapses or ctx ends, and with CodeUnavailable if the connection
// closes. Corrupt records give an error once and are then skipped. A partition with an
// error has no chunks.
func (c *Conn) ReadLogs(ctx context.Context, r *LogRead) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	r.Epoch = int32(c.b.Epoch())
	l := &logReader{r: r, parts: make([]logSource, len(r.Parts))}
	for i := range r.Parts {
		p := &r.Parts[i]
		p.Start, p.End = -1, -1
		source, err := c.partitionByID(p.Topic, p.Index)
		if p.Err = err; err == nil {
			l.parts[i] = source
		}
	}
	if !l.read() {
		l.poll(ctx, c.stop)
	}
	if l.total == 0 && c.isClosed() { // the next leader may have the data
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the connection is closed")
	}
	return nil
}

// partitionByID is Partition of a topic that is known by its id.
func (c *Conn) partitionByID(id kernel.TopicID, index int32) (*Partition, error) {
	t, err := c.FindTopicByID(id)
	if err != nil {
		return nil, err
	}
	return c.Partition(t, index)
}

// poll reads after every append until MinBytes or the deadline is reached.
func (l *logReader) poll(ctx context.Context, stop <-chan struct{}) {
	timer := time.NewTimer(l.r.Wait)
	defer timer.Stop()
	ready := make(chan struct{}, 1)
	for enough := false; !enough; enough = l.read() {
		cancel := l.watch(ready)
		select {
		case <-ready:
			cancel()
			continue
		case <-timer.C:
		case <-stop:
		case <-ctx.Done():
		}
		cancel()
		return
	}
}

// watch asks to be woken by the next append to any partition.
func (l *logReader) watch(ready chan<- struct{}) (cancel func()) {
	cancels := make([]func(), 0, len(l.parts))
	for i, p := range l.parts {
		if p != nil {
			cancels = append(cancels, p.Watch(l.r.Parts[i].Offset, ready))
		}
	}
	return func() {
		for _, cancel := range cancels {
			cancel()
		}
	}
}

// read continues reading all partitions and reports whether the fetch is complete.
func (l *logReader) read() (enough bool) {
	enough = l.r.Wait <= 0
	l.admit(l.r.MaxBytes)
	defer func() {
		if l.total == 0 {
			l.admit(0)
		}
	}()
	for i, p := range l.parts {
		part := &l.r.Parts[i]
		more := p != nil && l.readPart(part, p)
		if part.Err != nil {
			l.parts[i] = nil
		}
		enough = enough || part.Err != nil || more
	}
	return enough || l.total >= l.r.MinBytes
}

// admit reserves memory for the next read; 0 releases it.
func (l *logReader) admit(bytes int) {
	if l.r.Admit == nil {
		return
	}
	if may := l.r.Admit(bytes); bytes > 0 {
		l.r.MaxBytes = min(l.r.MaxBytes, may)
	}
}

// readPart continues reading one partition. more reports that a limit stopped it.
func (l *logReader) readPart(part *LogPart, p logSource) (more bool) {
	if part.Start, part.End = p.Bounds(); part.Offset == part.End {
		return false
	}
	room := min(part.MaxBytes-part.Bytes, l.r.MaxBytes-l.total)
	if room <= 0 && l.total > 0 {
		return true
	}
	at := len(l.r.Data)
	data, err := p.Read(part.Offset, max(room, 1), l.r.Data)
	for err != nil && kernel.CodeOf(err) == kernel.CodeCorrupt {
		next := p.SkipCorrupt(part.Offset)
		if next <= part.Offset {
			break
		}
		part.Offset = next // it may be the end: then there is nothing yet
		data, err = p.Read(part.Offset, max(room, 1), l.r.Data)
	}
	if err != nil {
		l.fail(part, err)
		return false
	}
	if l.total > 0 && len(data)-at > room { // only the first batch of a fetch may exceed the limits (KIP-74)
		l.r.Data = data[:at]
		return true
	}
	l.r.Data = data
	if len(data) == at {
		return false
	}
	next, records, ok := stampRun(data[at:], l.r.Epoch)
	if !ok || next <= part.Offset {
		l.fail(part, kernel.Errorf(kernel.CodeCorrupt, "topic", part.Topic.String(), "partition %d: malformed record batches after offset %d", part.Index, part.Offset))
		return false
	}
	n := len(data) - at
	part.Chunks = append(part.Chunks, [2]int{at, len(data)})
	part.Offset, part.Bytes, part.Records = next, part.Bytes+n, part.Records+records
	l.total += n
	more = part.Offset < part.End
	part.End = max(part.End, part.Offset) // records may have been appended since Bounds
	return more
}

// fail sets a partition's error and discards its chunks.
func (l *logReader) fail(part *LogPart, err error) {
	part.Err, part.Chunks, part.Bytes, part.Records = err, nil, 0, 0
	part.Start, part.End = -1, -1
}

// stampRun writes the leader epoch into each batch of a run. It returns the offset that
// follows the run and how many records it holds.
func stampRun(run []byte, epoch int32) (next int64, records int, ok bool) {
	for len(run) > 0 {
		batch, rest, err := kernel.SplitBatch(run)
		if err != nil {
			return 0, 0, false
		}
		batch.SetLeaderEpoch(epoch)
		next, records, run = batch.LastOffset()+1, records+batch.Count(), rest
	}
	return next, records, true
}

// LogPoint is a symbolic position in a partition.
type LogPoint uint8

// Symbolic positions.
const (
	LogStart  LogPoint = iota // the first offset that can be read
	LogEnd                    // the next offset to be assigned
	LogTime                   // the first record at or after a timestamp
	LogNewest                 // the first record with the highest time
)

// LogQuery asks for the offset of a point in a partition.
type LogQuery struct {
	Topic kernel.TopicID
	Index int32
	Point LogPoint
	Time  int64 // Unix milliseconds, for LogTime
}

// LogAnswer answers a LogQuery.
type LogAnswer struct {
	Offset    int64 // -1 = there is none
	Timestamp int64 // record timestamp in ms; -1 if none, and for LogStart and LogEnd
	Err       error // see LogPart.Err
}

// LogOffsets resolves offset queries, checking read permission per topic.
func (c *Conn) LogOffsets(_ context.Context, list []LogQuery) ([]LogAnswer, error) {
	if err := c.begin(); err != nil {
		return nil, err
	}
	defer c.end()
	out := make([]LogAnswer, len(list))
	for i := range list {
		q, a := &list[i], &out[i]
		a.Offset, a.Timestamp = -1, -1
		p, err := c.partitionByID(q.Topic, q.Index)
		if err != nil {
			a.Err = err
			continue
		}
		start, end := p.Bounds()
		switch q.Point {
		case LogStart:
			a.Offset = start
		case LogEnd:
			a.Offset = end
		case LogTime:
			a.found(p.TimeOffset(q.Time))
		case LogNewest:
			a.found(newest(p))
		default:
			a.Err = kernel.Errorf(kernel.CodeInvalid, "topic", q.Topic.String(), "unknown offset query")
		}
	}
	return out, nil
}

// found takes the outcome of a search.
func (a *LogAnswer) found(offset, timestamp int64, err error) {
	if a.Err = err; err == nil && timestamp >= 0 {
		a.Offset, a.Timestamp = offset, timestamp
	}
}

// newest finds the first record with the highest timestamp by binary search over time.
func newest(p *Partition) (offset, timestamp int64, err error) {
	offset, timestamp, err = p.TimeOffset(0)
	if err != nil || timestamp < 0 {
		return -1, -1, err
	}
	for top := int64(math.MaxInt64); timestamp < top; {
		ts := top - (top-timestamp)/2
		switch o, t, err := p.TimeOffset(ts); {
		case err != nil:
			return -1, -1, err
		case t >= ts:
			offset, timestamp = o, t
		default:
			top = ts - 1
		}
	}
	return offset, timestamp, nil
}

// SmallRead is the fetch size in bytes granted when fetch memory is exhausted.
const SmallRead = 64 << 10

// FetchReservation is one LogRead's share of the node's fetch memory. It is not safe for
// concurrent use.
type FetchReservation struct {
	Of   *semaphore.Weighted // bytes
	held int64
}

// Set resizes the reservation and returns the bytes that may be read. If memory is
// exhausted it grants SmallRead rather than waiting for slow clients.
func (r *FetchReservation) Set(bytes int) int {
	want := int64(bytes)
	switch {
	case want < r.held:
		r.Of.Release(r.held - want)
		r.held = want
	case want > r.held && r.Of.TryAcquire(want-r.held):
		r.held = want
	case want > r.held:
		return min(bytes, SmallRead)
	}
	return bytes
}

// ReadReplica serves a lagging fetch from the local replica, on any node. It succeeds
// only if every partition has more data than the limits allow, so that a client never
// mistakes the replica's end for the log's end; otherwise r is unchanged. Committed data
// is immutable. The caller must authorize the read.
func (n *Supervisor) ReadReplica(r *LogRead) bool {
	parts := make([]logSource, len(r.Parts))
	for i := range r.Parts {
		p, err := n.Store.PartitionOf(r.Parts[i].Topic, r.Parts[i].Index)
		if err != nil {
			return false
		}
		if start, end := p.Bounds(); r.Parts[i].Offset < start || r.Parts[i].Offset >= end-1 {
			return false
		}
		parts[i] = replicated{p}
	}
	before, data, limit := append([]LogPart(nil), r.Parts...), r.Data, r.MaxBytes
	_, epoch := n.Leadership()
	r.Epoch = int32(epoch)
	l := &logReader{r: r, parts: parts}
	l.read()
	behind := len(r.Parts) > 0
	for i := range r.Parts {
		p := &r.Parts[i]
		behind = behind && p.Err == nil && p.Offset < p.End
	}
	if !behind {
		l.admit(0)
		copy(r.Parts, before)
		r.Data, r.MaxBytes = data, limit
	}
	return behind
}

// replicated is a partition of the local replica. It does not skip corrupt ranges,
// because the leader may have them.
type replicated struct{ *placement.Partition }

// SkipCorrupt implements logSource.
func (replicated) SkipCorrupt(offset int64) int64 { return offset }

// Partition reads one partition for a connection, rechecking permission on each read.
type Partition struct {
	*placement.Partition
	conn       *Conn
	topic      *kernel.Topic
	authorized atomic.Pointer[auth.Directory] // directory that last granted access
}

// allowed returns CodeAccessRefused if the user may no longer read the topic. It costs
// one comparison while permissions are unchanged.
func (p *Partition) allowed() error {
	dir := p.conn.b.Directory()
	if p.authorized.Load() == dir {
		return nil
	}
	if err := p.conn.allow(kernel.Read, KindTopic, p.topic.Name); err != nil {
		return err
	}
	p.authorized.Store(dir)
	return nil
}

// Read is placement.Partition's, or CodeAccessRefused.
func (p *Partition) Read(offset int64, maxBytes int, dst []byte) ([]byte, error) {
	if err := p.allowed(); err != nil {
		return dst, err
	}
	return p.Partition.Read(offset, maxBytes, dst)
}

// SkipCorrupt returns the offset at which to continue after CodeCorrupt. That is past
// the range once it is known to be lost; otherwise it is offset, and the client gets the
// error. It also logs and counts the corruption.
func (p *Partition) SkipCorrupt(offset int64) int64 {
	bad, ok := p.CheckCorrupt(offset)
	b := p.conn.b
	if !ok || !b.corruptRanges.record(&b.log, p.topic, p.Index(), bad, false) {
		return offset
	}
	b.corruptRanges.skipped.Add(1)
	return bad.Last + 1
}
