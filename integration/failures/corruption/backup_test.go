package corruption

import (
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestBackupsAreIncompleteUntilTheLossOfASegmentIsAccepted(t *testing.T) {
	slow.Skip(t)
	b, count := corruptLog(t)
	backUp := func(at *harness.Broker, code int, want ...string) (dir string) {
		t.Helper()
		dir = t.TempDir()
		expectOutput(t, code, []string{"backup", "--url", "http://" + at.HTTP, "--to", dir, "--rate", "0"}, want...)
		return dir
	}

	accept := func() {
		t.Helper()
		b.Stop()
		expectOutput(t, 0, []string{"recover", "--data", b.Dir, "--accept-loss"})
		b.Run()
	}

	backUp(b, 1, "incomplete")
	accept()
	wait.Contains(t, "the rewrite", "accepted the loss", func() string { return b.Output() })
	if got := b.Discards(t)["lost"]; got != len(lost) {
		t.Errorf("%d records count as lost, want %d", got, len(lost))
	}

	rest(t, count, offsets(t,
		b.DialKafka(t, kgo.ConsumeTopics("log"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())), count-len(lost)))
	backUp(b, 0)

	b.Stop()
	for _, name := range files(t, b, "group-1/segments/*.seg") {
		must(t, os.Remove(name))
	}
	b.Run()
	backUp(b, 1, "incomplete")
	accept()
	dir := t.TempDir()

	expectOutput(t, 0, []string{"restore", "--from", backUp(b, 0), "--data", dir})
	backUp(harness.Start(t, "--data", dir), 0)
}
