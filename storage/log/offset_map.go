package log

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

// defaultCompactionKeys limits an offsetMap to 2^21 slots, or 48 MiB.
const defaultCompactionKeys = 3 << 19

// offsetMap maps each key in a range of a partition to its highest offset. It identifies a
// key by 128 bits of its SHA-256, so its size does not depend on the length of the keys.
type offsetMap struct {
	partition uint64
	from, to  int64        // the range is [from, to)
	slots     []offsetSlot // open addressing; the length is a power of two
	free      int          // keys that may still be added
}

type offsetSlot struct {
	hash [2]uint64
	next int64 // offset plus one; 0 in an empty slot
}

// newOffsetMap returns a map for up to keys keys, which fill at most 3/4 of its slots.
func newOffsetMap(keys int) *offsetMap {
	return &offsetMap{slots: make([]offsetSlot, 1<<bits.Len(uint(max((keys*4+2)/3, 2)-1))), free: keys}
}

// find returns the slot of key, or the empty slot where it belongs.
func (m *offsetMap) find(key []byte) (*offsetSlot, [2]uint64) {
	sum := sha256.Sum256(key)
	hash := [2]uint64{binary.LittleEndian.Uint64(sum[:]), binary.LittleEndian.Uint64(sum[8:])}
	for i := hash[0]; ; i++ {
		if s := &m.slots[i&uint64(len(m.slots)-1)]; s.next == 0 || s.hash == hash {
			return s, hash
		}
	}
}

// put records an offset of key. It returns false if the key is new and the map is full.
func (m *offsetMap) put(key []byte, offset int64) bool {
	s, hash := m.find(key)
	if s.next == 0 {
		if m.free == 0 {
			return false
		}
		m.free--
	}
	s.hash, s.next = hash, offset+1
	return true
}

// supersedes reports whether the map has a higher offset for key.
func (m *offsetMap) supersedes(key []byte, offset int64) bool {
	s, _ := m.find(key)
	return s.next > offset+1
}
