package publish

import (
	"bytes"
	"math/rand/v2"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// stickyBytes is how many bytes of records without a key go to one partition before another is
	// chosen. It is the default batch.size of Kafka's producer (KIP-794).
	stickyBytes = 16 << 10
	// recordOverhead stands for the headers and framing of a record, in bytes.
	recordOverhead = 64
)

// keylessTargets holds the current partitions of a route for records without a key.
type keylessTargets struct {
	targets []target
	left    int // bytes until others are chosen
}

// keylessTargets returns the targets for a record without a key. If the record has a deduplication ID, the ID selects
// the partition, because only the partition that stored the ID can recognize a duplicate. Otherwise the partitions are
// random, and change after stickyBytes.
func (route *resolvedRoute) keylessTargets(s *Service, r *kernel.Record, id kernel.DedupID) []target {
	if id != (kernel.DedupID{}) {
		return route.targetsFor(s, bytes.Clone(id[:]))
	}
	k := &route.keyless
	if k.left <= 0 {
		*k = keylessTargets{targets: route.targetsFor(s, nil), left: stickyBytes}
	}
	k.left -= len(r.Value) + recordOverhead
	return k.targets
}

// partitionKey returns what selects the partition of a record whose key is its routing key. At
// kernel.ExchangeTopic that is the MQTT topic name, so that a topic has one partition whichever protocol
// publishes to it.
func partitionKey(exchange, key string) string {
	if exchange == kernel.ExchangeTopic {
		return kernel.NameOfKey(key)
	}
	return key
}

// choose picks one of n partitions as Kafka's default partitioner does. An empty key counts as
// none, because AMQP has no null routing key.
func choose(key []byte, n int) int {
	if n <= 1 {
		return 0
	}
	if len(key) == 0 {
		return rand.IntN(n)
	}
	return int(murmur2(key)&0x7fffffff) % n
}

// murmur2 is the hash that Kafka clients choose partitions by.
func murmur2(data []byte) uint32 {
	const m, r = 0x5bd1e995, 24
	h := uint32(0x9747b28c) ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := uint32(data[0]) | uint32(data[1])<<8 | uint32(data[2])<<16 | uint32(data[3])<<24
		k *= m
		k ^= k >> r
		k *= m
		h = h*m ^ k
	}

	switch len(data) {
	case 3:
		h ^= uint32(data[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(data[1]) << 8
		fallthrough
	case 1:
		h ^= uint32(data[0])
		h *= m
	}

	h ^= h >> 13
	h *= m
	return h ^ h>>15
}
