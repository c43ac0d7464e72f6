package harness

import (
	"fmt"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// StartMosquitto starts the broker of NewMosquitto, and kills it when the test ends.
func StartMosquitto(t testing.TB, config ...string) *Broker {
	t.Helper()
	NeedProgram(t, "mosquitto")
	b, err := NewMosquitto("mosquitto", t.TempDir(), config...)
	Must(t, err)
	return b.runIn(t)
}

// NewMosquitto returns a Mosquitto that admits anonymous clients and is not started yet. config holds
// further lines of its configuration. With "persistence true", it keeps its database in dir.
func NewMosquitto(bin, dir string, config ...string) (*Broker, error) {
	addr, err := ports.Reserve()
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	me, err := user.Current() // as root, Mosquitto would change to a user who cannot write to dir
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "mosquitto.conf")
	text := fmt.Sprintf("user %s\npersistence_location %s/\nlistener %s %s\nallow_anonymous true\n%s\n",
		me.Username, dir, port, host, strings.Join(config, "\n"))
	b := &Broker{Addresses: Addresses{MQTT: addr}, Dir: dir}
	b.Argv = []string{bin, "-c", file}
	b.Ready = Listening(addr)
	return b, os.WriteFile(file, []byte(text), 0o600)
}
