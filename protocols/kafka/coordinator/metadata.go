package coordinator

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// Group metadata is the last stable or empty generation with its assignments, persisted for
// later coordinators. docs/internals/formats/kv.md describes the format:
//
//	version, generation, protocol type, protocol, leader, member count, and per member:
//	ID, instance ID, client ID, host, session and rebalance timeout (ms),
//	protocol count, and per protocol: name, metadata; assignment
//
// Numbers are varints; strings and byte slices are length-prefixed.
const metadataVersion = 1

// Limits enforced when decoding.
const (
	maxText    = math.MaxInt16 // Kafka's limit for a client ID
	maxSession = 24 * time.Hour
	// maxRestored leaves headroom for later generations.
	maxRestored = math.MaxInt32 - 2*generationGap
)

// groupMetadata is decoded group metadata.
type groupMetadata struct {
	generation             int32
	protocolType, protocol string
	leader                 string
	members                []*member // without timers or pending requests
}

// appendMetadata appends the encoding of the current generation.
func (g *group) appendMetadata(b []byte) []byte {
	b = appendUint(append(b, metadataVersion), uint64(g.generation))
	b = appendBytes(b, g.protocolType)
	b = appendBytes(b, g.protocol)
	b = appendBytes(b, g.leader)
	b = appendUint(b, uint64(len(g.members)))
	for _, m := range g.members {
		for _, s := range []string{m.id, m.instance, m.clientID, m.clientHost} {
			b = appendBytes(b, s)
		}
		b = appendUint(b, uint64(m.session.Milliseconds()))
		b = appendUint(b, uint64(g.limits.storedRebalance(m.rebalance).Milliseconds()))
		b = appendProtocols(b, m.protocols)
		b = appendBytes(b, m.assignment)
	}
	return b
}

// storedRebalance returns the rebalance timeout to store. The programs that support only cluster version 2 refuse metadata
// with more than maxSession. l may be nil.
func (l *Limits) storedRebalance(timeout time.Duration) time.Duration {
	if timeout > maxSession && l != nil && l.StoresLongTimeouts != nil && !l.StoresLongTimeouts() {
		return maxSession
	}
	return timeout
}

func appendProtocols(b []byte, protocols []Protocol) []byte {
	b = appendUint(b, uint64(len(protocols)))
	for _, p := range protocols {
		b = appendBytes(appendBytes(b, p.Name), p.Metadata)
	}
	return b
}

// errBadMetadata is wrapped by all decoding errors.
var errBadMetadata = errors.New("coordinator: malformed group metadata")

// decodeMetadata decodes and validates group metadata. The result does not alias b.
func decodeMetadata(b []byte) (*groupMetadata, error) {
	r := newReader(b)
	if v := r.upTo(math.MaxUint8); v != metadataVersion {
		return nil, fmt.Errorf("%w: unknown version %d", errBadMetadata, v)
	}

	m := &groupMetadata{generation: int32(r.upTo(maxRestored))}
	m.protocolType = readText(r)
	m.protocol = readText(r)
	m.leader = readText(r)

	const least = 8 // smallest encoding of a member, in bytes
	for range r.countOf(least) {
		m.members = append(m.members, readMember(r))
		if r.failed() {
			break
		}
	}

	if err := r.done(); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadMetadata, err)
	}
	return m, m.check()
}

// StoredMembers calls fn for each member in stored group metadata, unless it is malformed. The
// assignment is in the format of the classic protocol for both types of groups.
func StoredMembers(metadata []byte, fn func(protocolType, id, clientID, host string, assignment []byte)) {
	if isConsumerMetadata(metadata) {
		if g, err := decodeConsumerGroup(metadata); err == nil {
			for _, c := range g.members {
				fn(ConsumerProtocolType, c.id, c.clientID, c.clientHost, g.classicAssignment(c))
			}
		}
		return
	}

	m, err := decodeMetadata(metadata)
	if err != nil {
		return
	}

	for _, o := range m.members {
		fn(m.protocolType, o.id, o.clientID, o.clientHost, o.assignment)
	}
}

// StoredType returns the type of the group with the given metadata. A group without metadata is a
// classic group.
func StoredType(metadata []byte) string {
	if isConsumerMetadata(metadata) {
		return ConsumerType
	}
	return ClassicType
}

// check returns an error if the metadata violates the invariants of a group.
func (m *groupMetadata) check() error {
	ids, instances := make(map[string]bool), make(map[string]bool)
	for _, o := range m.members {
		switch {
		case o.id == "" || ids[o.id]:
			return fmt.Errorf("%w: duplicate member %q", errBadMetadata, o.id)
		case o.instance != "" && instances[o.instance]:
			return fmt.Errorf("%w: duplicate instance %q", errBadMetadata, o.instance)
		case !o.supports(m.protocol):
			return fmt.Errorf("%w: member %q does not support protocol %q", errBadMetadata, o.id, m.protocol)
		case o.session <= 0 || o.session > maxSession:
			return fmt.Errorf("%w: member %q has a session timeout of %v", errBadMetadata, o.id, o.session)
		}
		ids[o.id], instances[o.instance] = true, true
	}

	empty := len(m.members) == 0 && m.leader == "" && m.protocol == ""
	if m.generation < 1 || m.protocolType == "" || (!ids[m.leader] && !empty) {
		return fmt.Errorf("%w: generation %d of type %q, leader %q", errBadMetadata, m.generation, m.protocolType, m.leader)
	}
	return nil
}

// readText reads a string of at most maxText bytes.
func readText(r *reader) string { return string(r.Span(r.upTo(maxText))) }

func readMember(r *reader) *member {
	m := &member{id: readText(r), instance: readText(r), clientID: readText(r), clientHost: readText(r), synced: true}
	m.session = time.Duration(r.upTo(math.MaxInt32)) * time.Millisecond
	m.rebalance = time.Duration(r.upTo(math.MaxInt32)) * time.Millisecond
	m.protocols = readProtocols(r)
	m.assignment = r.bytes()
	return m
}

func readProtocols(r *reader) (protocols []Protocol) {
	const least = 2 // smallest encoding of a protocol, in bytes
	for range r.countOf(least) {
		p := Protocol{Name: readText(r), Metadata: r.bytes()}
		if r.failed() {
			break
		}
		protocols = append(protocols, p)
	}
	return protocols
}

// generationGap is added to the generation at the first rebalance after a load. The previous coordinator may have
// announced generations that it never persisted. Their numbers must not be reused, or a member of such a generation
// could commit offsets in a different generation with the same number.
const generationGap = 1000

// restore initializes a new group from metadata as Stable or Empty. Session timeouts start at
// seen.
func (g *group) restore(m *groupMetadata, seen time.Time) {
	g.state = Stable
	g.generation = m.generation
	g.gap = generationGap
	if len(m.members) == 0 {
		g.state = Empty
	}

	g.protocolType = m.protocolType
	g.protocol = m.protocol
	g.leader = m.leader
	g.members = m.members
	for _, o := range g.members {
		o.seen = seen
		g.size += o.size()
	}
}
