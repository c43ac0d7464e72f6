package mqtt

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestUploadWaitsInItsSocketBeyondItsKeepAlive(t *testing.T) {
	wiretest.InBothVersions(t, testUploadWaitsInItsSocketBeyondItsKeepAlive)
}

func testUploadWaitsInItsSocketBeyondItsKeepAlive(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		const full = 64 << 20
		r := newRigFor(t, version, Limits{})
		req := r.request("camera")
		req.KeepAlive = 1
		p, _ := r.connect(req)
		backlog := r.srv.inbound.Backlog(nil)
		backlog.Add(full)

		written := make(chan error, 1)
		go func() {
			_, err := p.c.Write(publishPacket(version, 0, 0, "image", string(make([]byte, 1<<20))))
			written <- err
		}()

		// Each message counts only for a while, so others must keep coming.
		stop := make(chan struct{})
		go func() {
			for {
				select {
				case <-time.After(100 * time.Millisecond):
					backlog.Add(full)
				case <-stop:
					return
				}
			}
		}()

		for begin := time.Now(); time.Since(begin) < 10*time.Second; {
			p.want(wire.Pingresp)
		}
		if len(written) > 0 {
			t.Error("the upload was read while the backlog was full")
		}

		close(stop)
		if err := <-written; err != nil {
			t.Errorf("write the upload: got %v, want it to be read once there is room", err)
		}
		p.quiet()
	})
}
