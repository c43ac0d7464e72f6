package bench

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"
)

// headerSize is the size of a benchmark message's header: magic, publisher, sequence
// number and send time.
const headerSize = 24

const magic = 0x54524956 // "TRIV"

// stamp writes a message's header into the front of payload.
func stamp(payload []byte, publisher uint32, seq uint64, sent int64) {
	binary.BigEndian.PutUint32(payload, magic)
	binary.BigEndian.PutUint32(payload[4:], publisher)
	binary.BigEndian.PutUint64(payload[8:], seq)
	binary.BigEndian.PutUint64(payload[16:], uint64(sent))
}

// parse reads a message's header.
func parse(payload []byte) (publisher uint32, seq uint64, sent int64, err error) {
	if len(payload) < headerSize || binary.BigEndian.Uint32(payload) != magic {
		return 0, 0, 0, fmt.Errorf("received a message of %d bytes that this run did not send", len(payload))
	}
	return binary.BigEndian.Uint32(payload[4:]), binary.BigEndian.Uint64(payload[8:]), int64(binary.BigEndian.Uint64(payload[16:])), nil
}

var epoch = time.Now()

// now is the monotonic time in nanoseconds since the process started.
func now() int64 { return int64(time.Since(epoch)) }

// receivedSet records which sequence numbers have arrived from each publisher.
type receivedSet struct {
	mu         sync.Mutex
	seen       [][]uint64 // publisher -> bitset
	received   uint64
	duplicates uint64
}

func newReceivedSet(publishers int) *receivedSet {
	return &receivedSet{seen: make([][]uint64, publishers)}
}

// receive records a message and returns the number of distinct messages so far.
func (s *receivedSet) receive(publisher uint32, seq uint64) (total uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if int(publisher) >= len(s.seen) || seq > 1<<36 {
		return s.received - s.duplicates
	}
	s.received++
	set := s.seen[publisher]
	for uint64(len(set)) <= seq/64 {
		set = append(set, 0)
	}

	s.seen[publisher] = set
	bit := uint64(1) << (seq % 64)
	if set[seq/64]&bit != 0 {
		s.duplicates++
	}
	set[seq/64] |= bit
	return s.received - s.duplicates
}

// total returns how many different messages have arrived.
func (s *receivedSet) total() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received - s.duplicates
}

// result returns the numbers of received, duplicate and lost messages. confirmed holds the
// number of confirmed messages of each publisher.
func (s *receivedSet) result(confirmed []uint64) (received, duplicates, lost uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p, n := range confirmed {
		for seq := range n {
			set := s.seen[p]
			if seq/64 >= uint64(len(set)) || set[seq/64]&(1<<(seq%64)) == 0 {
				lost++
			}
		}
	}
	return s.received, s.duplicates, lost
}
