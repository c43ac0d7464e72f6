package serve

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sys/unix"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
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

func TestRepeatingMessagesAsksOnlyAtATerminal(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	for _, line := range []string{
		"queue create dead",
		"queue create copies",
		"queue create jobs --argument x-message-ttl=1 --argument x-dead-letter-exchange= --argument x-dead-letter-routing-key=dead",
		"pub jobs first --server " + b.AMQP,
		"pub jobs second --server " + b.AMQP,
	} {
		command(t, 0, line)
	}
	wait.Value(t, "the dead letters", func() string { return command(t, 0, "queue redrive dead --dry-run") },
		func(got string) bool { return strings.Contains(got, "would send back 2 messages") })

	for _, c := range []struct{ line, answer, want string }{
		{"queue replay dead copies", "n", "Replay 2 messages of 'dead'?"},
		{"queue replay dead copies", "n", "has not settled 2 messages"},
		{"queue replay dead copies --text first", "y", "Replay 1 message of 'dead'?"},
		{"queue replay dead copies --yes", "", ""},
		{"queue replay dead copies </dev/null", "", ""},
		{"queue purge copies --yes", "", "discarding 5 messages"},
		{"queue redrive dead", "n", "2 messages to queue 'jobs'"},
		{"queue redrive dead", "n", "nothing was changed"},
		{"queue redrive dead", "y", "Send back 2 messages of 'dead'?"},
	} {
		got, asks := atTerminal(t, c.line, c.answer), c.answer != ""
		if strings.Contains(got, "[y/N]") != asks || !strings.Contains(got, c.want) {
			t.Errorf("%s, answered with %q: got %q, want %q (with a question: %t)", c.line, c.answer, got, c.want, asks)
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

func TestLowerLimitsAskOnlyIfStoredMessagesExceedThem(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	for _, line := range []string{"queue create jobs", "topic create empty", "exchange create events", "exchange log events"} {
		command(t, 0, line)
	}
	for range 5 {
		harness.PublishConfirmed(t, ch, "", "jobs", amqp.Publishing{Body: []byte("job")})
		harness.PublishConfirmed(t, ch, "events", "key", amqp.Publishing{Body: []byte("event")})
	}

	var offsets kadm.Offsets
	offsets.AddOffset("events.log", 0, 1, -1)
	harness.Must(t, kadm.NewClient(b.DialKafka(t)).CommitAllOffsets(t.Context(), "readers", offsets))

	file := filepath.Join(t.TempDir(), "definitions.json")
	policies := `{"policies": [{"vhost": "/", "name": "p", "pattern": "jobs", "priority": 2, "definition": {"max-length": 1}}]}`
	harness.Must(t, os.WriteFile(file, []byte(policies), 0o600))

	// Each step sees what the earlier ones have left. One without an answer must not ask.
	for _, step := range []struct{ line, answer, want string }{
		{`policy set p jobs '{"max-length": 2}'`, "n", "queue 'jobs' in tenant '/' would drop 3 of 5 messages"},
		{`policy set p jobs '{"max-length": 2}' --operator`, "n", "would drop 3 of 5"},
		{`policy set p jobs '{"max-length-bytes": 4}'`, "n", "beyond 4 of"},
		{`policy set p jobs '{"expires": 1000}'`, "n", "would expire"},
		{"definitions import '" + file + "'", "n", "would drop 4 of 5"},
		{`policy set p jobs '{"max-length": 2}' --dry-run`, "", "would drop 3 of 5"},
		{"definitions import --dry-run '" + file + "'", "", "would drop 4 of 5"},
		{"definitions diff '" + file + "'", "", "would drop 4 of 5"},
		{"definitions apply '" + file + "' </dev/null", "", "nothing was changed"},
		{`policy set p jobs '{"max-length": 2, "overflow": "reject-publish"}'`, "", "Set policy"},
		{`policy set p jobs '{"message-ttl": 1, "retention-age": 0}'`, "", "Set policy"},
		{`policy set p jobs '{"max-length": 5}' --priority 1`, "", "Set policy"},
		{`policy set fallback jobs '{"max-length": 4}'`, "", "Set policy"},
		{"policy delete p", "n", "would drop 1 of 5"},
		{"policy delete p", "y", "Deleted policy"},
		{`policy set fallback jobs '{"max-length": 3}' --yes`, "", "would drop 1 of 4"},
		{`policy set fallback jobs '{"max-length": 2}' </dev/null`, "", "would drop 1 of 3"},
		{"definitions import - <'" + file + "'", "", "would drop 1 of 2"},

		{"topic alter events.log --retention 1ms", "n", "up to 5 of its records"},
		{"topic alter events.log --config retention.bytes=10", "n", "lower size limit"},
		{"topic alter events.log --config cleanup.policy=compact", "n", "compaction"},
		{"topic create events.log --retention 1ms", "n", "up to 5 of its records"},
		{"exchange log events --retention 1ms", "n", "up to 5 of its records"},
		{"topic alter events.log --retention 1d --config retention.bytes=100000", "", "Updated topic"},
		{"topic alter empty --retention 1ms", "", "Updated topic"},
		{"topic create new --retention 1ms", "", "Created topic"},

		{"group rewind readers 3", "n", "skips 2 records that it has not read"},
		{"group rewind readers 3", "y", "has skipped 2 records"},
		{"group rewind readers start", "n", "brings back 3 messages"},
		{"group rewind readers start", "y", "brings back 3 records"},
		{"group rewind readers end", "n", "skips 5 records that it has not read"},
		{"group rewind readers end </dev/null", "", "has skipped 5 records"},
		{"group rewind jobs end", "n", "discards 1 message"},
		{"group rewind jobs end", "y", "has discarded 1 message"},

		{"queue create full --argument x-max-length=0 --argument x-overflow=reject-publish", "", "Created queue"},
		{"route set r events.log full --exchange '' --from-beginning", "", "Set route"},
		{"route delete r", "y", "skipping 5 records that it has not routed"},
	} {
		got, asks := atTerminal(t, step.line, step.answer), step.answer != ""
		if strings.Contains(got, "[y/N]") != asks || !strings.Contains(got, step.want) {
			t.Errorf("%s, answered with %q: got %q, want %q (with a question: %t)", step.line, step.answer, got, step.want, asks)
		}
	}
}

func TestTopicPermissionCommandTakesTheDefaultExchange(t *testing.T) {
	t.Setenv("TRIVIUM_URL", "http://"+harness.Start(t).HTTP)

	harness.ExpectOutput(t, 0, []string{"topic-permission", "set", "guest", "", ".*", ".*"}, "has no effect")
	harness.ExpectOutput(t, 2, []string{"topic-permission", "clear", "guest", ""}, "EXCHANGE is empty") // it would clear all
}
