package superset

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// byBackend returns a subscription of a session whose client ID is in no filter.
func byBackend(filter string) Subscription { return Subscription{ClientID: "backend", Filter: filter} }

// leader adds filters one at a time, and counts the commits.
type leader struct {
	list    []string
	set     Set
	commits int
}

func (c *leader) subscribe(t *testing.T, filter string) {
	t.Helper()
	if c.set.Covers(byBackend(filter)) {
		return
	}
	next := c.set.Add(byBackend(filter))
	c.set = *New(next)

	if !c.set.Covers(byBackend(filter)) || len(next) <= len(c.list) || len(next) > MaxPatterns || !slices.IsSorted(next) {
		t.Fatalf("adding %q to %q gave %q, want a longer sorted list that covers it", filter, c.list, next)
	}

	for _, entry := range next {
		if len(entry) > len(routing.ExactPrefix)+maxPatternBytes {
			t.Fatalf("adding %q gave a pattern of %d bytes", filter, len(entry))
		}
	}

	c.list = next
	c.commits++
}

func tableOf(list []string) *routing.Table {
	return routing.New("/").PutTopic(&routing.Topic{
		Topic: &kernel.Topic{Name: routing.InboxTopic(1), Kind: kernel.Inbox, Filters: list},
	})
}

func TestFleetsConverge(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	word := func() string { return strings.Map(func(rune) rune { return 'a' + random.Int32N(26) }, "........") }
	for _, tc := range []struct {
		name      string
		prefix    func(i int) string
		commits   int
		unmatched string
	}{
		{"one level", func(i int) string { return fmt.Sprint("dev/", i) }, 8, "dev/7/telemetry"},
		{"first level", func(i int) string { return fmt.Sprint("d", i) }, 8, "d7/telemetry"},
		{"IDs without digits", func(int) string { return "dev/" + word() }, 8, "dev/x/telemetry"},
		{"two levels in order", func(i int) string {
			return fmt.Sprintf("site/%c/dev/%d", 'A'+i/200, i)
		}, 32, "site/A/dev/7/telemetry"},
		{"two levels at random", func(int) string { return "site/" + word() + "/dev/" + word() }, 8, "site/A/dev/7/telemetry"},
		{"reserved first level", func(i int) string { return fmt.Sprint("$d", i) }, 8, "d7/cmd"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var c leader
			for i := range 2000 {
				prefix := tc.prefix(i)
				c.subscribe(t, prefix+"/cmd")
				c.subscribe(t, prefix+"/cfg/#")
			}

			if c.commits > tc.commits {
				t.Errorf("got %d commits, want at most %d: %q", c.commits, tc.commits, c.list)
			}
			if m := tableOf(c.list).Name(tc.unmatched); len(m.Inboxes) > 0 {
				t.Errorf("%q matches %s, want no match", c.list, tc.unmatched)
			}
		})
	}
}

func TestSeveralCommandTopicsDoNotMatchTelemetry(t *testing.T) {
	var c leader
	for i := range 100 {
		for _, kind := range []string{"cmd", "ota", "reboot", "shadow", "jobs", "time"} {
			c.subscribe(t, fmt.Sprintf("dev/%d/%s", i, kind))
		}
	}
	if m := tableOf(c.list).Name("dev/1/telemetry"); len(m.Inboxes) > 0 {
		t.Errorf("%q matches telemetry, want no match", c.list)
	}
}

func TestBuilderDropsCoveredPatterns(t *testing.T) {
	var b Builder
	for i := range 1000 {
		b.Add(byBackend(fmt.Sprintf("dev/%d/cmd", i)))
		b.Add(byBackend(fmt.Sprintf("dev/%d/cfg/#", i)))
	}
	if got, want := b.List(), []string{routing.ExactPrefix + "dev/+/cmd", "dev/+/cfg/#"}; !slices.Equal(got, want) {
		t.Errorf("list = %q, want %q", got, want)
	}
}

func TestWildcardSubscriptionDoesNotMatchQueues(t *testing.T) {
	var c leader
	for _, filter := range []string{"#", "+", "alerts"} {
		c.subscribe(t, filter)
	}
	table := tableOf(c.list)
	for queue, want := range map[string]int{"orders": 0, "alerts": 1} {
		if got := len(table.Subscribers(queue, nil).Inboxes); got != want {
			t.Errorf("a write to the queue %s finds %d inboxes by %q, want %d", queue, got, c.list, want)
		}
	}
}

// randomLevel returns one of about the given number of levels, some of them unusual.
func randomLevel(random *rand.Rand, values int) string {
	switch n := random.IntN(values); random.IntN(24) {
	case 0:
		return ""
	case 1, 2, 3:
		return fmt.Sprint("$s", n)
	case 4:
		return strings.Repeat("x", 240+n%30)
	default:
		return fmt.Sprint("v", n)
	}
}

// randomFilter returns a valid filter and a name that it may match.
func randomFilter(random *rand.Rand, values, depth int) (filter, name string) {
	var levels, words []string
	for range 1 + random.IntN(depth) {
		level := randomLevel(random, values)
		words = append(words, level)
		if random.IntN(8) == 0 {
			level = "+"
		}
		levels = append(levels, level)
	}

	if random.IntN(4) == 0 {
		levels = append(levels[:len(levels)-random.IntN(2)], "#")
		for range random.IntN(3) {
			words = append(words, randomLevel(random, values))
		}
	}

	filter, name = strings.Join(levels, "/"), strings.Join(words, "/")
	if filter == "" || name == "" {
		return randomFilter(random, values, depth)
	}
	return filter, name
}

// TestSupersetLosesNoName checks random filters against the matching of retained messages.
func TestSupersetLosesNoName(t *testing.T) {
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		values := []int{3, 40, 1 << 20}[seed%3]
		depth := []int{2, 4, 8, 24}[seed%4]
		var c leader
		var rebuilt Builder
		names := make(map[string]string)
		for range 2000 {
			filter, name := randomFilter(random, values, depth)
			c.subscribe(t, filter)
			rebuilt.Add(byBackend(filter))
			names[filter] = name
		}

		t.Logf("%d values, %d levels: %d commits, %d patterns after a rebuild", values, depth, c.commits, len(rebuilt.List()))
		for _, list := range [][]string{c.list, rebuilt.List()} {
			table, set := tableOf(list), New(list)
			for filter, name := range names {
				if !set.Covers(byBackend(filter)) {
					t.Fatalf("seed %d: %q does not cover %q", seed, list, filter)
				}
				if retained.NewFilter(filter).Matches(name) && len(table.Name(name).Inboxes) == 0 {
					t.Fatalf("seed %d: %q matches %q, but %q does not", seed, filter, name, list)
				}
				if filter == name && len(name) <= kernel.MaxName && len(table.Subscribers(name, nil).Inboxes) == 0 {
					t.Fatalf("seed %d: %q misses a write to the queue %q", seed, list, name)
				}
			}
		}
	}
}

// TestCommitsAreBounded uses filters that share nothing that could be generalized.
func TestCommitsAreBounded(t *testing.T) {
	var c leader
	for i := range 5000 {
		first := []string{"a", "$a"}[i%2]
		last := []string{"", "/#"}[i/2%2]
		c.subscribe(t, fmt.Sprint(first, i, strings.Repeat(fmt.Sprint("/", i), i/4%20), last))
	}
	if c.commits > MaxPatterns {
		t.Errorf("got %d commits, want at most %d", c.commits, MaxPatterns)
	}
}
