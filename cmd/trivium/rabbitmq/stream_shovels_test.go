package rabbitmq

import (
	"strings"
	"testing"
)

// lineRecorder is an Output that only takes lines.
type lineRecorder struct {
	Output
	text string
}

func (r *lineRecorder) Line(text string) { r.text += text + "\n" }

func TestSkippingShovelThatRabbitMQNoLongerRunsIsReported(t *testing.T) {
	const own = `[
		{"vhost": "/", "name": "running", "value": {"src-migrated": "skip"}},
		{"vhost": "/", "name": "failed", "value": {"src-migrated": "skip"}},
		{"vhost": "/", "name": "deleted", "value": {"src-migrated": "skip"}},
		{"vhost": "/", "name": "repeating", "value": {"src-migrated": "repeat"}},
		{"vhost": "shop", "name": "unselected", "value": {"src-migrated": "skip"}}]`
	const theirs = `[
		{"vhost": "/", "name": "running", "state": "running"},
		{"vhost": "/", "name": "failed", "state": "terminated"}]`
	out := &lineRecorder{}
	m := &migration{
		Options: Options{Tenant: "/"},
		out:     out,
		c:       answering(t, own),
		source:  &rabbitMQ{api: answering(t, theirs)},
	}

	if err := m.warnOfSkippedMessages(); err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{
		"running":    false,
		"failed":     true,
		"deleted":    true,
		"repeating":  false,
		"unselected": false,
	} {
		if got := strings.Contains(out.text, "shovel '"+name+"'"); got != want {
			t.Errorf("warning about shovel %s: got %v, want %v, in %q", name, got, want, out.text)
		}
	}
}

func TestOperatorIsToldToLeaveASkippingShovelRunningAtRabbitMQ(t *testing.T) {
	for value, want := range map[string]string{
		`{"src-migrated": "skip"}`:   "leave it running",
		`{"src-migrated": "repeat"}`: "no longer runs it",
		`{}`:                         "no longer runs it",
	} {
		if got := startAdvice(definition{"value": []byte(value)}); !strings.Contains(got, want) {
			t.Errorf("advice for %s: got %q, want %q", value, got, want)
		}
	}
}
