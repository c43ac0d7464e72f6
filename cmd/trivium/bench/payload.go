package bench

import (
	"fmt"
	"math/rand/v2"
)

// Values of Options.Payload. They differ in how well a broker can compress the messages.
const (
	PayloadRepeated = "repeated" // all messages have the same bytes after their header
	PayloadRandom   = "random"
	PayloadJSON     = "json" // sensor readings
)

// poolBytes is the distance at which payloads repeat. It exceeds the window of a compressor.
const poolBytes = 4 << 20

// payloads gives each message of a publisher its own content. It is not safe for concurrent use.
type payloads struct {
	pool []byte // nil for PayloadRepeated
	at   int
}

func newPayloads(kind string) *payloads {
	source := rand.NewChaCha8([32]byte{})
	var pool []byte
	switch kind {
	case PayloadRandom:
		pool = make([]byte, poolBytes)
		_, _ = source.Read(pool) // never fails
	case PayloadJSON:
		random := rand.New(source)
		for i := 0; len(pool) < poolBytes; i++ {
			pool = fmt.Appendf(pool, `{"device":"pump-%03d","ts":%d,"temperature":%.1f,"humidity":%d,"status":"ok"}`,
				i%200, 1798400000000+50*int64(i), 21+2*random.NormFloat64(), 40+random.IntN(21))
		}
	}
	return &payloads{pool: pool}
}

// fill overwrites a payload, except for its header.
func (p *payloads) fill(payload []byte) {
	for rest := payload[headerSize:]; len(rest) > 0 && p.pool != nil; {
		n := copy(rest, p.pool[p.at:])
		rest, p.at = rest[n:], (p.at+n)%len(p.pool)
	}
}
