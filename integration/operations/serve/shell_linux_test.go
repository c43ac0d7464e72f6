package serve

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sys/unix"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// openTerminal returns the two ends of a pseudoterminal.
func openTerminal(t *testing.T) (screen, terminal *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("no pseudoterminal: %v", err)
	}
	t.Cleanup(func() { screen.Close() })

	harness.Must(t, unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	harness.Must(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	harness.Must(t, err)
	return screen, terminal
}

// atTerminal runs a command line at a pseudoterminal on which answer is typed, and returns what the terminal shows.
func atTerminal(t *testing.T, line, answer string) string {
	t.Helper()
	screen, terminal := openTerminal(t)

	fmt.Fprintln(screen, answer)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `"$0" `+line, harness.Binary(t))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
	_ = cmd.Run() // the caller checks the output
	terminal.Close()

	shown, _ := io.ReadAll(screen) // ends with EIO
	return string(shown)
}

func TestDiscardingMessagesAsksOnlyAtATerminal(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	command(t, 0, "queue create jobs", "Created queue 'jobs'")
	command(t, 0, "queue create jobs", "exists already")
	command(t, 0, "queue create empty")

	for _, c := range []struct {
		line, answer, want string
		asks               bool
	}{
		{"queue purge jobs", "", "nothing was changed", true},
		{"queue delete jobs", "n", "discards 2 messages", true},
		{"queue purge jobs", "y", "discarding 3 messages", true},
		{"queue purge jobs --yes", "n", "discarding 1 message", false},
		{"queue purge jobs </dev/null", "n", "discarding 1 message", false},
		{"queue purge jobs 2>&1 | cat", "n", "discarding 1 message", false},
		{"queue delete empty", "n", "Deleted queue 'empty'", false},
		{"tenant delete /", "y", "add --yes", false},
	} {
		command(t, 0, "pub jobs m --server "+b.AMQP)
		got := atTerminal(t, c.line, c.answer)
		if strings.Contains(got, "[y/N]") != c.asks || !strings.Contains(got, c.want) {
			t.Errorf("%s, answered with %q: got %q, want %q (with a question: %t)", c.line, c.answer, got, c.want, c.asks)
		}
	}
}

func TestDeletingAnExchangeAsksIfMessagesAreDelayed(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	arguments := amqp.Table{"x-delayed-type": "fanout"}
	harness.Must(t, ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, arguments))
	command(t, 0, "exchange create plain")
	harness.PublishConfirmed(t, ch, "later", "", amqp.Publishing{Headers: amqp.Table{"x-delay": 3600000}})

	for name, want := range map[string]string{"later": "nothing was changed", "plain": "Deleted exchange"} {
		if got := atTerminal(t, "exchange delete "+name, "n"); !strings.Contains(got, want) {
			t.Errorf("exchange delete %s, answered with n: got %q, want %q", name, got, want)
		}
	}
}
