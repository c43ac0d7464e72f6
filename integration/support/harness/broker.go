package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// Addresses are where a node listens, host:port each. Its methods open clients. STOMP is empty unless the test has turned
// that listener on.
type Addresses struct{ AMQP, MQTT, Kafka, STOMP, HTTP string }

// Broker is one process of Trivium or of another broker, such as Mosquitto. It may be running, killed or stopped.
type Broker struct {
	Addresses
	Dir string // data directory

	t testing.TB // nil outside tests
	Process
}

// Start starts a broker with extra arguments and ends it when the test ends. The test fails if the
// broker crashes; see Process.Crashes.
func Start(t testing.TB, args ...string) *Broker {
	t.Helper()
	return StartBinary(t, Binary(t), args...)
}

// StartAlone is like Start, but always starts a single node, even if ThroughFollower is true.
func StartAlone(t testing.TB, args ...string) *Broker {
	t.Helper()
	b, err := NewBroker(Binary(t), t.TempDir(), args...)
	Must(t, err)
	return b.runIn(t)
}

// StartBinary is like Start but runs the given build.
func StartBinary(t testing.TB, bin string, args ...string) *Broker {
	t.Helper()
	b, err := NewBroker(bin, t.TempDir(), args...)
	Must(t, err)
	if !ThroughFollower() {
		return b.runIn(t)
	}

	b.t = t
	dir := t.TempDir()
	b.KillOnCleanup(t)
	others, err := b.startWithPeers(dir, args)
	for _, peer := range others {
		peer.KillOnCleanup(t)
	}
	Must(t, err)
	return b
}

// NewBroker returns a broker on free ports that is not started yet. Programs other than tests
// control it with the methods of Process.
func NewBroker(bin, dir string, args ...string) (*Broker, error) {
	at, err := freeAddresses()
	if err != nil {
		return nil, err
	}
	at.STOMP = stompAddress(args)
	b := &Broker{Addresses: at, Dir: dir}
	b.checked = true
	b.Argv = append(serveCommand(bin, at, dir), args...)
	if slices.Contains(args, "--log-level") { // the level may hide the ready line
		b.Ready = Healthy(at.HTTP, "/health/ready")
	}
	return b, nil
}

// runIn starts the broker and ends it with the test.
func (b *Broker) runIn(t testing.TB) *Broker {
	t.Helper()
	b.t = t
	b.KillOnCleanup(t)
	b.Run()
	return b
}

// Run starts the process (again, after Kill or Stop) on the same data directory
// and ports and waits until it is ready.
func (b *Broker) Run() {
	b.t.Helper()
	Must(b.t, b.Start())
}

// AddArgs appends command-line arguments, which apply from the next Run on.
func (b *Broker) AddArgs(args ...string) { b.Argv = append(b.Argv, args...) }

// SetBinary selects the build for the next Run.
func (b *Broker) SetBinary(bin string) { b.Argv[0] = bin }

// Stop ends the process with SIGTERM and returns its exit code.
func (b *Broker) Stop() int {
	b.t.Helper()
	code, err := b.Terminate()
	if err != nil {
		b.t.Error(err)
	}
	return code
}

// Shared is called from TestMain to run a package's tests against one broker, whose
// addresses it stores in at. It returns the tests' exit code, or 1 if the broker did not
// shut down cleanly. args are extra arguments.
func Shared(m *testing.M, at *Addresses, args ...string) int {
	code, err := runWithSharedBroker(m, at, args)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return max(code, 1)
	}
	return code
}

func runWithSharedBroker(m *testing.M, at *Addresses, args []string) (code int, err error) {
	dir, err := os.MkdirTemp("", "trivium-shared-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	bin, err := binary()
	if err != nil {
		return 0, err
	}
	p, err := NewBroker(bin, filepath.Join(dir, "data"), args...)
	if err != nil {
		return 0, err
	}
	*at = p.Addresses
	defer p.Kill()

	var others peers
	defer func() { err = errors.Join(err, others.end()) }()
	if ThroughFollower() {
		others, err = p.startWithPeers(dir, args)
	} else {
		err = p.Start()
	}
	if err != nil {
		return 0, err
	}

	code = m.Run()
	if code != 0 {
		fmt.Fprintf(os.Stderr, "shared broker output (end):\n%s\n", p.Output())
	}
	_, err = p.Terminate()
	return code, errors.Join(err, p.Crashes(), recordInputsAfterRun())
}

func serveCommand(bin string, at Addresses, dir string) []string {
	return []string{bin, "serve", "--data", dir, "--amqp", at.AMQP, "--mqtt", at.MQTT, "--kafka", at.Kafka, "--http", at.HTTP}
}

// freeAddresses returns loopback addresses for a node.
func freeAddresses() (at Addresses, err error) {
	for _, addr := range []*string{&at.AMQP, &at.MQTT, &at.Kafka, &at.HTTP} {
		if *addr, err = ports.Reserve(); err != nil {
			return at, err
		}
	}
	return at, nil
}
