package compresscheck

import (
	"bytes"
	"crypto/sha256"
	"fmt"

	"github.com/trivium-mq/trivium/storage/record"
)

// samples returns uncompressed record batches, which are the same in every build. An encoder chooses its methods by
// the size and the content of its input, so each kind of payload comes in several sizes. The largest batches fill more
// than one block of each encoder.
func samples() [][]byte {
	var batches [][]byte
	for _, payload := range []func(random []byte) []byte{jsonPayload, textPayload, binaryPayload} {
		for _, size := range []int{1 << 10, 4 << 10, 32 << 10, 160 << 10} {
			batches = append(batches, sampleBatch(size, payload))
		}
	}
	return batches
}

// sampleBatch returns a batch of at least size bytes. payload makes a record's value from 32 pseudorandom bytes.
func sampleBatch(size int, payload func(random []byte) []byte) []byte {
	var builder record.Builder
	var random [sha256.Size]byte
	for builder.Size() < size {
		random = sha256.Sum256(random[:])
		builder.Append(&record.Record{
			Timestamp: int64(1 + builder.Count()),
			Key:       fmt.Appendf(nil, "device-%d", random[0]),
			Value:     payload(random[:]),
		})
	}
	return builder.Bytes()
}

func jsonPayload(random []byte) []byte {
	return fmt.Appendf(nil, `{"id":"%x","temperature":%d,"unit":"celsius","status":"online"}`, random[:4], random[4])
}

func textPayload(random []byte) []byte {
	words := []string{"the ", "order ", "was ", "shipped ", "to ", "a ", "customer ", "yesterday. "}

	var text []byte
	for _, b := range random {
		text = append(text, words[int(b)%len(words)]...)
	}
	return text
}

// binaryPayload returns a run of one byte, followed by bytes that cannot be compressed.
func binaryPayload(random []byte) []byte {
	return append(bytes.Repeat(random[:1], int(random[1])), random...)
}
