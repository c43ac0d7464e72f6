package pubsub

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"os/exec"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const mebibyte = 1 << 20

// queueOfNoise returns a queue with count messages, and the random payload that they all have.
func queueOfNoise(t *testing.T, count, size int) (queue string, payload []byte) {
	t.Helper()
	queue, payload = harness.Name("large"), make([]byte, size)
	rand.Read(payload)
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, queue)
	harness.Must(t, ch.Confirm(false))
	for range count {
		harness.PublishConfirmed(t, ch, "", queue, amqp.Publishing{Body: payload})
	}
	return queue, payload
}

// startPiped starts a command whose output the caller reads at its own pace.
func startPiped(t *testing.T, args ...string) (*exec.Cmd, *bufio.Reader) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), args...)
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	harness.Must(t, err)
	harness.Must(t, cmd.Start())
	return cmd, bufio.NewReader(out)
}

// wantPeakBelow checks the most memory that a running command has had.
func wantPeakBelow(t *testing.T, cmd *exec.Cmd, limit int64) {
	t.Helper()
	peak := harness.PeakMemory(cmd.Process.Pid)
	t.Logf("peak: %d MiB", peak/mebibyte)
	if peak > limit {
		t.Errorf("the command has taken %d MiB, want at most %d", peak/mebibyte, limit/mebibyte)
	}
}

func TestExportPrintsWholePayloadsPageByPage(t *testing.T) {
	slow.Skip(t)
	const count = 20
	queue, payload := queueOfNoise(t, count, kernel.MaxPayload)

	cmd, out := startPiped(t, "queue", "search", queue, "--limit", "0", "-o", "json", "--url", "http://"+shared.HTTP)

	list := json.NewDecoder(out)
	_, err := list.Token()
	harness.Must(t, err)
	for i := range count {
		if i == count-1 { // the command cannot end before this message is read
			wantPeakBelow(t, cmd, 200*mebibyte)
		}
		var m struct{ Payload []byte }
		harness.Must(t, list.Decode(&m))
		if !bytes.Equal(m.Payload, payload) {
			t.Fatalf("message %d has %d other bytes, want its payload of %d", i, len(m.Payload), len(payload))
		}
	}
	if end, err := list.Token(); end != json.Delim(']') {
		t.Errorf("after the messages: got %v, %v, want the end of the list", end, err)
	}
	harness.Must(t, cmd.Wait())
}

func TestSubscriberWithASlowOutputHoldsFewLargeMessages(t *testing.T) {
	slow.Skip(t)
	const count, size = 100, 4 * mebibyte
	for _, protocol := range []string{"amqp", "amqp10", "mqtt"} {
		t.Run(protocol, func(t *testing.T) {
			source, _ := queueOfNoise(t, count, size)
			if protocol == "mqtt" {
				source = "$queue/" + source
			}

			cmd, out := startPiped(t, arguments("sub", protocol, source, "--count", "100")...)

			// The output is read only once the command has stopped growing.
			var peak int64
			unchanged := 0
			wait.AtLeast(t, "the polls without growth", 50, func() int {
				if now := harness.PeakMemory(cmd.Process.Pid); now > peak+mebibyte {
					peak, unchanged = now, 0
				}
				unchanged++
				return unchanged
			})
			_, err := io.CopyN(io.Discard, out, (count-1)*(size+1))
			harness.Must(t, err)
			wantPeakBelow(t, cmd, 200*mebibyte)
			_, err = io.CopyN(io.Discard, out, size+1)
			harness.Must(t, err)
			harness.Must(t, cmd.Wait())
		})
	}
}

func TestUnclosedJSONStringIsRefusedEarly(t *testing.T) {
	slow.Skip(t)
	input := strings.NewReader(`{"payload": "` + strings.Repeat("x", 100*mebibyte))
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), arguments("pub", "amqp", harness.Name("jobs"), "--json")...)
	cmd.Stdin = input

	out, err := cmd.CombinedOutput()

	if err == nil || !strings.Contains(string(out), "line 1: the message is longer than 32 MiB") || input.Len() < 50*mebibyte {
		t.Errorf("got %v and %q with %d MiB unread, want a refusal after about 32 MiB", err, out, input.Len()/mebibyte)
	}
}

func TestLargestPayloadOfControlCharactersIsLoaded(t *testing.T) {
	slow.Skip(t)
	queue := harness.Name("zeros")
	manage(t, "queue", "create", queue)

	publishLines(t, `{"payload": "`+strings.Repeat(`\u0000`, kernel.MaxPayload)+`"}`, arguments("pub", "amqp", queue, "--json"))

	_, ch := shared.DialAMQP(t)
	if d, _, err := ch.Get(queue, true); err != nil || !bytes.Equal(d.Body, make([]byte, kernel.MaxPayload)) {
		t.Errorf("got %d bytes and %v, want %d zeros", len(d.Body), err, kernel.MaxPayload)
	}
}

func TestPacketLimitAboveWhatCanBeStoredIsNamed(t *testing.T) {
	slow.Skip(t)
	setting := []string{"--mqtt-max-packet", "64MiB"}
	harness.ExpectOutput(t, 0, append([]string{"config", "check", "--allow-warnings"}, setting...), "mqtt.max_packet", "at most 16 MiB")
	b := harness.Start(t, setting...)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "firmware")

	code := wiretest.Open(t, b.MQTT, wiretest.ConnectRequest{Version: wire.V5, Clean: true}).
		Publish("firmware", strings.Repeat("x", 20_000_000))

	if code < wire.UnspecifiedError {
		t.Errorf("PUBACK 0x%02x, want a refusal", code)
	}
	for _, want := range []string{"mqtt.max_packet is 64 MiB", "the message needs 200000", "no setting raises that limit"} {
		wait.Contains(t, "the status", want, func() string {
			out, _ := harness.Command(t, harness.Timeout, "status", "--url", "http://"+b.HTTP)
			return out
		})
	}
}
