// Package policy validates policies and computes an object's effective settings. It does
// no I/O.
package policy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// AlternateExchange is the only policy key for exchanges. Package queuesettings has those for queues.
const AlternateExchange = "alternate-exchange"

// maxPattern is the longest pattern in bytes.
const maxPattern = 4096

// Check returns CodeInvalid, or CodeInvalidName, unless p can be used.
func Check(p *kernel.Policy) error {
	refuse := func(format string, args ...any) error {
		return kernel.Errorf(kernel.CodeInvalid, "policy", p.Name, format, args...)
	}
	if err := kernel.CheckName("policy", p.Name); err != nil {
		return err
	}
	if len(p.Pattern) > maxPattern {
		return refuse("the pattern is longer than %d bytes", maxPattern)
	}
	if _, err := pattern.Check(p.Pattern); err != nil {
		return refuse("invalid pattern: %v", err)
	}

	switch p.ApplyTo {
	case kernel.PolicyAll, kernel.PolicyQueues, kernel.PolicyClassicQueues, kernel.PolicyQuorumQueues, kernel.PolicyStreams:
	case kernel.PolicyExchanges:
		if p.Operator {
			return refuse("an operator policy does not apply to exchanges")
		}
	default:
		return refuse("apply-to '%s' is none of all, queues, classic_queues, quorum_queues, streams, exchanges", p.ApplyTo)
	}

	if len(p.Definition) == 0 {
		return refuse("the definition is empty")
	}

	for _, a := range p.Definition {
		if problem := checkEntry(a, p.Operator); problem != "" {
			return refuse("%s", problem)
		}
	}
	return nil
}

// checkEntry returns what is wrong with an entry of a definition, or "".
func checkEntry(a kernel.Argument, operator bool) string {
	if a.Name != AlternateExchange {
		return queuesettings.CheckPolicy(a, operator)
	}
	if operator {
		return fmt.Sprintf("'%s' is not a recognised operator policy setting", a.Name)
	}
	if _, ok := a.Value.(string); !ok {
		return a.Name + " must be a string"
	}
	return ""
}

// Sort puts a definition into its canonical order.
func Sort(definition []kernel.Argument) {
	slices.SortFunc(definition, func(a, b kernel.Argument) int { return cmp.Compare(a.Name, b.Name) })
}
