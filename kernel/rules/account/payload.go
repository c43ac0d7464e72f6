package account

import (
	"bytes"
	"hash/maphash"
	"sync"
)

const (
	// MinPayload is the size in bytes from which a payload is worth sharing.
	MinPayload = 16 << 10
	// maxCopied is the size in bytes up to which the first connection that sends a payload copies it instead of sharing
	// it. Most messages go to only one connection, and a connection reuses its buffer.
	maxCopied = 2 << 20
	// payloadSample is the length of the parts of a payload from which its key is computed.
	payloadSample = 128
)

// Payload is the body of a message that several connections are sending. While any of them holds it, its size is
// charged once to its Buffer, which is the memory budget of the tenant's connections.
//
// Payloads are recognized by their content, so it does not matter whether a broadcast comes from memory, from a log or
// from retained messages. A Payload is safe for concurrent use.
type Payload struct {
	buffer  *Buffer
	key     uint64
	bytes   []byte
	holders int // guarded by the mutex of buffer.payloads
}

// payloads finds the shared payloads of a Buffer.
type payloads struct {
	mu     sync.Mutex
	held   map[uint64]*Payload
	recent [32]uint64 // keys of recent calls of FindPayload; a repeated key suggests a broadcast
}

var payloadSeed = maphash.MakeSeed()

// payloadKey hashes the length of p and three samples of it, so different payloads may have the same key. p must have
// at least MinPayload bytes.
func payloadKey(p []byte) uint64 {
	key := uint64(len(p))
	for _, at := range [...]int{0, len(p) / 2, len(p) - payloadSample} {
		key = key*31 + maphash.Bytes(payloadSeed, p[at:at+payloadSample])
	}
	return key
}

// FindPayload returns the held Payload that equals p. If there is none, share reports whether the caller should make
// one rather than copy p: it is true if p is longer than maxCopied, or if a recent call had the same key. The first
// connection of a broadcast therefore usually copies p, and the later ones share it.
func (b *Buffer) FindPayload(p []byte) (held *Payload, share bool) {
	if b == nil || len(p) < MinPayload {
		return nil, false
	}

	key := payloadKey(p)
	t := &b.payloads
	t.mu.Lock()
	held = t.held[key]
	recent := &t.recent[key%uint64(len(t.recent))]
	repeated := *recent == key
	*recent = key
	t.mu.Unlock()

	if held != nil && bytes.Equal(held.bytes, p) {
		return held, true
	}
	return nil, repeated || len(p) > maxCopied
}

// NewPayload returns a copy of p, which has at least MinPayload bytes. Nothing is charged until Hold.
func (b *Buffer) NewPayload(p []byte) *Payload {
	return &Payload{buffer: b, key: payloadKey(p), bytes: bytes.Clone(p)}
}

// Bytes returns the content, which must not be modified. It is nil if p is.
func (p *Payload) Bytes() []byte {
	if p == nil {
		return nil
	}
	return p.bytes
}

// Hold adds n holders, or removes them if n is negative. The Buffer is charged while there is at least one holder, but
// the content stays valid without any. n must not be 0. Hold does nothing if p is nil.
func (p *Payload) Hold(n int) {
	if p == nil {
		return
	}

	t := &p.buffer.payloads
	t.mu.Lock()
	defer t.mu.Unlock()

	p.holders += n
	switch p.holders {
	case n: // there was no holder before
		if t.held == nil {
			t.held = make(map[uint64]*Payload)
		}
		t.held[p.key] = p
		p.buffer.Add(len(p.bytes))
	case 0: // the last holder has gone
		if t.held[p.key] == p {
			delete(t.held, p.key)
		}
		p.buffer.Add(-len(p.bytes))
	}
}
