package tlsbuffer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/big"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/seeds"
)

func TestOnlyTestedVersionsAreEnabled(t *testing.T) {
	for v, want := range map[string]bool{"go1.27.0": true, "go1.27.5": true, "go1.99.0": false, "devel +abc": false} {
		if got := isTested(v); got != want {
			t.Errorf("isTested(%q): got %v, want %v", v, got, want)
		}
	}
	if want := isTested(runtime.Version()); Enabled() != want {
		t.Errorf("Enabled with %s: got %v, want %v; check the fields of tls.Conn", runtime.Version(), Enabled(), want)
	}
}

// cutConn cuts its input at random once random is set, and times out between the pieces.
type cutConn struct {
	net.Conn
	random *rand.Rand
}

func (c *cutConn) Read(b []byte) (int, error) {
	if c.random == nil {
		return c.Conn.Read(b)
	}
	if c.random.IntN(2) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(b[:min(len(b), randomSize(c.random))])
}

// randomSize returns up to 32 KiB, and often less than a record header.
func randomSize(r *rand.Rand) int { return 1 + r.IntN(1<<r.IntN(16)) }

// connect returns a server whose client sends messages. The server writes all the time, for the race detector.
func connect(t *testing.T, version uint16, r *rand.Rand, messages [][]byte) *tls.Conn {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	near, far := net.Pipe()
	socket := &cutConn{Conn: near}
	server := tls.Server(socket, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}})
	client := tls.Client(far, &tls.Config{InsecureSkipVerify: true, MaxVersion: version})
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = near.Close()
		running.Wait()
	})

	running.Go(func() { _, _ = io.Copy(io.Discard, client) })
	if err := server.Handshake(); err != nil {
		t.Fatal(err)
	}
	socket.random = r

	running.Go(func() {
		for _, m := range messages {
			_, _ = client.Write(m) // the server's Read reports a failure
		}
	})
	running.Go(func() {
		for err := error(nil); err == nil; runtime.Gosched() {
			_, err = server.Write([]byte("answer"))
		}
	})
	return server
}

// readAndRelease reads size bytes in random pieces, and calls Release after each Read.
func readAndRelease(t *testing.T, c *tls.Conn, r *rand.Rand, size int) []byte {
	got := make([]byte, size)
	for rest := got; len(rest) > 0; {
		n, err := c.Read(rest[:min(len(rest), randomSize(r))])
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("read with %d of %d bytes left: %v", len(rest), size, err)
		}
		rest = rest[n:]
		Release(c)
	}
	return got
}

func TestReleaseFreesBuffersAndLosesNoInput(t *testing.T) {
	seeds.Each(t, 4, func(t *testing.T, r *rand.Rand) {
		messages := make([][]byte, 100)
		for i := range messages {
			for range randomSize(r) {
				messages[i] = append(messages[i], byte(r.Uint32()))
			}
		}

		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			server := connect(t, version, r, messages)
			for i, want := range messages {
				got := readAndRelease(t, server, r, len(want))

				if !bytes.Equal(got, want) {
					t.Fatalf("%s, message %d: got %x, want %x", tls.VersionName(version), i, got, want)
				}
				if !Enabled() {
					continue
				}
				largest := max(rawInputField.of(server).Cap(), handField.of(server).Cap(), int(inputField.of(server).Size()))
				if largest > keptBytes {
					t.Fatalf("largest buffer after message %d: got %d bytes, want at most %d", i, largest, keptBytes)
				}
			}
		}
	})
}
