package definitions

import (
	"context"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
)

// skippedForLoss begins the reason of the warning about an entry that skipLosses leaves out.
const skippedForLoss = "it is skipped until the next start, because "

// skipLosses takes the entries out of p that would discard messages, or whose effect cannot be counted. Nobody is there
// to ask at a start. Without one policy, another may get its queues, so it repeats the count until nothing is lost.
func (s *selection) skipLosses(ctx context.Context, p *Plan) {
	for losses := p.Losses(ctx); len(losses) > 0; losses = p.Losses(ctx) {
		causes := map[objectID]string{}
		for _, loss := range slices.Backward(losses) { // the largest loss is named
			causes[objectID{queueKind, loss.Tenant, loss.Name}] = loss.Text
			for _, policy := range loss.Policies {
				causes[policyID(policy)] = loss.Text
			}
		}
		if !s.skip(p, func(id objectID) string { return causes[id] }) && !s.skip(p, anyPolicy(&losses[0])) {
			return // a concurrent change has caused the loss
		}
	}
}

// anyPolicy blames all policies of its tenant for a loss.
func anyPolicy(loss *preview.Loss) func(objectID) string {
	return func(id objectID) string {
		if id.kind == queueKind || id.vhost != loss.Tenant {
			return ""
		}
		return loss.Text
	}
}

// skip takes the policies and queues out of p for which lossOf returns a text, and reports whether there were any.
func (s *selection) skip(p *Plan, lossOf func(objectID) string) bool {
	before := len(p.policies) + len(p.queues)
	isSkipped := func(id objectID) bool {
		loss := lossOf(id)
		if loss != "" {
			// A queue has no part, because every import declares it. The zero digest marks the record as incomplete.
			s.skipped = append(append(s.skipped, digest{}), s.policies[id]...)
			p.warnings = slices.Insert(p.warnings, 0, id.problem(skippedForLoss+loss))
			for _, part := range s.policies[id] {
				wasSkipped, inFavourOf := s.skipParts(id, part)
				s.next.parts[wasSkipped] = true
				s.next.parts[inFavourOf] = true
			}
		}
		return loss != ""
	}

	p.policies = slices.DeleteFunc(p.policies, func(v kernel.Policy) bool { return isSkipped(policyID(&v)) })
	p.queues = slices.DeleteFunc(p.queues, func(q inVHost[topology.QueueSpec]) bool {
		return isSkipped(objectID{queueKind, q.vhost, q.object.Name})
	})
	return len(p.policies)+len(p.queues) < before
}

// skipParts returns the two parts which record that a start has skipped the entry of a policy, and what the policy was then.
func (s *selection) skipParts(id objectID, entry digest) (wasSkipped, inFavourOf digest) {
	stored, _ := s.b.View.State().Policy(id.vhost, id.kind == operatorPolicyKind, id.name)
	return s.next.digestOf("skipped", entry), s.next.digestOf("skipped", entry, stored)
}

// isOverruled reports whether an operator has changed a policy since a start skipped its entry. The entry then counts as
// imported, because another try would undo that change.
func (s *selection) isOverruled(id objectID, entry digest) bool {
	wasSkipped, inFavourOf := s.skipParts(id, entry)
	isRecorded := func(part digest) bool { return s.last.parts[part] || s.own[part] }
	return isRecorded(wasSkipped) && !isRecorded(inFavourOf)
}

func policyID(p *kernel.Policy) objectID {
	if p.Operator {
		return objectID{operatorPolicyKind, p.Tenant, p.Name}
	}
	return objectID{policyKind, p.Tenant, p.Name}
}

// stillSkipped returns those warnings of skipLosses whose objects still differ from the file.
func (c *Changes) stillSkipped(warnings []string) (list []api.ImportProblem) {
	warnings = slices.DeleteFunc(slices.Clone(warnings), func(w string) bool { return !strings.Contains(w, skippedForLoss) })
	for _, want := range c.file.objects {
		have := c.cluster.byID[want.objectID]
		isPolicy := want.kind.section == policyKind.section
		if len(warnings) == 0 || (have != nil && (!isPolicy || len(differences(have.value, want.value, ownerFields...)) == 0)) {
			continue
		}

		prefix := want.problem(skippedForLoss).String()
		for _, warning := range warnings {
			if loss, ok := strings.CutPrefix(warning, prefix); ok {
				list = append(list, want.problem(skippedForLoss+loss))
			}
		}
	}
	return list
}
