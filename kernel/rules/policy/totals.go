package policy

import (
	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
)

const (
	// maxPolicies limits a tenant's policies and operator policies, because each of its queues is
	// matched against all of them.
	maxPolicies = 1000
	// maxPatternBytes limits the compiled size of their patterns.
	maxPatternBytes = 16 << 20
)

// Totals checks the limits on all policies of one tenant. The zero value has no policies.
type Totals struct {
	sizes map[identity]int
	bytes int
}

type identity struct {
	name     string
	operator bool
}

// Put counts p in place of a policy of the same name and Operator flag. If that would exceed a limit, it returns
// CodeLimit and changes nothing.
func (t *Totals) Put(p *kernel.Policy) error {
	id := identity{p.Name, p.Operator}
	old, replaces := t.sizes[id]
	if !replaces && len(t.sizes) >= maxPolicies {
		return kernel.Errorf(kernel.CodeLimit, "policy", p.Name, "too many policies in the tenant (limit %d)", maxPolicies)
	}

	size, _ := pattern.Check(p.Pattern) // an invalid pattern is never compiled
	if t.bytes-old+size > maxPatternBytes {
		return kernel.Errorf(kernel.CodeLimit, "policy", p.Name,
			"the compiled patterns of the tenant's policies would exceed %s", humanize.IBytes(maxPatternBytes))
	}

	if t.sizes == nil {
		t.sizes = map[identity]int{}
	}
	t.sizes[id] = size
	t.bytes += size - old
	return nil
}
