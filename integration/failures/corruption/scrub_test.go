package corruption

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The scrub finds and reports corruption in unread segments.
func TestScrub(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--storage-scrub-interval", "1s", "--storage-scrub-rate", "1GiB")

	produceUntilFlushed(t, b, "log")
	const pass = `trivium_log_scrub_passes_total{data_group="1"} `
	wait.For(t, "a pass", func() bool {
		text := b.Metrics(t)
		return strings.Contains(text, pass) && !strings.Contains(text, pass+"0") &&
			!strings.Contains(text, `trivium_log_scrub_bytes_total{data_group="1"} 0`)
	})
	expectMetrics(t, b, `trivium_log_scrub_corrupt_segments{data_group="1"} 0`)
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, b.Output())
	}

	segment := files(t, b, "group-1/segments/*.seg")[0]
	for _, i := range lost {
		flipAt(t, segment, string(numbered(i, false)))
	}

	b.Run()
	wait.Contains(t, "the metrics", `trivium_log_scrub_corrupt_segments{data_group="1"} 1`, func() string { return b.Metrics(t) })
	acceptLoss(t, b)
	for _, want := range []string{"scrub found a corrupt segment", "failed to read records"} {
		if out := b.Output(); !strings.Contains(out, want) {
			t.Errorf("the log lacks %q:\n%s", want, out)
		}
	}

	c := b.DialKafka(t, kgo.MaxVersions(kversion.V2_8_0())) // topics by name
	if code, first := fetch(t, c, 10); code != 0 || first != 13 {
		t.Errorf("fetch at 10: %v, from %d", kerr.ErrorForCode(code), first)
	}
	if code := b.Stop(); code != 0 {
		t.Errorf("exit code %d\n%s", code, b.Output())
	}
}
