package problem

import (
	"time"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Watch computes the list of problems periodically until Close, so that the age of a problem is known even if nobody
// asks for the list.
func (s *Service) Watch() {
	const pause, largeClusterFactor = 20 * time.Second, 100
	for took := time.Duration(0); wakeup.Sleep(s.ctx, max(pause, largeClusterFactor*min(took, time.Second))); {
		begin := time.Now()
		_, _ = s.listSince(s.ctx, begin.Add(-pause), false) // it fails only after Close
		took = time.Since(begin)
	}
}

// identity is the key by which two problems are recognized as the same, across surveys or data groups.
type identity struct {
	kind                      Kind
	tenant, node, name, title string
	object                    Object
	errorAfter                time.Duration
}

func (p *Problem) identity() identity {
	return identity{p.Kind, p.Tenant, p.Node, p.Name, p.Title, p.Object, p.errorAfter}
}

// date fills in each problem's Since if its check has left that zero: from the same problem in the earlier list, or
// else with now. It also turns the warnings that have lasted for their errorAfter into errors. Of several problems with
// the same identity, it keeps only the first.
func date(list, earlier []Problem, now time.Time) (dated []Problem) {
	firstSeen := map[identity]time.Time{}
	for i := range earlier {
		firstSeen[earlier[i].identity()] = earlier[i].Since
	}

	listed := map[identity]bool{}
	for _, p := range list {
		id := p.identity()
		if listed[id] {
			continue
		}
		listed[id] = true

		if p.Since.IsZero() {
			p.Since = earliest(firstSeen[id], now)
		}
		if p.errorAfter > 0 && now.Sub(p.Since) >= p.errorAfter {
			p.Severity = Error
		}
		dated = append(dated, p)
	}
	return dated
}

// earliest returns the earlier of two times, or b if a is zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}
