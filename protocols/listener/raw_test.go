package listener

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

func TestRawSocketReportsTheErrorsOfPackageNet(t *testing.T) {
	l := listen(t, Options{})
	reset := func(client, _ net.Conn) {
		_ = client.(*net.TCPConn).SetLinger(0)
		_ = client.Close()
	}
	for name, test := range map[string]struct {
		cause             func(client, server net.Conn)
		onRead, thenWrite error
	}{
		"the client closes": {func(client, _ net.Conn) { _ = client.Close() }, io.EOF, nil},
		"the client resets": {reset, syscall.ECONNRESET, syscall.EPIPE},
		"the server closes": {func(_, server net.Conn) { _ = server.Close() }, net.ErrClosed, net.ErrClosed},
		"a deadline passes": {func(_, server net.Conn) {
			_ = server.SetDeadline(time.Now())
		}, os.ErrDeadlineExceeded, os.ErrDeadlineExceeded},
	} {
		client, server := connectedPair(t, l)
		test.cause(client, server)
		if n, err := server.Read(make([]byte, 1)); n != 0 || !errors.Is(err, test.onRead) {
			t.Errorf("%s: Read returned %d, %v, want 0, %v", name, n, err, test.onRead)
		}
		if _, err := server.Write([]byte{1}); !errors.Is(err, test.thenWrite) {
			t.Errorf("%s: Write returned %v, want %v", name, err, test.thenWrite)
		}
	}
}

// TryWrite returns although the client does not read, and Write continues the stream where it has stopped.
func TestTryWriteNeitherWaitsNorReorders(t *testing.T) {
	a := newAuthority(t)
	for name, connect := range map[string]func() (client, server net.Conn){
		"plain": func() (client, server net.Conn) { return connectedPair(t, listen(t, Options{})) },
		"TLS": func() (client, server net.Conn) {
			server, client = pair(t, listen(t, Options{TLS: a.tls(TLSOptions{})}), a.trust())
			return client, server
		},
	} {
		t.Run(name, func(t *testing.T) {
			client, server := connect()
			if err := socketOf(server).SetWriteBuffer(32 << 10); err != nil {
				t.Fatal(err)
			}
			want := make([]byte, 4<<20)
			_, _ = rand.NewChaCha8([32]byte{}).Read(want) // never fails

			const piece = 101
			taken := 0
			for n := piece; n == piece && taken+piece <= len(want); taken += n {
				n = TryWrite(server, want[taken:taken+piece])
			}
			if taken == 0 || taken+piece > len(want) {
				t.Fatalf("TryWrite took %d bytes, want as many as the socket buffers", taken)
			}

			// What TryWrite took arrives without another write.
			got := make([]byte, len(want))
			_ = client.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := io.ReadFull(client, got[:taken]); err != nil {
				t.Fatal(err)
			}

			written := make(chan error, 1)
			go func() {
				var err error
				for rest := want[taken:]; len(rest) > 0 && err == nil; {
					n := TryWrite(server, rest[:min(len(rest), piece)])
					end := min(len(rest), n+maxRawBytes)
					_, err = server.Write(rest[n:end])
					rest = rest[end:]
				}
				written <- err
			}()

			_, err := io.ReadFull(client, got[taken:])
			if err = errors.Join(err, <-written); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(got, want) {
				t.Error("the client got other bytes than were written")
			}
		})
	}
}
