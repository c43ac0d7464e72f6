package catalog

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/metasvc/codec"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Idempotency records. A completed client call is recorded in the same command as its
// changes. If the response is lost in a failover, the client's node retries on the new
// leader, which checks here before it runs the call.

// MaxCalls limits the number of records; the oldest are evicted. A connection keeps
// records only for its calls in flight, or for its last call.
const MaxCalls = 1 << 14

// Call identifies a client call.
type Call struct {
	Conn string // client connection token, stable across failovers
	ID   uint64 // sequence number within the connection
}

// RecordCall records that the enclosing command completes a call.
type RecordCall struct {
	Call  Call
	Below uint64 // the connection's calls with lower IDs have finished, and their records are dropped
	// Ends is set by calls that affect messages instead of metadata, such as a purge. The
	// call is about to act on the offsets below them. The slice must not be modified.
	Ends []End

	revision uint64 // revision of the command; encoded only in snapshots
}

// End is the end offset of a partition, identified by its number in its placement group.
type End struct {
	Partition uint64
	Offset    int64
}

// ForgetCall drops the record of a call that the enclosing command rolls back.
type ForgetCall struct{ Call Call }

// Operation codes, part of the on-disk format.
const (
	opRecordCall opKind = 60 + iota
	opForgetCall
)

// calls indexes the records by connection and ID, and by completion order.
type calls struct {
	all   pmap.Map[*RecordCall]
	order pmap.Map[*RecordCall]
}

func (c Call) key() string {
	return string(binary.BigEndian.AppendUint64(append([]byte(c.Conn), 0), c.ID))
}

// orderKey returns the record's key in calls.order.
func (op *RecordCall) orderKey() string {
	return string(binary.BigEndian.AppendUint64(nil, op.revision)) + op.Call.key()
}

// Done returns the revision that a call produced, or 0 if there is no record of it.
func (s *State) Done(c Call) uint64 {
	if op, ok := s.calls.all.Get(c.key()); ok {
		return op.revision
	}
	return 0
}

// Ends returns the end offsets recorded with a call. The slice must not be modified.
func (s *State) Ends(c Call) []End {
	if op, ok := s.calls.all.Get(c.key()); ok {
		return op.Ends
	}
	return nil
}

func (c *calls) put(op *RecordCall) {
	c.drop(op.Call.key())
	c.all, c.order = c.all.Put(op.Call.key(), op), c.order.Put(op.orderKey(), op)
}

func (c *calls) drop(key string) {
	if old, ok := c.all.Get(key); ok {
		c.all, c.order = c.all.Delete(key), c.order.Delete(old.orderKey())
	}
}

// dropBelow drops a connection's records with lower IDs.
func (c *calls) dropBelow(conn string, id uint64) {
	all := c.all
	all.Walk(conn+"\x00", func(key string, op *RecordCall) bool {
		if op.Call.Conn != conn || op.Call.ID >= id {
			return false
		}
		c.drop(key)
		return true
	})
}

func (c *calls) dropOldest() {
	order := c.order
	order.Walk("", func(_ string, op *RecordCall) bool {
		c.drop(op.Call.key())
		return false
	})
}

func (RecordCall) kind() opKind { return opRecordCall }
func (ForgetCall) kind() opKind { return opForgetCall }

func (op RecordCall) apply(s *State, _ *Result) error {
	if op.revision != 0 {
		s.calls.put(&op)
		return nil
	}
	op.revision = s.revision + 1
	s.calls.dropBelow(op.Call.Conn, op.Below)
	s.calls.put(&op)
	for s.calls.all.Len() > MaxCalls {
		s.calls.dropOldest()
	}
	return nil
}

func (op ForgetCall) apply(s *State, _ *Result) error {
	s.calls.drop(op.Call.key())
	return nil
}

func (op RecordCall) append(b []byte) []byte {
	b = codec.AppendUint(codec.AppendString(b, op.Call.Conn), op.Call.ID)
	b = codec.AppendUint(codec.AppendUint(b, op.Below), op.revision)
	b = codec.AppendUint(b, uint64(len(op.Ends)))
	for _, e := range op.Ends {
		b = codec.AppendInt(codec.AppendUint(b, e.Partition), e.Offset)
	}
	return b
}

func (op ForgetCall) append(b []byte) []byte {
	return codec.AppendUint(codec.AppendString(b, op.Call.Conn), op.Call.ID)
}

func readCall(r *codec.Reader) Call { return Call{Conn: r.String(), ID: r.Uint()} }

func readEnds(r *codec.Reader) []End {
	var ends []End
	for range r.Count() {
		ends = append(ends, End{Partition: r.Uint(), Offset: r.Int()})
	}
	return ends
}

// putCalls emits the snapshot ops for idempotency records.
func (s *State) putCalls(put func(Op)) {
	s.calls.order.Each(func(op *RecordCall) { put(*op) })
}
