package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// StartMosquitto starts a Mosquitto that admits anonymous clients, and stops it when the test ends.
// Only the MQTT address of the result is set.
func StartMosquitto(t testing.TB) Addresses {
	t.Helper()
	NeedProgram(t, "mosquitto")
	addr, err := FreeAddress()
	Must(t, err)
	host, port, err := net.SplitHostPort(addr)
	Must(t, err)
	config := filepath.Join(t.TempDir(), "mosquitto.conf")
	Must(t, os.WriteFile(config, fmt.Appendf(nil, "listener %s %s\nallow_anonymous true\n", port, host), 0o600))
	runUntilCleanup(t, exec.Command("mosquitto", "-c", config))
	awaitListeners(t, addr)
	return Addresses{MQTT: addr}
}
