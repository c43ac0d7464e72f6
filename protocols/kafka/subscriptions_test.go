package kafka

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// writeOnlyClient may do anything except read the topics whose name ends in "secret".
type writeOnlyClient struct{ authorizer }

func (c writeOnlyClient) MayList(op kernel.Operation, _, name string) bool {
	return op != kernel.OpRead || !strings.HasSuffix(name, "secret")
}

func TestRegexSelectsWholeNamesThatTheUserMayRead(t *testing.T) {
	n := newFake()
	addr, srv := start(t, n, nil)
	p := dial(t, addr)

	for _, name := range []string{"a", "ab", "a-secret", "ba", "c"} {
		p.createTopic(name, 1)
	}
	cl, err := n.Connect(kernel.Identity{}, kernel.ConnectionInfo{}, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	cl.access = writeOnlyClient{cl.access}
	c := &conn{srv: srv, client: cl}
	for pattern, want := range map[string][]string{"a.*": {"a", "ab", "c"}, "a|b": {"a", "c"}, `\Qab`: {"ab", "c"}} {
		topics, err := c.resolve(coordinator.Subscription{Names: []string{"c", "missing"}, Regex: pattern})
		var got []string
		for _, topic := range topics {
			got = append(got, topic.Name)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %v and error %v, want %v", pattern, got, err, want)
		}
	}

	for _, pattern := range []string{
		"(", "a)|(b", `(a)\1`, strings.Repeat("(ab){1000}", 20), strings.Repeat("a", maxRegexBytes+1),
	} {
		if _, err := c.resolve(coordinator.Subscription{Regex: pattern}); err == nil {
			t.Errorf("%.30s: got no error, want one", pattern)
		}
	}

	for i := range maxRegexResults + 10 {
		_, _ = srv.regexes.match(cl, fmt.Sprint(i)) // only the cache matters
	}
	if got := len(srv.regexes.results); got > maxRegexResults {
		t.Errorf("got %d cached results, want at most %d", got, maxRegexResults)
	}
}
