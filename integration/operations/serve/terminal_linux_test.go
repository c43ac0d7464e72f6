package serve

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// startAtTerminal starts a command at a pseudoterminal. It is killed when the test ends.
func startAtTerminal(t *testing.T, line string) (screen *os.File) {
	t.Helper()
	screen, terminal := openTerminal(t)
	defer terminal.Close()

	cmd := exec.CommandContext(t.Context(), harness.Binary(t), strings.Fields(line)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
	harness.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return screen
}

// readUntil returns what a terminal shows up to a text.
func readUntil(t *testing.T, screen io.Reader, text string) (shown string) {
	t.Helper()
	for next := make([]byte, 1); !strings.HasSuffix(shown, text); shown += string(next) {
		if _, err := screen.Read(next); err != nil {
			t.Fatalf("got %q and the error %v, want %q", shown, err, text)
		}
	}
	return shown
}

func TestPasswordsAreAskedForAndNotShownAtATerminal(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)

	for i, line := range []string{"user create d1 --tags management", "user password d1", "hash-password"} {
		password := fmt.Sprint("hunter2-", i)
		screen := startAtTerminal(t, line)
		var shown string
		for _, prompt := range []string{"Password: ", "Repeat password: "} {
			shown += readUntil(t, screen, prompt)
			wait.Equal(t, "the echo of "+line, false, func() bool {
				state, err := unix.IoctlGetTermios(int(screen.Fd()), unix.TCGETS)
				return err != nil || state.Lflag&unix.ECHO != 0
			})
			fmt.Fprintln(screen, password)
		}

		rest, _ := io.ReadAll(screen) // ends with EIO
		shown += string(rest)
		if strings.Contains(shown, password) {
			t.Errorf("%s: got %q, want no password", line, shown)
		}
		if strings.HasPrefix(line, "user") {
			b.API().As("d1", password).Must(t, "GET", "whoami", nil)
		}
	}
}

func TestStartAtATerminalEndsWithAddressesAndLogin(t *testing.T) {
	const listeners = " --amqp 127.0.0.1:0 --mqtt 127.0.0.1:0 --kafka 127.0.0.1:0 --http 127.0.0.1:0"
	addresses := regexp.MustCompile(`Console +http://127.0.0.1:\d+/\s+AMQP +\S+:\d+\s+MQTT +\S+:\d+\s+Kafka +\S+:\d+`)

	for flags, want := range map[string]string{
		"": "Log in as guest with the password guest.",
		" --admin-user anna --admin-password hunter2": "Log in as anna.",
	} {
		t.Run(want, func(t *testing.T) {
			t.Chdir(t.TempDir())
			got := readUntil(t, startAtTerminal(t, "serve"+listeners+flags), "Ctrl-C")
			if !addresses.MatchString(got) || !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
				t.Errorf("got %q, want the addresses, %q and no other password", got, want)
			}
		})
	}

	if got := harness.Start(t).AllOutput(); strings.Contains(got, "Log in as") {
		t.Errorf("without a terminal: got %q, want only log lines", got)
	}
}

func TestStatusAtATerminalWrapsAllButCommands(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	queue := strings.Repeat("q", 50)
	command(t, 0, "user create app secret")
	command(t, 0, "rule allow app read queue other")
	command(t, 1, "sub "+queue+" --user app --password secret --server "+b.AMQP)

	shown := wait.Value(t, "the status", func() string { return atTerminal(t, "status", "") },
		func(got string) bool { return strings.Contains(got, "queue "+queue+" --tenant=/\r\n") })

	for line := range strings.SplitSeq(shown, "\r\n") {
		if len(line) > 80 && !strings.HasPrefix(line, "          trivium rule allow app ") {
			t.Errorf("got the line %q, want at most 80 columns", line)
		}
	}
}
