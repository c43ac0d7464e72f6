// Package fuzz has the fuzz targets that reach beyond a decoder. Their broker runs in the test's process, so that the
// fuzzer sees its coverage, and a panic in a handler fails the target. The broker keeps its state between inputs, so a
// saved input may need earlier ones to fail again; the stack of the panic then shows the cause.
package fuzz

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/triviumtest"
)

const (
	// patience is how long an input waits for further output. A request may block by design, as a long poll does.
	patience = 20 * time.Millisecond
	// maxOutput is how many bytes are read for one input.
	maxOutput = 1 << 20
)

func startBroker(f *testing.F, flags ...string) *triviumtest.Broker {
	b, err := triviumtest.New(append(flags, "--memory-limit=512MiB")...)
	if err != nil {
		f.Fatal(err)
	}

	f.Cleanup(func() {
		if err := b.Close(); err != nil {
			f.Error(err)
		}
	})
	return b
}

// exchange sends a stream on a new connection, and reads until the broker closes it or falls silent.
func exchange(t *testing.T, address string, stream []byte) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatalf("the broker takes no connection: %v", err)
	}
	defer c.Close()
	_ = c.(*net.TCPConn).SetLinger(0) // or the closed connections would use up the ports

	go func() { _, _ = c.Write(stream) }() // the broker may close the connection at any frame

	buf := make([]byte, 16<<10)
	for total, limit := 0, 50*patience; total < maxOutput; limit = patience {
		_ = c.SetReadDeadline(time.Now().Add(limit))
		n, err := io.ReadAtLeast(c, buf, 1)
		if err != nil {
			return
		}
		total += n
	}
}

// separator divides an input into frames. The target adds their sizes, which a mutation would otherwise break.
var separator = []byte("\xfe|\xfe")

// sized returns body after its size in four bytes, to which extra is added.
func sized(body []byte, extra int) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body)+extra)), body...)
}
