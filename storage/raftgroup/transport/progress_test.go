package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

const testTimeout = 5 * time.Second

// narrowLink connects a caller and a callee. It passes on a kilobyte of the request each second, up to limit
// bytes, and buffers the given number of bytes. It must be used in a synctest bubble.
func narrowLink(t *testing.T, buffer, limit int) (caller, callee net.Conn) {
	near, nearEnd := net.Pipe()
	far, farEnd := net.Pipe()
	chunks := make(chan []byte, buffer>>10)

	go func() { _, _ = io.Copy(nearEnd, farEnd) }()
	go func() {
		defer close(chunks)
		for {
			b := make([]byte, 1<<10)
			n, err := nearEnd.Read(b)
			if err != nil {
				return
			}
			chunks <- b[:n]
		}
	}()

	go func() {
		for b := range chunks {
			time.Sleep(time.Second) // synctest fake time
			if limit > 0 {
				limit -= len(b)
				_, _ = farEnd.Write(b)
			}
		}
	}()

	caller, callee = newCallerConn(near, testTimeout), newCalleeConn(far, testTimeout)
	t.Cleanup(func() {
		_ = errors.Join(caller.Close(), callee.Close())
		time.Sleep(time.Hour) // for the link to drain
	})
	return caller, callee
}

func TestCallFailsOnlyWithoutProgress(t *testing.T) {
	const size = 60 << 10 // takes a minute
	for name, c := range map[string]struct {
		buffer, limit int
		work          time.Duration // of the callee
		failsBy       time.Duration // 0 if the call must succeed
		calleeFails   bool
	}{
		"narrow link":              {buffer: 0, limit: size},
		"narrow link with buffers": {buffer: size, limit: size},
		"slow callee":              {buffer: size, limit: size, work: 4 * testTimeout},
		"link stops":               {buffer: size, limit: 10 << 10, failsBy: 12*time.Second + testTimeout, calleeFails: true},
		"callee hangs": {
			buffer:  size,
			limit:   size,
			work:    10 * time.Minute,
			failsBy: time.Minute + (workFactor+1)*testTimeout,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				caller, callee := narrowLink(t, c.buffer, c.limit)
				received := make(chan error, 1)
				go func() {
					_, err := io.ReadFull(callee, make([]byte, size))
					received <- err
					time.Sleep(c.work) // synctest fake time
					_, _ = callee.Write([]byte("ok"))
				}()

				begin, response := time.Now(), make([]byte, 2)
				_ = caller.SetDeadline(begin.Add(testTimeout)) // as the library does
				_, err := caller.Write(make([]byte, size))
				if err == nil {
					_, err = io.ReadFull(caller, response)
				}

				took := time.Since(begin)
				if c.failsBy == 0 && (err != nil || string(response) != "ok") {
					t.Errorf("got response %q and error %v after %v, want ok", response, err, took)
				}
				if c.failsBy != 0 && (!errors.Is(err, os.ErrDeadlineExceeded) || took > c.failsBy) {
					t.Errorf("got error %v after %v, want a timeout within %v", err, took, c.failsBy)
				}
				if err := <-received; (err != nil) != c.calleeFails {
					t.Errorf("callee's read: got error %v, want one only if the request stops", err)
				}
			})
		})
	}
}

func TestIdleConnectionStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		caller, callee := narrowLink(t, 0, 1<<10)
		go func() { _, _ = io.Copy(callee, callee) }()

		for range 3 {
			_, err := caller.Write([]byte("x"))
			if err == nil {
				_, err = caller.Read(make([]byte, 1))
			}
			if err != nil {
				t.Fatalf("call after a pause: got error %v, want none", err)
			}
			time.Sleep(time.Hour) // synctest fake time
		}
	})
}
