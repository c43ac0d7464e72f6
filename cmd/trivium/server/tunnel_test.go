package server

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// TestConcurrentDialLimit checks that concurrent dials to the leader are limited
// and that a queued dial can be canceled.
func TestConcurrentDialLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newDialLimiter()
		asking, most := make(chan struct{}, 1000), 0
		done := make(chan error)
		for range 200 {
			go func() {
				_, err := e.dial(t.Context(), func() (net.Conn, error) {
					asking <- struct{}{}
					<-time.After(time.Second)
					<-asking
					return nil, nil
				})
				done <- err
			}()
		}
		for range 5 {
			synctest.Wait()
			most = max(most, len(asking))
			for range min(maxTunnelDials, 200) {
				select {
				case err := <-done:
					if err != nil {
						t.Error(err)
					}
				case <-time.After(2 * time.Second):
				}
			}
		}
		if most != maxTunnelDials {
			t.Errorf("got a peak of %d concurrent dials, want %d", most, maxTunnelDials)
		}
	})
	e := newDialLimiter()
	for range maxTunnelDials {
		e <- struct{}{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := e.dial(ctx, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled dial: got error %v, want %v", err, context.Canceled)
	}
}
