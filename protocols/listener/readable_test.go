package listener

import (
	"io"
	"net"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener/tlsbuffer"
)

func connectedPair(t *testing.T, l *Listener) (client, server net.Conn) {
	t.Helper()
	client = dial(t, l)
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return client, server
}

func TestAfterInput(t *testing.T) {
	l := listen(t, Options{})
	waits := map[string]func(net.Conn, func()){
		"default":   AfterInput,
		"goroutine": func(nc net.Conn, fn func()) { go socketOf(nc).awaitInput(fn) },
	}

	events := map[string]func(client, server net.Conn){
		"input":         func(client, _ net.Conn) { _, _ = client.Write([]byte{1}) },
		"client closes": func(client, _ net.Conn) { _ = client.Close() },
		"server closes": func(_, server net.Conn) { _ = server.Close() },
		"deadline":      func(_, server net.Conn) { _ = server.SetReadDeadline(time.Now().Add(time.Millisecond)) },
	}

	for kind, wait := range waits {
		for name, event := range events {
			for _, eventFirst := range []bool{false, true} {
				client, server := connectedPair(t, l)
				called := make(chan struct{})
				if eventFirst {
					event(client, server)
				}
				wait(server, func() { close(called) })
				if !eventFirst {
					select {
					case <-called:
						t.Fatalf("%s wait: called before %s", kind, name)
					case <-time.After(5 * time.Millisecond):
					}
					event(client, server)
				}

				select {
				case <-called:
				case <-time.After(30 * time.Second):
					t.Fatalf("%s wait: not called after %s (before the wait: %v)", kind, name, eventFirst)
				}
			}
		}
	}
}

// The poller is closed and opened many times meanwhile.
func TestAfterInputMissesNoInput(t *testing.T) {
	l := listen(t, Options{})
	var wg sync.WaitGroup
	for range 4 {
		client, server := connectedPair(t, l)
		wg.Go(func() {
			called := make(chan struct{})
			for i := range 200 {
				go func() { _, _ = client.Write([]byte{1}) }()
				AfterInput(server, func() { called <- struct{}{} })
				select {
				case <-called:
				case <-time.After(30 * time.Second):
					t.Errorf("not called for byte %d", i)
					return
				}

				if _, err := server.Read(make([]byte, 1)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestAfterInputFreesTheReadBufferOfTLS(t *testing.T) {
	if !tlsbuffer.Enabled() {
		t.Skip("the buffers are not freed with this version of Go")
	}
	const size = 30_000
	a := newAuthority(t)
	server, client := pair(t, listen(t, Options{TLS: a.tls(TLSOptions{})}), a.trust())
	go func() { _, _ = client.Write(make([]byte, size)) }()
	if _, err := io.CopyN(io.Discard, server, size); err != nil {
		t.Fatal(err)
	}

	AfterInput(server, func() {})

	buffer := reflect.ValueOf(server).Elem().FieldByName("rawInput").FieldByName("buf")
	if buffer.Cap() != 0 {
		t.Errorf("read buffer of an idle connection: got %d bytes, want 0", buffer.Cap())
	}
	echo(t, server, client)
}
