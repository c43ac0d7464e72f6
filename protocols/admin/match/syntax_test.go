package match

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestPatternsInAnotherSyntaxGetAWarning(t *testing.T) {
	name := func(text string) string { return nameSyntax(kernel.ACL{Name: text}) }
	for syntax, c := range map[string]struct {
		check        func(string) string
		right, wrong string // separated by spaces
	}{
		"regular expression": {
			RegexpSyntax, `.* ^$ ^orders\. orders.* ^a\d*$ [a-z]* ^(a|b)+$ [#/+] ^{username}-.*`,
			`orders* orders\.* orders.# dev/+/x dev/# #`,
		},
		"name": {name, `* orders.eu $share/g/orders a+b 50%`,
			`pay.* pay* ^pay pay$ pay\..+ pay.# dev/+/x (a|b) {username} q-%u q?`},
		"filter": {filterSyntax, `# dev/+/cmd $SYS/# dev/{username}/# a.b 5%cut`,
			`secret/* ^dev dev/%u/# %c dev/${username} $share/g/a`},
	} {
		for pattern := range strings.FieldsSeq(c.right) {
			if got := c.check(pattern); got != "" {
				t.Errorf("the %s %s: got %q, want no warning", syntax, pattern, got)
			}
		}
		for pattern := range strings.FieldsSeq(c.wrong) {
			if c.check(pattern) == "" {
				t.Errorf("the %s %s: got no warning, want one", syntax, pattern)
			}
		}
	}
}

func TestWarningProposesAPrefix(t *testing.T) {
	for pattern, want := range map[string]string{
		"pay.*":    "pay.",
		"^pay":     "pay",
		`^pay\..*`: "pay.",
		"pay.#":    "pay.",
		".*":       "",
		"*.eu":     "",
	} {
		if got := literalPrefix(pattern); got != want {
			t.Errorf("prefix for %s: got %q, want %q", pattern, got, want)
		}
	}
}

func TestReportDoesNotGrowWithTheObjects(t *testing.T) {
	b := newBuilder(t.Context())
	for i := 100000; i > 0; i-- {
		b.add(class{"queue", Gets, ""}, fmt.Sprintf("q%06d", i))
		b.add(class{"queue", Takes, fmt.Sprint(i % 1000)}, "q")
	}

	report := b.report(describeObjects)

	if got, want := report.Matches[0].Text, "100000 queues (q000001, q000002, q000003, q000004, q000005 and 99995 more)"; got != want {
		t.Errorf("the first match: got %q, want %q", got, want)
	}
	if len(report.Matches) != maxLines || !report.Partial {
		t.Errorf("got %d matches and partial %t, want %d and true", len(report.Matches), report.Partial, maxLines)
	}
}

func TestCanceledRequestExaminesNothingMore(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	b := newBuilder(ctx)

	cancel()

	if b.hasTime() || !b.report(describeObjects).Partial {
		t.Error("after the request's end: got time left or a complete report, want neither")
	}
}
