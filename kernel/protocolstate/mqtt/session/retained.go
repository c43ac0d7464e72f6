package session

import (
	"context"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
)

// Cursor reads the retained messages and $SYS statistics that match a filter. It is not safe for
// concurrent use.
type Cursor struct {
	stored *retained.Cursor
	load   func() ([]kernel.Retained, error) // collects the statistics for system; nil once it has done so
	system []kernel.Retained                 // statistics that were not returned yet, by name
}

// Retained opens a cursor for the filter of a subscription that is not shared.
func (s *Session) Retained(filter string) *Cursor {
	t := s.client.Tenant()
	c := &Cursor{stored: s.service.cfg.Retained.Open(t, filter)}
	if strings.HasPrefix(filter, "$SYS/") {
		c.load = func() ([]kernel.Retained, error) { return s.service.figures(t, retained.NewFilter(filter).Matches) }
	}
	return c
}

// probeRetained sets NoRetained in the results of several subscriptions, with one request.
func (s *Session) probeRetained(ctx context.Context, specs []Spec, out []Subscribed) {
	if len(specs) < 2 {
		return
	}

	filters := make([][]byte, 0, len(specs))
	indexes := make([]int, 0, len(specs))
	for i := range specs {
		filter := specs[i].Subscription.Filter
		if out[i].Err == nil && out[i].Consumer == nil && !specs[i].SkipsRetained && !strings.HasPrefix(filter, "$SYS/") {
			filters = append(filters, []byte(filter))
			indexes = append(indexes, i)
		}
	}
	if len(filters) < 2 {
		return
	}

	for i, empty := range s.service.cfg.Retained.Probe(ctx, s.client.Tenant(), filters) {
		out[indexes[i]].NoRetained = empty
	}
}

// Matcher returns a function that reports whether a cursor for the filter covers a topic name. The
// function is not safe for concurrent use.
func Matcher(filter string) func(name string) bool { return retained.NewFilter(filter).Matches }

// Next is retained.Cursor.Next. It can be called again after CodeUnavailable.
func (c *Cursor) Next(max, bytes int, admit func(bytes int) bool) (list []kernel.Retained, more bool, err error) {
	if c.load != nil {
		if c.system, err = c.load(); err != nil {
			return nil, true, err
		}
		c.load = nil
	}

	if list, more, err = c.stored.Next(max, bytes, admit); err != nil || len(c.system) == 0 {
		return list, more, err
	}
	n := len(list)
	for len(c.system) > 0 && (!more || (n > 0 && compareNames(c.system[0], list[n-1]) < 0)) {
		list, c.system = append(list, c.system[0]), c.system[1:]
	}
	slices.SortFunc(list, compareNames)
	return list, more, nil
}

// RetainedAgain rereads one version of a retained message. ok is false if it was replaced or
// deleted.
func (s *Session) RetainedAgain(name string, version uint64) (r kernel.Record, ok bool, err error) {
	return s.service.cfg.Retained.Again(s.client.Tenant(), name, version)
}
