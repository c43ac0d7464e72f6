package quota

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// countTimeout is how long List waits for another node.
const countTimeout = time.Second

// Quota is one quota with its usage.
type Quota struct {
	Scope
	Name  string
	Limit int64
	// Usage is the usage in the whole cluster, or -1 if the scope is each user. For a rate it is the average of about
	// the last second. For memory it is the highest value of any node.
	Usage int64
}

// List returns the quotas of the scopes that match. A node that does not answer adds no usage.
func (s *Service) List(ctx context.Context, match func(Scope) bool) (list []Quota) {
	req := &quotapb.CountRequest{}
	var subjectIndex []int // in req, for each quota
	s.Each(func(scope Scope, quotas kernel.Quotas) {
		if !match(scope) {
			return
		}
		for _, name := range slices.Sorted(maps.Keys(quotas)) {
			list = append(list, Quota{Scope: scope, Name: name, Limit: quotas[name]})
			subjectIndex = append(subjectIndex, len(req.Subjects))
		}
		if !scope.EachUser {
			req.Subjects = append(req.Subjects, Subject{Tenant: scope.Tenant, User: scope.User}.proto())
		}
	})

	answers := s.count(ctx, req)
	for i := range list {
		q := &list[i]
		if q.EachUser {
			q.Usage = -1
			continue
		}
		if st := s.Storage(q.Tenant); st != nil && q.Name == kernel.QuotaStoredBytes {
			q.Usage = st.stored.Load() // the figure by which this node refuses publishes
			continue
		}

		for _, answer := range answers {
			part := answer.Usage[subjectIndex[i]].GetByQuota()[q.Name]
			if q.Name == kernel.QuotaMemory {
				q.Usage = max(q.Usage, part)
			} else {
				q.Usage += part
			}
		}
	}
	return list
}

// count returns the answers of all nodes.
func (s *Service) count(ctx context.Context, req *quotapb.CountRequest) []*quotapb.CountResponse {
	if len(req.Subjects) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	peers := s.peers()
	answers := make([]*quotapb.CountResponse, len(peers))
	var calls sync.WaitGroup
	for i, id := range peers {
		calls.Go(func() { answers[i], _ = s.at(id).Count(ctx, req, rpc.Once) })
	}

	own, _ := server{s}.Count(ctx, req) // it never fails
	calls.Wait()
	return slices.DeleteFunc(append(answers, own), func(a *quotapb.CountResponse) bool {
		return len(a.GetUsage()) != len(req.Subjects)
	})
}

// localUsage returns this node's part of a subject's usage by quota name. The parts of all nodes add
// up to the cluster's usage.
func (s *Service) localUsage(subject Subject) map[string]int64 {
	usage := s.cfg.Count(subject)
	for unit, name := range rateQuotas {
		usage[name] = int64(math.Round(s.rates.usage(rateKey{subject, unit})))
	}
	usage[kernel.QuotaConsumeByteRate] = int64(math.Round(s.rates.usage(rateKey{subject, unitConsumed})))
	if t, ok := s.cfg.View.Tenant(subject.Tenant); ok {
		usage[kernel.QuotaStoredBytes] = s.gauge.ledBytes(subject.Tenant)
		addMemory(usage, t.Account())
		if _, leads := s.cfg.Host.Leader(t.Home()); leads {
			usage[kernel.QuotaQueues] = s.cfg.Topology.QueueCount(subject.Tenant)
		}
	}
	return usage
}
