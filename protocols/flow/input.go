package flow

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// CloseTimeout is how long a connection that is closing waits for its client.
const CloseTimeout = 3 * time.Second

// Input reads a connection's socket for its reader goroutine.
//
// That goroutine owns the connection's state but is mostly blocked in Read. Other goroutines wake the reader with
// Interrupt, which makes the read deadline expire. Read then calls the onInterrupt handler and continues reading. The
// deadline is therefore in one of three states: expired for an interrupt, CloseTimeout after Close, or the idle
// timeout. A mutex orders the changes, so that no interrupt or close is overwritten.
//
// Interrupt, Close, Closing and Awaited are safe for concurrent use. The other methods belong to the reader.
type Input struct {
	// Now is the time of the last read in Unix milliseconds. Reading the clock for each message would
	// cost as much as routing it.
	Now int64
	// Reservation is the memory of the messages that are being received. It is nil before the login.
	Reservation *account.Reservation
	// Burst holds the publishes of the last read. Read, Park and Gate.Hold end it. The adapter ends it before any other
	// wait, which it does most simply before each frame that is no publish.
	Burst kernel.Burst

	nc          net.Conn
	onInterrupt func() error
	timeout     time.Duration // 0 means none
	renewedAt   time.Time
	wake        chan struct{} // capacity 1
	bufferBytes int           // see ChargeBuffer
	received    int64         // bytes that Read has returned
	cutOffAt    int64         // the value of received at which Read ends; 0 before CutOff

	delayedUntil atomic.Int64 // Unix milliseconds; see NoteDelay
	clientLeft   atomic.Bool  // see WriteFailed

	deadline    sync.Mutex
	interrupted atomic.Bool
	closing     atomic.Bool
	reading     atomic.Bool
}

// NewInput returns the Input of nc. Read returns the errors of onInterrupt.
func NewInput(nc net.Conn, onInterrupt func() error) *Input {
	return &Input{nc: nc, onInterrupt: onInterrupt, wake: make(chan struct{}, 1)}
}

// SetDeadline sets an absolute deadline, for a handshake.
func (in *Input) SetDeadline(at time.Time) {
	in.deadline.Lock()
	defer in.deadline.Unlock()
	if !in.closing.Load() && !in.interrupted.Load() {
		in.nc.SetReadDeadline(at)
	}
}

// SetTimeout replaces the deadline with an idle timeout, which restarts when input arrives. 0 means no timeout, and
// TCP probes then detect a dead client.
func (in *Input) SetTimeout(d time.Duration) {
	listener.SetProbes(in.nc, d == 0)
	in.timeout = d
	in.renew(time.Now())
}

// renew extends the deadline, with some slack so that most reads need not set it.
func (in *Input) renew(now time.Time) {
	in.renewedAt = now
	if in.timeout == 0 {
		in.SetDeadline(time.Time{})
		return
	}
	in.SetDeadline(now.Add(in.timeout + in.timeout/8))
}

// Read implements io.Reader. Receiving part of a TLS record also restarts the idle timeout, although it yields no bytes
// yet.
func (in *Input) Read(b []byte) (int, error) {
	if in.cutOffAt != 0 {
		return in.readArrived(b)
	}

	in.Burst.End()
	for {
		if err := in.handleInterrupt(); err != nil {
			return 0, err
		}
		if now := time.Now(); in.timeout > 0 && now.Sub(in.renewedAt) > in.timeout/8 {
			in.renew(now)
		}

		before := listener.Received(in.nc)
		in.reading.Store(true)
		n, err := in.nc.Read(b)
		in.reading.Store(false)
		in.received += int64(n)
		in.Reservation.Received(n)
		in.Now = kernel.Millis()
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}

		partOfRecord := in.timeout > 0 && listener.Received(in.nc) > before
		if in.closing.Load() || (!partOfRecord && !in.interrupted.Load()) {
			return n, err
		}
	}
}

func (in *Input) handleInterrupt() error {
	if !in.interrupted.Load() || in.closing.Load() {
		return nil
	}

	in.interrupted.Store(false)
	in.Now = kernel.Millis()
	err := in.onInterrupt()
	in.renew(time.Now())
	return err
}

// ChargeBuffer charges a tenant for a frame buffer of size bytes. The first 4 KiB are not charged, because the fixed
// charge of a connection covers them. Size 0 ends the charge. It does nothing while tenant is nil.
func (in *Input) ChargeBuffer(tenant *account.Account, size int) {
	const covered = 4 << 10
	if n := max(size-covered, 0); n != in.bufferBytes && tenant != nil {
		tenant.Add(account.Connections, int64(n-in.bufferBytes))
		in.bufferBytes = n
	}
}

// Interrupt makes the reader call the handler. It does not block.
func (in *Input) Interrupt() {
	in.deadline.Lock()
	in.interrupted.Store(true)
	if !in.closing.Load() {
		in.nc.SetReadDeadline(time.Unix(1, 0))
	}
	in.deadline.Unlock()
	in.unpark()
}

// Close gives the client CloseTimeout to read what is left and to answer. It does not block.
func (in *Input) Close() {
	in.deadline.Lock()
	if !in.closing.Swap(true) {
		in.nc.SetDeadline(time.Now().Add(CloseTimeout))
	}
	in.deadline.Unlock()
	in.unpark()
}

// Closing reports whether Close was called.
func (in *Input) Closing() bool { return in.closing.Load() }

// Awaited reports whether the reader is waiting for the client.
func (in *Input) Awaited() bool { return in.reading.Load() }

func (in *Input) unpark() {
	wakeup.Signal(in.wake)
}

// Park stops reading until an interrupt has been handled, ready has a value or limit has passed.
// TCP slows the client meanwhile, and the idle timeout is suspended. It returns net.ErrClosed after Close.
func (in *Input) Park(ready <-chan struct{}, limit time.Duration) error {
	in.Burst.End()
	select {
	case <-ready:
	case <-in.wake:
	case <-time.After(limit):
	}

	in.Now = kernel.Millis()
	if in.closing.Load() {
		return net.ErrClosed
	}
	return in.handleInterrupt()
}
