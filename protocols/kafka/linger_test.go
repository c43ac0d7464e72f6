package kafka

import (
	"bytes"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// A producer sends a request every 10 ms until its connection closes. With acks=0 it repeats none of them.
func TestDelayedCloseLosesNoUncountedWritesWithAcksZero(t *testing.T) {
	for _, tt := range []struct {
		name                  string
		acks                  int16
		usedAcksZero          bool
		wantSent, wantCounted uint64
	}{
		{"acks=0 before", 0, true, 0, 0},
		{"acks=0 for the first time", 0, false, 1, 1},
		{"acks=all", -1, false, 25, 0},
	} {
		for version := int16(3); version <= 13; version++ {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				n := newFake()
				n.counters.Discards = kernel.NewDiscards(zerolog.Nop())
				c := &conn{
					net:          near,
					ctx:          t.Context(),
					frames:       frameReader{src: near},
					metadataSent: time.Now(),
					usedAcksZero: tt.usedAcksZero,
				}
				var err error
				if c.client, err = n.node().logins.Connect(kernel.Identity{}, kernel.ConnectionInfo{}, func(error) {}); err != nil {
					t.Fatal(err)
				}
				go func() {
					c.lingerAfterMetadata()
					_ = near.Close()
				}()

				req := produceRequest(version, "t", [16]byte{}, tt.acks, bytes.Repeat([]byte{0}, 2*requestHead))
				frame := kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
				var sent uint64
				for time.Sleep(time.Millisecond); ; time.Sleep(10 * time.Millisecond) {
					if written, _ := far.Write(frame); written == 0 {
						break
					}
					sent++
				}

				counted := n.counters.Discards.Count(kernel.DiscardPublishFailed)
				if sent != tt.wantSent || counted != tt.wantCounted {
					t.Errorf("%s, version %d: got %d requests sent and %d counted, want %d and %d",
						tt.name, version, sent, counted, tt.wantSent, tt.wantCounted)
				}
			})
		}
	}
}
