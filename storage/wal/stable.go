package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// ErrKeyNotFound is returned by the stable store. Its text is the one that
// hashicorp/raft compares with.
var ErrKeyNotFound = errors.New("not found")

// Keys of hashicorp/raft that are written together.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// Set durably stores a value.
//
// hashicorp/raft stores the term and the candidate of a vote in two calls. To make them
// atomic, Set buffers LastVoteTerm until LastVoteCand is set and writes both in one
// frame. A crash in between leaves the previous vote.
func (g *Group) Set(key, value []byte) error {
	if len(key) > maxKey || len(value) > maxValue {
		return fmt.Errorf("wal: stable value %q of %d bytes is too large", key, len(value))
	}

	var data []byte
	g.mu.Lock()
	switch string(key) {
	case keyVoteTerm:
		g.voteTerm = append([]byte{}, value...)
		g.mu.Unlock()
		return nil
	case keyVoteCandidate:
		if g.voteTerm != nil {
			data = appendPair(data, keyVoteTerm, g.voteTerm)
			g.voteTerm = nil
		}
	}
	g.mu.Unlock()
	return g.setPairs(appendPair(data, string(key), value))
}

// setPairs stores encoded pairs with one frame.
func (g *Group) setPairs(data []byte) error {
	r := newRequest(g, kindStable)
	defer r.free()
	r.data = data
	return g.w.submit(r)
}

// Get returns a stored value, or ErrKeyNotFound.
func (g *Group) Get(key []byte) ([]byte, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	v, ok := g.kv[string(key)]
	if !ok {
		return nil, ErrKeyNotFound
	}
	return append([]byte{}, v...), nil
}

// SetUint64 stores a number.
func (g *Group) SetUint64(key []byte, value uint64) error {
	return g.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 returns a stored number, or ErrKeyNotFound.
func (g *Group) GetUint64(key []byte) (uint64, error) {
	v, err := g.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("wal: stable value %q is not an 8-byte integer", key)
	}
	return binary.BigEndian.Uint64(v), nil
}

func (g *Group) mergePairs(data []byte) {
	// Set encoded the data, so decoding cannot fail.
	_ = readPairs(data, g.kv)
}

// Pairs of the stable store are encoded one after the other as key length
// (uint16), key, value length (uint32), value.

const (
	maxKey   = 1<<16 - 1
	maxValue = 16 << 10
)

var errPairs = errors.New("corrupt key-value pairs")

func appendPair(b []byte, key string, value []byte) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(len(key)))
	b = append(b, key...)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(value)))
	return append(b, value...)
}

// appendPairs encodes a whole store in the order of its keys.
func appendPairs(b []byte, kv map[string][]byte) []byte {
	for _, key := range slices.Sorted(maps.Keys(kv)) {
		b = appendPair(b, key, kv[key])
	}
	return b
}

// readPairs decodes into kv, copying.
func readPairs(b []byte, kv map[string][]byte) error {
	for len(b) > 0 {
		if len(b) < 2 {
			return errPairs
		}

		n := int(binary.LittleEndian.Uint16(b))
		b = b[2:]
		if len(b) < n+4 {
			return errPairs
		}

		key := string(b[:n])
		v := int64(binary.LittleEndian.Uint32(b[n:]))
		b = b[n+4:]
		if int64(len(b)) < v {
			return errPairs
		}
		kv[key] = append([]byte{}, b[:v]...)
		b = b[v:]
	}
	return nil
}
