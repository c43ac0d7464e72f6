package tiered

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type tierStatus struct {
	Lost []lostRange
}

type lostRange struct {
	First int `json:"first_offset"`
	Last  int `json:"last_offset"`
}

func statusOf(t *testing.T, at harness.Addresses) tierStatus {
	t.Helper()
	return harness.Get[tierStatus](t, at.API(), "tiered-storage")
}

// expectAllBut checks that the queue jobs delivers its n messages except the lost ones, which it counts.
func expectAllBut(t *testing.T, at harness.Addresses, n int, lost lostRange) {
	t.Helper()
	conn, ch := at.DialAMQP(t)
	defer conn.Close()

	deliveries := consumeAMQP(t, ch, "jobs", nil)
	expectAMQP(t, deliveries, 0, lost.First)
	expectAMQP(t, deliveries, lost.Last+1, n)
	if got, want := at.Discards(t)["lost"], lost.Last+1-lost.First; got != want {
		t.Errorf("%d messages count as lost, want %d", got, want)
	}

	client := consumeKafka(t, at, "jobs")
	defer client.Close()
	expectKafka(t, client, 0, lost.First)
	expectKafka(t, client, lost.Last+1, n)
}

func TestLostObjectIsReportedUntilItsLossIsAccepted(t *testing.T) {
	slow.Skip(t)
	for _, kind := range []string{"absent", "damaged"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			const n = 4 * perMiB
			s3 := s3server.Start(t)
			b := harness.Start(t, evictAtOnce(s3)...)
			_, ch := b.DialAMQP(t)
			harness.Declare(t, ch, "jobs")
			producer := newProducer(t, b.Addresses, "jobs")

			for range n / 8 { // so that a segment has several batches
				producer.write(t, 8)
			}
			awaitEvicted(t, b.Addresses, 3)

			b.Stop()
			key := segmentKeys(t, s3)[1]
			if kind == "absent" {
				harness.Must(t, s3.Store().Delete(t.Context(), key))
			} else {
				damage(t, s3, key)
			}

			b.Run()
			reader := consumeKafka(t, b.Addresses, "jobs")
			wait.Equal(wait.Within(t, patience), "the report of the loss", 1, func() int {
				reader.PollFetches(nil) //nolint:staticcheck // a nil context does not wait
				return len(statusOf(t, b.Addresses).Lost)
			})

			reader.Close()
			lost := statusOf(t, b.Addresses).Lost[0]
			offsets := fmt.Sprintf("offsets %d to %d", lost.First, lost.Last)
			harness.ExpectOutput(t, 1, cli(b.Addresses, "tiered-storage", "status"), "jobs", offsets)

			problems := func() string { return b.API().Must(t, http.MethodGet, "problems", nil) }
			wait.Contains(t, "the problems", "lost_records", problems)
			if state := harness.Get[struct{ State string }](t, b.API(), "queues/%2F/jobs").State; state != "blocked" {
				t.Errorf("the state of the queue is %s, want blocked", state)
			}
			if log := b.Output(); !strings.Contains(log, fmt.Sprint("first=", lost.First)) ||
				!strings.Contains(log, "topic=jobs") {
				t.Errorf("the log does not name the queue and its %s:\n%s", offsets, log)
			}

			archive := filepath.Join(t.TempDir(), "backup.tar")
			harness.ExpectOutput(t, 1, cli(b.Addresses, "backup", "--file", archive, "--rate", "0"), "incomplete")
			harness.ExpectOutput(t, 1, []string{"restore", "--check", "--from", archive}, "incomplete")
			harness.ExpectOutput(t, 1, cli(b.Addresses, "backup", "--bucket", "--rate", "0"), "incomplete")
			harness.ExpectOutput(t, 1, cli(b.Addresses, "backup", "verify"), "incomplete")
			if success, failures := b.Metric(t, "trivium_backup_last_success_timestamp_seconds"), b.Metric(t,
				"trivium_backup_failures_total"); success != 0 || failures != 1 {
				t.Errorf("the last success is at %v and %v backups have failed, want 0 and 1", success, failures)
			}

			for _, from := range [][]string{{"--from", archive}, {"--backup", "latest"}} {
				args := []string{"--data", t.TempDir()}
				if from[0] == "--backup" {
					args = append(args, s3.Args()...)
				}
				restore := slices.Concat([]string{"restore"}, from, args)
				harness.ExpectOutput(t, 1, restore, "--accept-loss")
				harness.ExpectOutput(t, 0, append(restore, "--accept-loss"))

				restored := harness.Start(t, args...)
				wait.Contains(wait.Within(t, patience), "the restored node gives up the messages", "accepted the loss",
					func() string { return restored.Output() })
				expectAllBut(t, restored.Addresses, n, lost)
				harness.ExpectOutput(t, 0, cli(restored.Addresses, "backup", "--to", t.TempDir(), "--rate", "0"))
				restored.Kill()
			}

			harness.ExpectOutput(t, 1, cli(b.Addresses, "accept-loss"), "--yes", "jobs", key)
			harness.ExpectOutput(t, 0, cli(b.Addresses, "accept-loss", "--yes"), "jobs", key)
			expectAllBut(t, b.Addresses, n, lost)
			harness.ExpectOutput(t, 0, cli(b.Addresses, "tiered-storage", "status"))
			wait.Value(t, "the problems without the loss", problems, func(list string) bool {
				return !strings.Contains(list, "lost_records")
			})
			harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "--bucket", "--rate", "0"))
			harness.ExpectOutput(t, 0, cli(b.Addresses, "backup", "verify"), "intact")
		})
	}
}

func TestChangedPrefixIsRefusedUntilTheObjectsAreCopied(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const n = 3 * perMiB
	s3 := s3server.Start(t)
	b := harness.Start(t, evictAtOnce(s3)...)
	declareStream(t, b.Addresses, "history")
	p := newProducer(t, b.Addresses, "history")
	p.write(t, n)

	awaitEvicted(t, b.Addresses, 2)
	b.Stop()
	keys := segmentKeys(t, s3)
	b.AddArgs("--object-store-prefix", "typo")
	b.Run()
	p.write(t, n)

	wait.For(wait.Within(t, patience), "a new segment and the refusal", func() bool {
		return metric(t, b.Addresses, "local_only_bytes") > 0 && strings.Contains(b.Output(), "refusing to use the object store")
	})
	harness.ExpectOutput(t, 1, cli(b.Addresses, "tiered-storage", "status"), "typo")
	harness.ExpectOutput(t, 1, cli(b.Addresses, "backup", "--bucket"), "typo")
	harness.ExpectOutput(t, 1, cli(b.Addresses, "tiered-storage", "relocate"), "copy them first")
	if got, lost := segmentKeys(t, s3), statusOf(t, b.Addresses).Lost; !slices.Equal(got, keys) || len(lost) > 0 {
		t.Fatalf("the objects are %q and %v are lost, want %q and none", got, lost, keys)
	}

	for _, key := range keys {
		harness.Must(t, s3.Store().Copy(t.Context(), key, "typo/"+key))
	}
	harness.ExpectOutput(t, 0, cli(b.Addresses, "tiered-storage", "relocate"), "typo")
	awaitEvicted(t, b.Addresses, 4)
	replayKafka(t, b.Addresses, "history", 2*n)
}

func TestDeletedQueueLeavesTheBucketAlthoughAStreamSharesItsSegments(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const ticks = 12
	s3 := s3server.Start(t)
	b := harness.Start(t, append(evictAtOnce(s3), "--tiered-storage-delete-delay", "0s")...)
	declareStream(t, b.Addresses, "heartbeat")
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "bulk")
	bulk := newProducer(t, b.Addresses, "bulk")

	for i := range uint32(ticks) {
		bulk.write(t, perMiB/2)
		harness.PublishConfirmed(t, ch, "", "heartbeat", amqp.Publishing{Body: binary.BigEndian.AppendUint32(nil, i)})
	}

	awaitEvicted(t, b.Addresses, 4)
	_, err := ch.QueueDelete("bulk", false, false, false)
	harness.Must(t, err)
	wait.For(wait.Within(t, patience), "less than 64 KiB of remote segments", func() bool {
		return metric(t, b.Addresses, "remote_bytes") < 64<<10
	})

	deliveries := consumeAMQP(t, ch, "heartbeat", "first")
	for i := range uint32(ticks) {
		if got := binary.BigEndian.Uint32(harness.Receive(t, deliveries).Body); got != i {
			t.Fatalf("got tick %d, want %d", got, i)
		}
	}
}
