package bench

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Values of Options.Payload. They differ in how well a broker can compress the messages.
const (
	PayloadJSON     = "json" // varied events of a shop, which zstd shrinks about four times
	PayloadRandom   = "random"
	PayloadRepeated = "repeated" // all messages have the same bytes after their header
)

const (
	// poolBytes is the distance at which payloads repeat. It exceeds the window of a compressor.
	poolBytes = 8 << 20
	// poolStride is the distance between the places in the pool at which two publishers begin.
	poolStride = 3_100_007
)

var (
	randomPool = sync.OnceValue(func() []byte {
		pool := make([]byte, poolBytes)
		_, _ = rand.NewChaCha8([32]byte{}).Read(pool) // never fails
		return pool
	})
	jsonPool = sync.OnceValue(func() []byte { return Orders(poolBytes) })

	poolUsers atomic.Int64
)

// poolOf returns the bytes from which the payloads of a kind are cut, or nil for PayloadRepeated. The first call takes a
// moment. The caller must not modify the result.
func poolOf(kind string) []byte {
	switch kind {
	case PayloadRandom:
		return randomPool()
	case PayloadRepeated:
		return nil
	}
	return jsonPool()
}

// payloads gives each message of a publisher its own content. It is not safe for concurrent use.
type payloads struct {
	pool []byte // nil for PayloadRepeated
	at   int
}

func newPayloads(kind string) *payloads {
	return &payloads{pool: poolOf(kind), at: int(poolUsers.Add(1) * poolStride % poolBytes)}
}

// fill overwrites a payload, except for its header.
func (p *payloads) fill(payload []byte) { p.overwrite(payload[headerSize:]) }

// overwrite overwrites a part of a payload.
func (p *payloads) overwrite(part []byte) {
	for len(part) > 0 && p.pool != nil {
		n := copy(part, p.pool[p.at:])
		part, p.at = part[n:], (p.at+n)%len(p.pool)
	}
}

// Orders returns size bytes of JSON lines, which are the same on every call. Each is an event of a shop with IDs, a time,
// amounts and words of its own, so that the lines compress like real ones.
func Orders(size int) []byte {
	random := rand.New(rand.NewChaCha8([32]byte{}))
	pick := func(list ...string) string { return list[random.IntN(len(list))] }
	makeList := func(n int, element func() string) []string {
		list := make([]string, n)
		for i := range list {
			list[i] = element()
		}
		return list
	}

	words := makeList(1500, func() string {
		const letters = "aeiounrstlhdcmgp"
		word := make([]byte, 3+random.IntN(7))
		for i := range word {
			word[i] = letters[random.IntN(len(letters))]
		}
		return string(word)
	})
	articles := makeList(5000, func() string {
		return fmt.Sprintf(`"article":"A-%06d","title":"%s %s %s","unit_price":%.2f`,
			random.IntN(1e6), pick(words...), pick(words...), pick(words...), 300*random.Float64())
	})
	towns := makeList(1000, func() string {
		return fmt.Sprintf(`{"town":"%s","postcode":"%05d","country":"%s"}`, pick(words...), random.IntN(1e5), pick("NL", "ES", "CA", "JP"))
	})

	var lines []byte
	for at := time.Date(2026, 3, 2, 9, 0, 0, 0, time.UTC); len(lines) < size; {
		at = at.Add(time.Duration(random.IntN(40)) * time.Millisecond)
		lines = fmt.Appendf(lines, `{"order_id":"%016x","event":"%s","occurred_at":"%s","format_version":2,`,
			random.Uint64(), pick("placed", "paid", "dispatched", "returned"), at.Format("2006-01-02T15:04:05.000Z"))
		lines = fmt.Appendf(lines, `"buyer":{"number":%d,"plan":"%s","ship_to":%s},"lines":[`,
			random.IntN(1e6), pick("basic", "family", "company"), pick(towns...))
		for n := 1 + random.IntN(4); n > 0; n-- {
			lines = fmt.Appendf(lines, `{%s,"quantity":%s,"currency":"EUR"},`, pick(articles...), pick("1", "1", "1", "2", "3"))
		}
		lines = fmt.Appendf(lines[:len(lines)-1], `],"payment":{"provider":"%s","captured":%t,"amount":%.2f}}`+"\n",
			pick("card", "transfer", "voucher"), random.IntN(10) > 0, 1000*random.Float64())
	}
	return lines[:size]
}
