package retention

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The queue "jobs" of makeGap has the stuck message at offset 0, a gap, and its last message at lastOffset.
const lastOffset = 8 * mib / messageSize

// makeGap leaves the stuck message and the last one in the queue "jobs". take delivers the stuck message.
func (s *site) makeGap(take func() amqp.Delivery) {
	s.t.Helper()
	s.declare("jobs", amqp.Table{"x-retention": 0})
	stuck := take()
	s.work(lastOffset*messageSize, "", amqp.Publishing{})
	s.command("backup", "--file", filepath.Join(s.t.TempDir(), "flush.tar"), "--rate", "0") // flushes the last messages

	wait.Equal(wait.Within(s.t, patience), "the topic's messages", 2, func() int64 {
		return harness.Get[struct{ Messages int64 }](s.t, s.API(), "topics/%2F/jobs").Messages
	})
	harness.Must(s.t, stuck.Nack(false, true))
	s.awaitReady(1)
}

func (s *site) holdJob() amqp.Delivery { return s.hold("") }

func (s *site) awaitReady(want int) {
	s.t.Helper()
	wait.Equal(s.t, "the ready messages", want, func() int {
		q, err := s.ch.QueueDeclarePassive("jobs", true, false, false, false, nil)
		harness.Must(s.t, err)
		return q.Messages
	})
}

// wantKafkaStart checks the earliest offset and a fetch below it.
func wantKafkaStart(t *testing.T, at harness.Addresses, want int64) {
	t.Helper()
	admin := kadm.NewClient(at.DialKafka(t))
	for what, list := range map[string]func() (kadm.ListedOffsets, error){
		"earliest offset":  func() (kadm.ListedOffsets, error) { return admin.ListStartOffsets(t.Context(), "jobs") },
		"offset at time 1": func() (kadm.ListedOffsets, error) { return admin.ListOffsetsAfterMilli(t.Context(), 1, "jobs") },
	} {
		offsets, err := list()
		harness.Must(t, err)
		if got, _ := offsets.Lookup("jobs", 0); got.Offset != want {
			t.Errorf("%s = %d, %v, want %d", what, got.Offset, got.Err, want)
		}
	}

	for _, offset := range []int64{0, 3} {
		from := map[string]map[int32]kgo.Offset{"jobs": {0: kgo.NewOffset().At(offset)}}
		reader := at.DialKafka(t, kgo.ConsumePartitions(from), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		if fetches := reader.PollFetches(t.Context()); !errors.Is(fetches.Err(), kerr.OffsetOutOfRange) {
			t.Errorf("fetch from %d = %d records, %v, want OFFSET_OUT_OF_RANGE", offset, fetches.NumRecords(), fetches.Err())
		}
		reader.Close()
	}
}

func TestReadersOfTheCompleteHistoryStartAfterTheGap(t *testing.T) {
	slow.Skip(t)
	onOneAndThreeNodes(t, func(t *testing.T, s *site) {
		s.makeGap(s.holdJob)

		for _, n := range s.Nodes {
			wantKafkaStart(t, n.Addresses, lastOffset)
		}

		for _, from := range []any{"first", int64(0), time.Unix(1, 0), "1D"} {
			ch := s.channel()
			harness.Must(t, ch.Qos(1, 0, false))
			deliveries, err := ch.Consume("jobs", "", false, false, false, false, amqp.Table{"x-stream-offset": from})
			harness.Must(t, err)
			if got := harness.Receive(t, deliveries).Headers["x-stream-offset"]; got != int64(lastOffset) {
				t.Errorf("a replay from %v starts at %v, want %d", from, got, lastOffset)
			}
		}

		var offsets kadm.Offsets
		offsets.AddOffset("jobs", 0, 3, -1)
		harness.Must(t, kadm.NewClient(s.DialKafka(t)).CommitAllOffsets(t.Context(), "lagging", offsets))
		if p := s.awaitProblem("unused_groups"); !strings.Contains(p.Message, fmt.Sprint(lastOffset-3, " messages")) {
			t.Errorf("got the problem %q, want %d messages", p.Message, lastOffset-3)
		}

		s.restart()
		wantKafkaStart(t, s.Addresses, lastOffset)
	})
}

func TestToolsSeeTheStuckMessage(t *testing.T) {
	slow.Skip(t)
	onOneAndThreeNodes(t, func(t *testing.T, s *site) {
		s.makeGap(s.holdJob)

		for _, path := range []string{"logs/%2F/jobs/messages?from=start", "logs/%2F/jobs/search?text=stuck+job"} {
			found := harness.Get[struct{ Messages []struct{ Offset int64 } }](t, s.API(), path).Messages
			if len(found) == 0 || found[0].Offset != 0 {
				t.Errorf("%s = %+v, want offset 0 first", path, found)
			}
		}
		if out := s.command("find", "the stuck job"); !strings.Contains(out, "jobs") {
			t.Errorf("find does not name the queue:\n%s", out)
		}

		harness.Must(t, s.SameChecksums(patience))

		s.declare("parked", nil)
		s.command("queue", "move", "jobs", "parked")
		s.wantOnly("parked", stuckBody)
	})
}

func TestRewindsKeepTheStuckMessage(t *testing.T) {
	slow.Skip(t)
	onOneAndThreeNodes(t, func(t *testing.T, s *site) {
		s.makeGap(s.holdJob)

		if out := s.command("group", "rewind", "jobs", "start"); !strings.Contains(out, "brings back 1 record") {
			t.Errorf("the rewind says %q, want 1 record", out)
		}
		s.awaitReady(2)

		alter := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		alter.GroupID = "jobs"
		alter.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic:      "jobs",
			Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: lastOffset}},
		}}
		client := s.DialKafka(t)
		wait.NoError(t, "a reset to the earliest offset", func() error {
			resp, err := alter.RequestWith(t.Context(), client)
			if err != nil || resp.ErrorCode != 0 {
				return fmt.Errorf("response %+v: %w", resp, err)
			}
			return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		})
		s.awaitReady(2)

		var offsets kadm.Offsets
		offsets.AddOffset("jobs", 0, 5, -1)
		deleted, err := kadm.NewClient(client).DeleteRecords(t.Context(), offsets)
		harness.Must(t, err)
		if got, _ := deleted.Lookup("jobs", 0); got.Err == nil {
			t.Errorf("DeleteRecords beyond the stuck message = %+v, want an error", got)
		}

		s.command("group", "rewind", "jobs", "5", "--discard")
		s.awaitReady(1)
		if d := s.get(s.ch, "jobs"); len(d.Body) != messageSize {
			t.Errorf("after a move into the gap, the first message has %d bytes, want the last message", len(d.Body))
		}
	})
}

func TestRedriveFindsTheDeadLetterBeforeTheGap(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s := startSite(t, 1)
	s.makeGap(func() amqp.Delivery {
		s.declare("origin", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs"})
		harness.PublishConfirmed(t, s.ch, "", "origin", amqp.Publishing{Body: stuckBody})
		harness.Must(t, s.get(s.ch, "origin").Reject(false))
		return s.get(s.channel(), "jobs")
	})

	// Without the dead-letter exchange, the preview has to read the queue.
	_, err := s.ch.QueueDelete("origin", false, false, false)
	harness.Must(t, err)
	s.declare("origin", nil)
	if preview := harness.Get[map[string]bool](t, s.API(), "queues/%2F/jobs/redrive"); !preview["dead_letters"] {
		t.Errorf("preview = %v, want dead letters", preview)
	}

	s.command("queue", "redrive", "jobs")
	s.wantOnly("origin", stuckBody)
}

func TestBackupKeepsBothStarts(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	s := startSite(t, 1)
	s.makeGap(s.holdJob)
	archive, dir := filepath.Join(t.TempDir(), "backup.tar"), filepath.Join(t.TempDir(), "data")

	s.command("backup", "--file", archive, "--rate", "0")
	harness.ExpectOutput(t, 0, []string{"restore", "--from", archive, "--data", dir})
	restored := harness.StartAlone(t, "--data", dir)

	wantKafkaStart(t, restored.Addresses, lastOffset)
	_, ch := restored.DialAMQP(t)
	if d := s.get(ch, "jobs"); !bytes.Equal(d.Body, stuckBody) {
		t.Errorf("the restored queue's first message has %d bytes, want the stuck one", len(d.Body))
	}
}
