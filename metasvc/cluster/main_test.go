package cluster

import (
	"os"
	"runtime"
	"testing"

	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

// TestMain fails if a test leaks a goroutine.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testLog is silent unless CLUSTER_TEST_LOG is set.
func testLog(node string) zerolog.Logger {
	if os.Getenv("CLUSTER_TEST_LOG") == "" {
		return zerolog.Nop()
	}
	return zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr, NoColor: true, TimeFormat: "05.000"}).With().
		Timestamp().Str("self", node).Logger()
}

// dumpStacks prints all goroutine stacks if CLUSTER_TEST_LOG is set.
func dumpStacks() {
	if os.Getenv("CLUSTER_TEST_LOG") != "" {
		b := make([]byte, 4<<20)
		_, _ = os.Stderr.Write(b[:runtime.Stack(b, true)])
	}
}
