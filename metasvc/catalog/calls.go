package catalog

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/metasvc/codec"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// Calls of clients that are done are remembered beside what they have changed; a client's
// node that has lost the answer with the broker that served asks the next one, which looks
// here before it does a call.

// MaxCalls bounds how many calls are remembered; the oldest are forgotten. Of a connection
// it is those that are under way, or its last.
const MaxCalls = 1 << 14

// Call is a call of a client.
type Call struct {
	Conn string // of the client's connection, the same over all its links
	ID   uint64 // in that
}

// Called notes that a call is done by the command that it is in.
type Called struct {
	Call  Call
	Below uint64 // calls of the connection with lower ids are over: they are forgotten
	// Ends are given by a call that is about records, and changes nothing here: it is about
	// to be done, to what lies below them. They may not be changed.
	Ends []End

	revision uint64 // of the command; 0 unless it is in a snapshot
}

// End is where a partition, by its number in its placement group, ended.
type End struct {
	Partition uint64
	Offset    int64
}

// Uncalled takes that back, as what the call has done is undone in its command.
type Uncalled struct{ Call Call }

// Operation codes, part of the on-disk format.
const (
	opCalled opKind = 60 + iota
	opUncalled
)

// calls are remembered by connection and id, and in the order in which they were done.
type calls struct {
	all   pmap.Map[*Called]
	order pmap.Map[*Called]
}

func (c Call) key() string {
	return string(binary.BigEndian.AppendUint64(append([]byte(c.Conn), 0), c.ID))
}

// place is the key in the order.
func (op *Called) place() string {
	return string(binary.BigEndian.AppendUint64(nil, op.revision)) + op.Call.key()
}

// Done returns the revision that a call has led to, 0 if it is not known to be done.
func (s *State) Done(c Call) uint64 {
	if op, ok := s.calls.all.Get(c.key()); ok {
		return op.revision
	}
	return 0
}

// Ends returns those that a call was noted with. Nobody may change them.
func (s *State) Ends(c Call) []End {
	if op, ok := s.calls.all.Get(c.key()); ok {
		return op.Ends
	}
	return nil
}

func (c *calls) put(op *Called) {
	c.drop(op.Call.key())
	c.all, c.order = c.all.Put(op.Call.key(), op), c.order.Put(op.place(), op)
}

func (c *calls) drop(key string) {
	if old, ok := c.all.Get(key); ok {
		c.all, c.order = c.all.Delete(key), c.order.Delete(old.place())
	}
}

// dropBelow forgets the calls of a connection with lower ids.
func (c *calls) dropBelow(conn string, id uint64) {
	all := c.all
	all.Walk(conn+"\x00", func(key string, op *Called) bool {
		if op.Call.Conn != conn || op.Call.ID >= id {
			return false
		}
		c.drop(key)
		return true
	})
}

func (c *calls) dropOldest() {
	order := c.order
	order.Walk("", func(_ string, op *Called) bool {
		c.drop(op.Call.key())
		return false
	})
}

func (Called) kind() opKind   { return opCalled }
func (Uncalled) kind() opKind { return opUncalled }

func (op Called) apply(s *State, _ *Result) error {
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

func (op Uncalled) apply(s *State, _ *Result) error {
	s.calls.drop(op.Call.key())
	return nil
}

func (op Called) append(b []byte) []byte {
	b = codec.AppendUint(codec.AppendString(b, op.Call.Conn), op.Call.ID)
	b = codec.AppendUint(codec.AppendUint(b, op.Below), op.revision)
	b = codec.AppendUint(b, uint64(len(op.Ends)))
	for _, e := range op.Ends {
		b = codec.AppendInt(codec.AppendUint(b, e.Partition), e.Offset)
	}
	return b
}

func (op Uncalled) append(b []byte) []byte {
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

// putCalls makes the ops of a snapshot.
func (s *State) putCalls(put func(Op)) {
	s.calls.order.Each(func(op *Called) { put(*op) })
}
