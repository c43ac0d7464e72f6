package store

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// BenchmarkKVStart uses a million 40-byte keys with 200-byte values on a real disk. It
// times the base file, a delta of 1,000 keys, a delta that overflows the dirty set, and
// loading at startup.
func BenchmarkKVStart(b *testing.B) {
	const keys = 1_000_000
	for range b.N {
		cfg := Config{ID: 1, FS: vfs.OS(), Dir: b.TempDir()}
		var err error
		if cfg.KV, err = kv.Open(b.TempDir(), nil); err != nil {
			b.Fatal(err)
		}
		s := kvstate.New(cfg.KV, cfg.ID, cfg.FS, cfg.Dir)
		index := uint64(1)
		put := func(from, to int) {
			for i := from; i < to; index++ {
				var list []kernel.KV
				for ; i < to && len(list) < 1000; i++ {
					key := fmt.Appendf(nil, "a key that is some forty bytes: %08d", i)
					value := make([]byte, 200)
					for at := 0; at < 200; at += 8 {
						binary.LittleEndian.PutUint64(value[at:], uint64(i*at)*0x9E3779B97F4A7C15)
					}
					list = append(list, kernel.KV{Key: key, Value: value})
				}
				if err := s.Write([]kvstate.Write{{Index: index, Puts: [][]byte{fsm.PutCommand(list)[1:]}}}); err != nil {
					b.Fatal(err)
				}
			}
		}

		save := func(name string) kvstate.Chain {
			begin := time.Now()
			chain, err := s.Save(index)
			if err != nil {
				b.Fatal(err)
			}
			s.Saved(chain, index)
			index++
			b.ReportMetric(time.Since(begin).Seconds(), name+"-s")
			b.ReportMetric(float64(chain[len(chain)-1].Size)/(1<<20), name+"-MiB")
			return chain
		}

		put(0, keys)
		save("base")
		put(5000, 6000)
		save("delta")
		put(keys-100_000, keys)
		chain := save("scanned")
		if err := cfg.KV.Close(); err != nil {
			b.Fatal(err)
		}
		if cfg.KV, err = kv.Open(b.TempDir(), nil); err != nil {
			b.Fatal(err)
		}
		s = kvstate.New(cfg.KV, cfg.ID, cfg.FS, cfg.Dir)
		begin := time.Now()
		if err := s.Load(chain, bufio.NewReader(strings.NewReader("")), index); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(time.Since(begin).Seconds(), "start-s")
		n := 0

		if err := cfg.KV.Iterate(s.Prefix, func(_, _ []byte, _ uint64) error { n++; return nil }); err != nil || n != keys {
			b.Fatalf("loaded %d keys (error %v), want 1000000", n, err)
		}

		if err := cfg.KV.Close(); err != nil {
			b.Fatal(err)
		}
	}
}
