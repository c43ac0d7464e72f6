package harness

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// StartFlashMQ starts a FlashMQ that admits anonymous clients and saves nothing, and kills it when the test ends. config
// holds further lines of its configuration.
func StartFlashMQ(t testing.TB, bin string, config ...string) *Broker {
	t.Helper()
	addr := ports.Address(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "flashmq.conf")
	text := fmt.Sprintf("allow_anonymous true\nlog_level warning\n%s\n%s\n", FlashMQListener(t, addr), strings.Join(config, "\n"))
	Must(t, os.WriteFile(file, []byte(text), 0o600))

	b := &Broker{Addresses: Addresses{MQTT: addr}, Dir: dir}
	b.Argv = []string{bin, "--config-file", file}
	b.Ready = Listening(addr)
	return b.runIn(t)
}

// FlashMQListener returns the configuration of an MQTT listener at an IPv4 address, with further options.
func FlashMQListener(t testing.TB, addr string, options ...string) string {
	host, port, err := net.SplitHostPort(addr)
	Must(t, err)
	return fmt.Sprintf("listen {\nprotocol mqtt\ninet_protocol ip4\ninet4_bind_address %s\nport %s\n%s\n}",
		host, port, strings.Join(options, "\n"))
}
